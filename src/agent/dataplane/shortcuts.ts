/**
 * Keeps the shortcut of each network with services or rules on this node. A network without it works the same, only
 * slower, so whatever fails here removes the shortcut and is no problem of the node.
 */
import { Timer } from "../../base/clock.ts"
import { messageOf } from "../../base/errors.ts"
import { SerialJob, type Steps, slowCall } from "../../base/steps.ts"
import { bareIp, type Family, familyOf } from "../../model/addresses/ip.ts"
import { addressesOf } from "../../model/endpoint.ts"
import { hiddenNamespace } from "../../model/kernel/dataplane.ts"
import type { KernelRow } from "../../model/kernel/kernel-view.ts"
import {
  SHORTCUT_TABLE,
  type ShortcutEndpoint,
  type ShortcutPart,
  type ShortcutState,
} from "../../model/kernel/shortcut.ts"
import { recordsFlows } from "../../model/network.ts"
import type { RulesState } from "../../model/rules/tables.ts"
import type { VirtualAddress } from "../../model/services/tables.ts"
import { subnetsOf } from "../../overlay/desired-network.ts"
import { needsBridgeFilter } from "../../overlay/service-networks.ts"
import { ShortcutTargets } from "../../overlay/shortcut-targets.ts"
import type { AgentContext } from "../components.ts"
import type { ProgrammedState } from "./programmed-state.ts"
import { tableRow } from "./table-rows.ts"

/** From a change that may leave unused targets, or entries in conntrack, until they are removed. */
export const SWEEP_DELAY_MS = 30_000
/** The frames of the others pass the bridge until a later turn has added them. */
const ENDPOINTS_PER_TURN_MAX = 128

type RuleGroups = RulesState["groups"]

export interface ShortcutsOptions extends Pick<AgentContext, "catalog" | "kernel" | "clock" | "log"> {
  programmed: ProgrammedState
  /** Why no network gets a shortcut. */
  offBecause?: string | undefined
  /** True while the catalog may be older than the kernel's state. */
  isAdditiveOnly: () => boolean
  /** What the kernel has of a network; null while that is unknown. */
  servicesOf: (networkId: string) => ReadonlyMap<string, VirtualAddress> | null
  rulesOf: (networkId: string) => RuleGroups | null
  /** Resolves when the kernel has all of `servicesOf`; null if it has. */
  pendingServices: (networkId: string) => Promise<unknown> | null
}

interface Shortcut {
  isClosed: boolean
  /** False while conntrack is listed for the targets of connections that are older than this object. */
  isWritten: boolean
  /** By id. */
  endpoints: Map<string, ShortcutEndpoint>
  /** Ids of the endpoints that the table still lacks. */
  waiting: Set<string>
  targets: ShortcutTargets
  /** While conntrack is listed: the targets that remain after it. */
  nextTargets?: ShortcutTargets | undefined
  keptPorts: Set<number>
  /** Conntrack may have entries of connections that have taken the shortcut since. */
  hasStaleEntries: boolean
}

export class Shortcuts {
  readonly #o: ShortcutsOptions
  /** Both by the id of the network. */
  readonly #networks = new Map<string, Shortcut>()
  readonly #obstacles = new Map<string, string>()
  /** Ids of the networks that the next run of the job sweeps, and of those that wait for the timer. */
  readonly #toSweep = new Set<string>()
  readonly #toSweepLater = new Set<string>()
  readonly #job = new SerialJob(() => this.#sweepAll())
  readonly #timer: Timer
  readonly #nextTurn: Timer

