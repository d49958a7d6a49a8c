/** Implements `EdgeDriver` for the real kernel. Each write is one transaction. */
import { formatIp } from "../../model/addresses/ip.ts"
import { EGRESS_BRIDGE_NAME, HOST_NAMESPACE } from "../../model/kernel/dataplane.ts"
import {
  EDGE_TABLE,
  type EdgeChange,
  type EdgeHost,
  type EdgeState,
  isEdgeWanted,
  type LearntAddress,
  type LearntOf,
  NO_EDGE_HOST,
} from "../../model/kernel/edge.ts"
import type { PortSources } from "../../model/kernel/port-sources.ts"
import { DELETE_CHAIN, DELETE_RULE, FAMILY_INET, type NftChange } from "../../netlink/nfnetlink.ts"
import { readElements } from "../../netlink/nft-elements.ts"
import { deviceNameBytes } from "../../netlink/nft-rules.ts"
import { FAMILIES } from "../../packets/fields.ts"
import { ipOfHex } from "../firewall/conntrack.ts"
import type { EdgeDriver } from "../kernel.ts"
import { newEpoch } from "../rules/rules-table.ts"
import {
  changeOfChain,
  type Contents,
  contentChanges,
  merged,
  NO_CONTENTS,
  rewriteChanges,
} from "../tables/contents.ts"
import { networkTable } from "../tables/network-table.ts"
import { type OwnedTable, removeHostTable, type TableContext } from "../tables/owned-table.ts"
import { creationOf, deletionOf, ruleCreations } from "../tables/table.ts"
import { type CompiledClient, compileClient, elementsOf, isOfClients } from "./clients.ts"
import { installedKeys, type LearntPlan, LearntSets, readLeftMs } from "./learnt.ts"
import { readPublished } from "./published.ts"
import { EDGE_BASE, epochChains, hostContents, sourcesSet } from "./table.ts"

type Clients = Map<string, CompiledClient>

export class LinuxEdge implements EdgeDriver {
  readonly #table: OwnedTable
  #learnt = new LearntSets()
  #host = NO_EDGE_HOST
  #clients: Clients = new Map()
  /** The number of workloads that use each of their chains. */
  #uses = new Map<string, number>()

  /** `beforeRemoval` runs before the table is deleted with its flows. */
  constructor(
    context: TableContext,
    private readonly beforeRemoval: () => void,
  ) {
    this.#table = networkTable(context, EDGE_BASE, "rules_refused")(HOST_NAMESPACE)
  }

