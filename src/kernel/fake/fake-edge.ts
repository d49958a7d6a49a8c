/** The `EdgeDriver` of `FakeKernel`. Its learnt addresses do not age. */
import { OvlError } from "../../base/errors.ts"
import { familyOf } from "../../model/addresses/ip.ts"
import { EGRESS_BRIDGE_NAME } from "../../model/kernel/dataplane.ts"
import {
  type EdgeChange,
  type EdgeState,
  isEdgeWanted,
  LEARNT_LIFETIME_MS,
  type LearntAddress,
  type LearntOf,
  NO_EDGE_HOST,
} from "../../model/kernel/edge.ts"
import type { PortSources } from "../../model/kernel/port-sources.ts"
import type { EdgeDriver } from "../kernel.ts"

export class FakeEdge implements EdgeDriver {
  /** The table, or null while it does not exist. */
  installed: EdgeState | null = null
  /** The remaining lifetime of each learnt address, by the text `SOURCE SELECTOR ADDRESS`. */
  readonly learnt = new Map<string, number>()
  /** If true, all writes fail. */
  isRefused = false
  #written: EdgeState = { host: NO_EDGE_HOST, clients: new Map() }

  /** Simulates another program that deletes the table. */
  flush(): void {
    this.installed = null
    this.learnt.clear()
  }

  difference(): string[] | null {
    if (this.installed) return this.installed === this.#written ? [] : ["the table"]
    return isEdgeWanted(this.#written.host, this.#written.clients.size) ? null : []
  }

  ensure(state: EdgeState, learntOf: LearntOf, keepsClients: boolean): boolean {
    const isWanted = isEdgeWanted(state.host, state.clients.size)
    if (isWanted) this.#requireWritable()
    this.#written = state
    const clientsOf = ({ clients }: EdgeState) => Array.from(clients.values(), (each) => JSON.stringify(each)).sort()
    if (keepsClients && this.installed && !Bun.deepEquals(clientsOf(this.installed), clientsOf(state))) return false
    this.installed = isWanted ? state : null
    const ids = [...state.clients.keys()]
    this.#keepLearntOf(ids)
    for (const id of ids) for (const each of learntOf(id)) if (this.leftMs(id, each) === 0) this.learn(id, [each])
    return true
  }

  change({ host, clients }: EdgeChange, learntOf: LearntOf): void {
    if (this.difference() === null) throw new OvlError("rules_refused", "no such table")
    this.#requireWritable()
    const all = new Map(this.#written.clients)
    for (const [id, client] of clients) {
      if (client) all.set(id, client)
      else all.delete(id)
    }
    this.#keepLearntOf([...all.keys()])
    this.ensure({ host, clients: all }, learntOf, false)
  }

  installedAddresses(): string[] {
    const sources = [...(this.installed?.clients.values() ?? [])].flatMap((client) => client.sources)
    return sources.flatMap(({ bridge, address }) => (bridge === EGRESS_BRIDGE_NAME ? address : []))
  }

  installedSources(): readonly PortSources[] {
    return this.installed?.host.published ?? []
  }

  learn(id: string, addresses: readonly LearntAddress[]): void {
    this.#requireWritable()
    if (this.difference() === null) throw new OvlError("rules_refused", "no such table")
    for (const each of addresses)
      for (const key of this.#keysOf(id, each)) this.learnt.set(key, each.leftMs ?? LEARNT_LIFETIME_MS)
  }

  forget(id: string, addresses: readonly LearntAddress[]): void {
    this.#requireWritable()
    for (const key of addresses.flatMap((each) => this.#keysOf(id, each))) this.learnt.delete(key)
  }

  leftMs(id: string, address: LearntAddress): number {
    return Math.max(0, ...this.#keysOf(id, address).map((key) => this.learnt.get(key) ?? 0))
  }

  #keepLearntOf(ids: readonly string[]): void {
    for (const key of this.learnt.keys()) {
      const [, selector = "", address = ""] = key.split(" ")
      if (!ids.some((id) => this.#keysOf(id, { selector, address }).includes(key))) this.learnt.delete(key)
    }
  }

  #keysOf(id: string, { selector, address }: LearntAddress): string[] {
    const { sources = [], rules = [] } = this.#written.clients.get(id) ?? {}
    if (typeof rules === "string" || !rules.some(({ to }) => to.kind === "name" && to.selector === selector)) return []
    const ofFamily = sources.filter((source) => familyOf(source.address) === familyOf(address))
    return ofFamily.map((source) => `${source.address} ${selector} ${address}`)
  }

  #requireWritable(): void {
    if (this.isRefused) throw new OvlError("rules_refused", "table inet ovl-edge: not supported")
  }
}