  constructor(options: ShortcutsOptions) {
    this.#o = options
    this.#timer = new Timer(options.clock, () => {
      for (const id of this.#toSweepLater) this.#toSweep.add(id)
      this.#toSweepLater.clear()
      void this.#job.request()
    })
    this.#nextTurn = new Timer(options.clock, () => this.#addWaiting())
  }

  /** Resolves when the shortcuts so far are written; null if they are. Never rejects. */
  get pending(): Promise<void> | null {
    return this.#networks.values().every(({ isWritten }) => isWritten) ? null : this.#job.pending
  }

  /** For each network with services, rules or flows: why it has no shortcut, or null. */
  obstacles(): Map<string, string | null> {
    const ids = [...this.#o.programmed.networks.keys()].filter((id) => needsBridgeFilter(this.#o.catalog, id))
    const reasonOf = (id: string) => this.#obstacles.get(id) ?? "it is not written yet"
    return new Map(ids.map((id) => [id, this.#networks.get(id)?.isWritten ? null : reasonOf(id)]))
  }

  /** For `network inspect --kernel`. */
  rows(id: string): KernelRow[] {
    const shortcut = this.#networks.get(id)
    if (!shortcut?.isWritten) return []
    const difference = this.#o.kernel.shortcut.difference(hiddenNamespace(id), () => stateOf(shortcut), false)
    return [tableRow(SHORTCUT_TABLE, difference)]
  }

  /** Call after the network's other tables were compared or written. `isNew`: its namespace was just created. */
  check(id: string, isNew = false): void {
    const { catalog, kernel, programmed } = this.#o
    this.#obstacles.delete(id)
    if (!programmed.networks.has(id) || !needsBridgeFilter(catalog, id)) return this.remove(id)
    const isClosed = catalog.networks.get(id)!.closed === true
    const obstacle = this.#ownObstacle(id) ?? kernel.shortcut.obstacle(hiddenNamespace(id), isClosed)
    if (obstacle !== null) return this.#giveUp(id, obstacle)
    this.#attempt(id, () => {
      const known = this.#networks.get(id)
      if (known?.isClosed === isClosed && !isNew && this.#isIntact(id, known))
        return this.#follow(id, known, new Set([...known.endpoints.keys(), ...this.#endpointIds(id)]))
      this.remove(id)
      this.#begin(id, isClosed, isNew)
    })
  }

  #ownObstacle(id: string): string | null {
    const { catalog, offBecause, isAdditiveOnly, servicesOf, rulesOf } = this.#o
    const network = catalog.networks.get(id)!
    if (offBecause) return offBecause
    if (recordsFlows(network) && !network.closed) return "an open network that records flows tracks all connections"
    if (isAdditiveOnly()) return "no server has answered yet"
    return servicesOf(id) && (!network.closed || rulesOf(id)) ? null : "the network's other tables are not written"
  }

  #isIntact(id: string, shortcut: Shortcut): boolean {
    if (!shortcut.isWritten) return true
    return this.#o.kernel.shortcut.difference(hiddenNamespace(id), () => stateOf(shortcut), true)?.length === 0
  }

  #begin(id: string, isClosed: boolean, isNew: boolean): void {
    const services = this.#o.servicesOf(id)!
    const shortcut: Shortcut = {
      isClosed,
      isWritten: false,
      endpoints: new Map(),
      waiting: new Set(),
      targets: new ShortcutTargets(),
      keptPorts: keptPortsOf(this.#o.rulesOf(id) ?? []),
      hasStaleEntries: true,
    }
    shortcut.targets.addServices(services.values())
    this.#networks.set(id, shortcut)
    if (isNew || services.size === 0) return this.#write(id, shortcut)
    this.#toSweep.add(id)
    void this.#job.request()
  }

  #write(id: string, shortcut: Shortcut): void {
    this.#o.kernel.shortcut.create(hiddenNamespace(id), stateOf(shortcut))
    shortcut.isWritten = true
    this.#follow(id, shortcut, this.#endpointIds(id))
    this.#sweepLater(id)
  }

  /** Call before a repair replaces links of the network. The next `check` writes the shortcut again. */
  remove(id: string): void {
    if (this.#networks.delete(id)) this.#o.kernel.shortcut.remove(hiddenNamespace(id))
  }

  close(): void {
    this.#timer.close()
    this.#nextTurn.close()
    for (const id of [...this.#networks.keys()]) this.remove(id)
  }

  /** Call when `programmed` has followed these endpoints: after their ports are created, and before they are deleted. */
  followEndpoints(endpointIds: readonly string[]): void {
    const { networks } = this.#o.programmed
    for (const id of this.#obstacles.keys()) if (!networks.has(id)) this.#obstacles.delete(id)
    for (const [id, shortcut] of [...this.#networks]) {
      if (networks.has(id)) this.#attempt(id, () => this.#follow(id, shortcut, endpointIds))
      else this.remove(id)
    }
  }

  #follow(id: string, shortcut: Shortcut, endpointIds: Iterable<string>): void {
    if (!shortcut.isWritten) return
    const [gone, added]: [ShortcutEndpoint[], ShortcutEndpoint[]] = [[], []]
    for (const endpointId of endpointIds) {
      const before = shortcut.endpoints.get(endpointId)
      if (!before && added.length >= ENDPOINTS_PER_TURN_MAX) {
        shortcut.waiting.add(endpointId)
        continue
      }
      shortcut.waiting.delete(endpointId)
      const after = this.#endpointOf(id, endpointId)
      if (Bun.deepEquals(before, after)) continue
      if (before) gone.push(before)
      if (after) added.push(after)
      if (after) shortcut.endpoints.set(endpointId, after)
      else shortcut.endpoints.delete(endpointId)
    }
    if (shortcut.waiting.size > 0) this.#nextTurn.setUnlessPending(0)
    this.#change(id, shortcut, { endpoints: gone }, { endpoints: added })
  }

  #addWaiting(): void {
    const [id, shortcut] = this.#networks.entries().find(([, { waiting }]) => waiting.size > 0) ?? []
    if (!id || !shortcut) return
    this.#attempt(id, () => this.#follow(id, shortcut, [...shortcut.waiting.values().take(ENDPOINTS_PER_TURN_MAX)]))
    this.#nextTurn.set(0)
  }

  #endpointIds(id: string): string[] {
    const network = this.#o.programmed.networks.get(id)
    return network ? [...network.ports.keys(), ...network.peers.keys()] : []
  }

  #endpointOf(id: string, endpointId: string): ShortcutEndpoint | undefined {
    const [network, record] = [this.#o.programmed.networks.get(id), this.#o.catalog.endpoints.get(endpointId)]
    const device = network?.ports.get(endpointId) ?? null
    // The bridge has the MAC of an unpinned peer on a local port.
    if (!record || (device === null && !network?.peers.get(endpointId)?.pinned)) return undefined
    return { mac: record.mac, addresses: addressesOf(record).map(bareIp), device }
  }

  /** Call before the kernel translates to the members of these addresses. They replace earlier ones. */
  addServices(id: string, addresses: readonly VirtualAddress[]): void {
    const shortcut = this.#networks.get(id)
    if (!shortcut) return
    shortcut.nextTargets?.addServices(addresses)
    this.#attempt(id, () => this.#change(id, shortcut, {}, shortcut.targets.addServices(addresses)))
    this.#sweepLater(id)
  }

  /** Runs `write`, after which the kernel has these rules. `mustForget`: they must judge every connection again. */
  *duringRulesWrite(id: string, groups: RuleGroups, mustForget: boolean, write: () => Steps<void>): Steps<void> {
    if (this.#networks.get(id)?.isClosed === false) this.remove(id)
    const kept = keptPortsOf(groups)
    this.#setKeptPorts(id, (present) => present.union(kept))
    let isComplete = false
    try {
      yield* write()
      isComplete = true
    } finally {
      // Also if the write is abandoned between two slices.
      if (!isComplete) this.remove(id)
    }
    if (mustForget) this.#forgetAllowed(id)
    this.#setKeptPorts(id, () => kept)
  }

  #setKeptPorts(id: string, portsOf: (present: Set<number>) => Set<number>): void {
    const shortcut = this.#networks.get(id)
    if (!shortcut) return
    const [before, after] = [shortcut.keptPorts, portsOf(shortcut.keptPorts)]
    shortcut.keptPorts = after
    const [gone, added] = [[...before.difference(after)], [...after.difference(before)]]
    this.#attempt(id, () => this.#change(id, shortcut, { keptPorts: gone }, { keptPorts: added }))
  }

  #forgetAllowed(id: string): void {
    const shortcut = this.#networks.get(id)
    if (!shortcut?.isWritten) return
    this.#attempt(id, () => this.#o.kernel.shortcut.forgetAllowed(hiddenNamespace(id)))
    shortcut.hasStaleEntries = true
    this.#sweepLater(id)
  }

  #change(id: string, { isWritten }: Shortcut, before: ShortcutPart, after: ShortcutPart): void {
    const isEmpty = [before, after].every((part) => Object.values(part).every((list) => list.length === 0))
    if (isWritten && !isEmpty) this.#o.kernel.shortcut.change(hiddenNamespace(id), before, after)
  }

  #sweepLater(id: string): void {
    this.#toSweepLater.add(id)
    this.#timer.setUnlessPending(SWEEP_DELAY_MS)
  }

  *#sweepAll(): Steps<void> {
    for (const id of [...this.#toSweep]) {
      this.#toSweep.delete(id)
      const shortcut = this.#networks.get(id)
      try {
        if (shortcut) yield* this.#sweep(id, shortcut)
      } catch (error) {
        if (this.#networks.get(id) === shortcut) this.#fail(id, error)
      }
    }
  }

  *#sweep(id: string, shortcut: Shortcut): Steps<void> {
    const { catalog, kernel, servicesOf, pendingServices } = this.#o
    // Until then the kernel may translate to former targets.
    while (pendingServices(id)) yield* slowCall<unknown>({ blocking() {}, background: async () => pendingServices(id) })
    if (this.#networks.get(id) !== shortcut) return
    const { isWritten, hasStaleEntries } = shortcut
    const services = servicesOf(id)
    if (!services) return this.#giveUp(id, "the network's other tables are not written")
    const next = new ShortcutTargets()
    next.addServices(services.values())
    const { members, targets } = shortcut.targets.without(next)
    if (!hasStaleEntries && members.length + targets.length === 0) return
    shortcut.nextTargets = next
    if (isWritten) shortcut.hasStaleEntries = false
    const families = [...new Set<Family>(subnetsOf(catalog, id).map(familyOf))]
    const needsBridge = (ip: string, port: number) => shortcut.keptPorts.has(port) || shortcut.targets.hasTcp(ip, port)
    next.addConnections(yield* kernel.shortcut.sweep(hiddenNamespace(id), families, isWritten ? needsBridge : null))
    if (this.#networks.get(id) !== shortcut) return
    const before = shortcut.targets
    shortcut.targets = next
    shortcut.nextTargets = undefined
    if (isWritten) this.#change(id, shortcut, before.without(next), next.without(before))
    else this.#write(id, shortcut)
  }

  #attempt(id: string, write: () => void): void {
    try {
      write()
    } catch (error) {
      this.#fail(id, error)
    }
  }

  /** The next scrub of the network tries again. */
  #fail(id: string, error: unknown): void {
    this.#o.log.warn("shortcut removed", { netns: hiddenNamespace(id), why: messageOf(error) })
    this.#giveUp(id, messageOf(error))
  }

  #giveUp(id: string, obstacle: string): void {
    this.remove(id)
    this.#obstacles.set(id, obstacle)
  }
}

function stateOf({ isClosed, endpoints, targets, keptPorts }: Shortcut): ShortcutState {
  return { isClosed, endpoints: [...endpoints.values()], ...targets.all, keptPorts: [...keptPorts] }
}

function keptPortsOf(groups: RuleGroups): Set<number> {
  const kept = new Set<number>()
  for (const { isForOpen, ports } of groups.flat())
    for (const range of isForOpen ? ports : [])
      if (range.protocol === "tcp") for (let port = range.first; port <= range.last; port++) kept.add(port)
  return kept
}