  difference(): string[] | null {
    if (!isEdgeWanted(this.#host, this.#clients.size)) return this.#exists() ? ["the table"] : []
    return this.#table.isVerified() ? [] : this.#table.difference(contentsOf(this.#host, this.#clients))
  }

  ensure({ host, clients }: EdgeState, learntOf: LearntOf, keepsClients: boolean): boolean {
    const compiled = new Map(Array.from(clients, ([id, client]) => [id, compileClient(client)]))
    return this.#ensure(host, compiled, learntOf, keepsClients)
  }

  change({ host, clients }: EdgeChange, learntOf: LearntOf): void {
    const changed = Array.from(clients, ([id, client]) => [id, client && compileClient(client)] as const)
    const former = changed.flatMap(([id]) => this.#clients.get(id) ?? [])
    const present: Clients = new Map(changed.flatMap(([id, client]) => (client ? [[id, client] as const] : [])))
    const count = this.#clients.size
    // The table comes or goes, so the change has all workloads.
    if (!isEdgeWanted(this.#host, count) || !isEdgeWanted(host, count - former.length + present.size))
      return void this.#ensure(host, present, learntOf, false)

    const uses = usesAfter(this.#uses, former, [...present.values()])
    // Removals come first, because the next owner of a source may learn the same addresses.
    changed.sort(([, a], [, b]) => Number(a !== null) - Number(b !== null))
    const learnt = changed.map(([id, client]) => this.#learnt.follow(id, this.#clients.get(id), client, learntOf))
    const before = { ...NO_CONTENTS, elements: elementsOf(former) }
    // The chains `policy-*` jump to the chains `rules-*`, so they are deleted first.
    const unused = [...uses.keys()].filter((name) => uses.get(name) === 0).sort()
    const hasOtherOutside = !Bun.deepEquals([host.onLink, host.nodes], [this.#host.onLink, this.#host.nodes])
    const changes = [
      ...(host === this.#host ? [] : contentChanges(EDGE_BASE, hostContents(this.#host), hostContents(host))),
      ...contentChanges(EDGE_BASE, before, clientContents(present, this.#uses)),
      ...(former.length > 0 || hasOtherOutside ? epochChanges() : []),
      ...unused.map((name) => changeOfChain(DELETE_CHAIN, EDGE_BASE, name)),
    ]
    this.#commit(changes, learnt)

    this.#host = host
    for (const [id] of changed) this.#clients.delete(id)
    for (const [id, client] of present) this.#clients.set(id, client)
    for (const [name, users] of uses) this.#uses.set(name, users)
    for (const name of unused) this.#uses.delete(name)
  }

  installedAddresses(): string[] {
    if (!this.#exists()) return []
    const bridge = deviceNameBytes(EGRESS_BRIDGE_NAME).toHex()
    const keys = this.#table.read((socket) =>
      FAMILIES.flatMap((family) => [...readElements(socket, FAMILY_INET, EDGE_TABLE, sourcesSet(family)).keys()]),
    )
    return keys.filter((key) => key.startsWith(bridge)).map((key) => formatIp(ipOfHex(key.slice(bridge.length))))
  }

  installedSources(): PortSources[] {
    return this.#exists() ? this.#table.read(readPublished) : []
  }

  learn(id: string, addresses: readonly LearntAddress[]): void {
    const client = this.#clients.get(id)
    if (client) this.#commit([], [this.#learnt.add(id, client, addresses)])
  }

  forget(id: string, addresses: readonly LearntAddress[]): void {
    const client = this.#clients.get(id)
    if (client) this.#commit(epochChanges(), [this.#learnt.remove(id, client, addresses)])
  }

  leftMs(id: string, address: LearntAddress): number {
    const client = this.#clients.get(id)
    return client ? this.#table.read((socket) => readLeftMs(socket, client, address)) : 0
  }

  #exists(): boolean {
    return !this.#table.matches(null)
  }

  #ensure(host: EdgeHost, clients: Clients, learntOf: LearntOf, keepsClients: boolean): boolean {
    const isWanted = isEdgeWanted(host, clients.size)
    const matches = isWanted ? this.#repair(host, clients, learntOf, keepsClients) : this.#remove(keepsClients)
    this.#host = host
    this.#clients = clients
    this.#uses = usesAfter(new Map(), [], [...clients.values()])
    return matches
  }

  #remove(keepsClients: boolean): boolean {
    if (this.#exists()) {
      if (keepsClients) return false
      this.beforeRemoval()
      this.#table.replace(null)
    }
    this.#learnt = new LearntSets()
    return true
  }

  /** Rewrites a table that differs in place, so that it keeps its learnt addresses and flows, and no packet misses it. */
  #repair(host: EdgeHost, clients: Clients, learntOf: LearntOf, keepsClients: boolean): boolean {
    const wanted = contentsOf(host, clients)
    const difference = this.#table.difference(wanted)
    const ofClients = difference?.filter((part) => isOfClients(part.replace(/^(chain |@)/, ""))) ?? []
    if (keepsClients && ofClients.length > 0) {
      if (ofClients.length !== difference?.length)
        this.#table.commit(
          this.#table.read((socket) => rewriteChanges(socket, EDGE_BASE, hostContents(host, newEpoch()), isOfClients)),
        )
      return false
    }
    const confirm = this.#table.beginVerifying()
    // A table that matches has the answers already, since the kernel gets each of them first.
    const answersFor = (keys: readonly string[]) => (difference?.length === 0 && keys.length > 0 ? () => [] : learntOf)
    const adopt = (keys: readonly string[]) => [this.#learnt.adopt(keys, clients, answersFor(keys))]
    try {
      const changes =
        difference?.length === 0 ? [] : this.#table.read((socket) => rewriteChanges(socket, EDGE_BASE, wanted))
      this.#commit(changes, adopt(this.#table.read(installedKeys)))
    } catch {
      // Another program has flushed the rules meanwhile, or has put an object there that cannot be changed.
      const deletion = this.#exists() ? [deletionOf(EDGE_BASE)] : []
      this.beforeRemoval()
      this.#commit(
        [...deletion, ...creationOf(EDGE_BASE), ...contentChanges(EDGE_BASE, NO_CONTENTS, wanted)],
        adopt([]),
      )
    }
    confirm()
    return true
  }

  #commit(changes: readonly NftChange[], learnt: readonly LearntPlan[]): void {
    this.#table.commit([...changes, ...learnt.flatMap((plan) => plan.changes)])
    for (const plan of learnt) plan.done()
  }
}

/** Returns the changes that have every flow judged again at its next packet. */
function epochChanges(): NftChange[] {
  return [...epochChains(newEpoch())].flatMap(([name, rules]) => [
    changeOfChain(DELETE_RULE, EDGE_BASE, name),
    ...ruleCreations(EDGE_BASE, { name, rules }),
  ])
}

/** Returns the new number of users of each chain that one of these workloads has. */
function usesAfter(
  before: ReadonlyMap<string, number>,
  former: readonly CompiledClient[],
  present: readonly CompiledClient[],
): Map<string, number> {
  const uses = new Map<string, number>()
  const count = ({ chains }: CompiledClient, step: number) => {
    for (const name of chains.keys()) uses.set(name, (uses.get(name) ?? before.get(name) ?? 0) + step)
  }
  for (const client of former) count(client, -1)
  for (const client of present) count(client, 1)
  return uses
}

function contentsOf(host: EdgeHost, clients: Clients): Contents {
  return merged(hostContents(host, newEpoch()), clientContents(clients))
}

/** Builds the elements of the workloads, and those of their chains that are not `installed`. */
function clientContents(clients: Clients, installed?: ReadonlyMap<string, unknown>): Contents {
  const chains: Contents["chains"] = new Map()
  for (const client of clients.values())
    for (const [name, build] of client.chains) if (!installed?.has(name)) chains.getOrInsertComputed(name, build)
  return { chains, elements: elementsOf(clients.values()) }
}

/** Removes the table `inet ovl-edge`, and returns a line if it existed. Call it when the egress bridge is gone. */
export function removeEdgeTable(): string[] {
  return removeHostTable(EDGE_BASE)
}
