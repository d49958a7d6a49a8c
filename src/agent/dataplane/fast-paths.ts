/**
 * Keeps the fast path of each network with services or rules on this node. A network without it works the same, only
 * slower, so whatever fails here removes the fast path and is no problem of the node.
 */
import { Timer } from "../../base/clock.ts"
import { keepOnly } from "../../base/collections.ts"
import { messageOf } from "../../base/errors.ts"
import { type Steps, waitFor } from "../../base/steps.ts"
import { type Family, familyOf } from "../../model/addresses/ip.ts"
import { bareAddressesOf } from "../../model/endpoints/endpoint.ts"
import { hiddenNamespace } from "../../model/kernel/dataplane.ts"
import type { KernelRow } from "../../model/kernel/kernel-view.ts"
import {
  FAST_PATH_TABLE,
  type FastPathEndpoint,
  type FastPathPart,
  type FastPathState,
} from "../../model/kernel/fast-path.ts"
import { recordsFlows } from "../../model/networks/network.ts"
import type { RulesState } from "../../model/rules/tables.ts"
import type { VirtualAddress } from "../../model/services/tables.ts"
import { subnetsOf } from "../../overlay/desired-network.ts"
import { needsBridgeFilter } from "../../overlay/service-networks.ts"
import { FastPathTargets } from "../../overlay/fast-path-targets.ts"
import { endOfSlice, type Jobs } from "./jobs.ts"
import type { Attach, Part, PartContext, Pass } from "./part.ts"
import { tableRow } from "./table-rows.ts"
import { enforcesRules } from "../../model/networks/closed-to.ts"

/**
 * A sweep removes the fast path's unused targets (the members' addresses and ports) and stale entries of conntrack this
 * long after the change that may have left them.
 */
export const SWEEP_DELAY_MS = 30_000
/** One slice adds this many endpoints to a fast path. The frames of the others pass the bridge until they are added. */
const ENDPOINTS_PER_SLICE = 128
const PART = "fast path"

type RuleGroups = RulesState["groups"]

export interface FastPathsOptions extends PartContext {
  /** If this is set, no network gets a fast path, and this text is reported as the reason. */
  fastPathOffBecause: string | null
  /** Returns the service addresses that the kernel has for a network, or null while they are unknown. */
  servicesOf: (networkId: string) => ReadonlyMap<string, VirtualAddress> | null
  /** Returns the rules that the kernel has for a network, or null if it is open or its rules are unknown. */
  rulesOf: (networkId: string) => RuleGroups | null
  /** Resolves when the kernel has all addresses of `servicesOf`. It is null if the kernel has them now. */
  pendingServices: (networkId: string) => Promise<unknown> | null
}

interface FastPath {
  isClosed: boolean
  /** False until the table exists. It first waits for a listing of conntrack, which has the targets of older connections. */
  isWritten: boolean
  /** The endpoints that the table has, by id. */
  endpoints: Map<string, FastPathEndpoint>
  /** The ids of the endpoints that the table still lacks. */
  waiting: Set<string>
  targets: FastPathTargets
  /**
   * The targets (the members' addresses and ports) that remain after the running sweep of unused targets. It is
   * undefined while no sweep runs.
   */
  nextTargets?: FastPathTargets
  /** The TCP ports of rules that only keep open connections. Their frames stay in the bridge. */
  keptPorts: Set<number>
  /** True if conntrack may have entries of connections that have taken the fast path since. */
  hasStaleEntries: boolean
  /** True if the job has to compare the table, which is too large to be compared within a reconcile. */
  isComparisonDue?: boolean
}

export class FastPaths implements Part {
  /** The fast path of each network that has one, by the network's id. */
  readonly #networks = new Map<string, FastPath>()
  /** The reason why a network has no fast path, by the network's id. */
  readonly #obstacles = new Map<string, string>()
  /**
   * The ids of the networks whose fast paths lose their unused targets and stale conntrack entries when the timer
   * fires.
   */
  readonly #toSweep = new Set<string>()
  /** The ids of the networks whose fast paths a reconcile has left to their job. */
  readonly #toBegin = new Set<string>()
  readonly #timer: Timer
  readonly #sweeps: Jobs
  readonly #upkeep: Jobs

  constructor(private readonly deps: FastPathsOptions) {
    const { scheduler, clock } = deps
    this.#sweeps = scheduler.jobs({ part: PART, stage: "connections", work: (id) => this.#attemptSweep(id) })
    this.#upkeep = scheduler.jobs({ part: PART, stage: "tables", work: (id) => this.#catchUp(id) })
    this.#timer = new Timer(clock, () => {
      const ids = [...this.#toSweep]
      this.#toSweep.clear()
      for (const id of ids) this.#sweeps.requestUnawaited(id)
    })
  }

  attach({ endpoints, newNetworks }: Attach): void {
    for (const id of newNetworks) this.check(id, true)
    this.followEndpoints(endpoints.map(({ id }) => id))
  }

  /** A network with many ports gets a missing fast path in a later turn. Its frames pass the bridge until then. */
  reconcileNetwork(id: string): void {
    const { clusterState, programmed } = this.deps
    const isLarge = (programmed.networks.get(id)?.ports.size ?? 0) > ENDPOINTS_PER_SLICE
    if (!isLarge || this.#networks.has(id) || !needsBridgeFilter(clusterState, id) || this.#ownObstacle(id))
      return this.check(id)
    this.#toBegin.add(id)
    this.#upkeep.request(id)
  }

  /** A full reconcile may have removed networks, whose fast paths go too. */
  endPass({ kind }: Pass): void {
    if (kind === "full") this.followEndpoints([])
  }

  /** Returns, for each network with services, rules or flows, why it has no fast path, or null if it has one. */
  obstacles(): Map<string, string | null> {
    const ids = [...this.deps.programmed.networks.keys()].filter((id) => needsBridgeFilter(this.deps.clusterState, id))
    const reasonOf = (id: string) => this.#obstacles.get(id) ?? "its kernel rules are not installed yet"
    return new Map(ids.map((id) => [id, this.#networks.get(id)?.isWritten ? null : reasonOf(id)]))
  }

  rows(id: string): KernelRow[] {
    const fastPath = this.#networks.get(id)
    if (!fastPath?.isWritten) return []
    const difference = this.deps.kernel.fastPath.difference(hiddenNamespace(id), () => stateOf(fastPath), false)
    return [tableRow(FAST_PATH_TABLE, difference)]
  }

  /**
   * Writes, repairs or removes a network's fast path after its other tables. `isNew` means that its namespace is new.
   */
  check(id: string, isNew = false): void {
    const { clusterState, kernel, programmed } = this.deps
    this.#obstacles.delete(id)
    if (!programmed.networks.has(id) || !needsBridgeFilter(clusterState, id)) return this.remove(id)
    const isClosed = enforcesRules(clusterState.networks.get(id)!)
    const obstacle = this.#ownObstacle(id) ?? kernel.fastPath.obstacle(hiddenNamespace(id), isClosed)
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
    const { clusterState, fastPathOffBecause, scheduler, servicesOf, rulesOf } = this.deps
    const network = clusterState.networks.get(id)!
    if (fastPathOffBecause) return fastPathOffBecause
    if (recordsFlows(network) && !enforcesRules(network))
      return "an open network that records flows tracks all connections"
    if (!scheduler.mayRemove) return "no server has answered yet"
    return servicesOf(id) && (!enforcesRules(network) || rulesOf(id))
      ? null
      : "the network's other tables are not written"
  }

  #isIntact(id: string, fastPath: FastPath): boolean {
    if (!fastPath.isWritten) return true
    if (fastPath.endpoints.size <= ENDPOINTS_PER_SLICE) return this.#matches(id, fastPath)
    // Other programs cannot change the table, so the comparison of a large one can wait for a turn of its own.
    fastPath.isComparisonDue = true
    this.#upkeep.requestUnawaited(id)
    return true
  }

  #matches(id: string, fastPath: FastPath): boolean {
    return this.deps.kernel.fastPath.difference(hiddenNamespace(id), () => stateOf(fastPath), true)?.length === 0
  }

  #begin(id: string, isClosed: boolean, isNew: boolean): void {
    const services = this.deps.servicesOf(id)!
    const fastPath: FastPath = {
      isClosed,
      isWritten: false,
      endpoints: new Map(),
      waiting: new Set(),
      targets: new FastPathTargets(),
      keptPorts: keptPortsOf(this.deps.rulesOf(id) ?? []),
      hasStaleEntries: true,
    }
    fastPath.targets.addServices(services.values())
    this.#networks.set(id, fastPath)
    if (isNew || services.size === 0) this.#write(id, fastPath)
    else this.#sweeps.request(id)
  }

  #write(id: string, fastPath: FastPath): void {
    this.deps.kernel.fastPath.create(hiddenNamespace(id), stateOf(fastPath))
    fastPath.isWritten = true
    this.#follow(id, fastPath, this.#endpointIds(id))
    this.#sweepLater(id)
  }

  /** Removes a network's fast path until the next `check`. Call this before a repair replaces links of the network. */
  remove(id: string): void {
    if (this.#networks.delete(id)) this.deps.kernel.fastPath.remove(hiddenNamespace(id))
  }

  close(): void {
    this.#timer.close()
    this.#toBegin.clear()
    for (const id of [...this.#networks.keys()]) this.remove(id)
  }

  /**
   * Updates the fast paths for these changed endpoints. Call this when `programmed` has recorded the change: after
   * their ports are created, and before they are deleted.
   */
  followEndpoints(endpointIds: readonly string[]): void {
    const { networks } = this.deps.programmed
    keepOnly(this.#obstacles, networks)
    for (const [id, fastPath] of [...this.#networks]) {
      if (networks.has(id)) this.#attempt(id, () => this.#follow(id, fastPath, endpointIds))
      else this.remove(id)
    }
  }

  /** Writes the changes of these endpoints. If they are more than one slice, the new ones are left to a job. */
  #follow(id: string, fastPath: FastPath, endpointIds: Iterable<string>): void {
    if (!fastPath.isWritten) return
    const gone: FastPathEndpoint[] = []
    const added: FastPathEndpoint[] = []
    const ids = [...endpointIds]
    for (const endpointId of ids) {
      const before = fastPath.endpoints.get(endpointId)
      const after = this.#endpointOf(id, endpointId)
      if (!before && after && ids.length > ENDPOINTS_PER_SLICE) {
        fastPath.waiting.add(endpointId)
        continue
      }
      fastPath.waiting.delete(endpointId)
      if (Bun.deepEquals(before, after)) continue
      if (before) gone.push(before)
      if (after) added.push(after)
      if (after) fastPath.endpoints.set(endpointId, after)
      else fastPath.endpoints.delete(endpointId)
    }
    if (fastPath.waiting.size > 0) this.#upkeep.requestUnawaited(id)
    this.#change(id, fastPath, { endpoints: gone }, { endpoints: added })
  }

  /**
   * Begins a fast path or compares a large one if that is due, and adds one slice of endpoints. `#follow` asks for
   * further runs.
   */
  *#catchUp(id: string): Steps<void> {
    yield* endOfSlice()
    if (this.#toBegin.delete(id) && !this.#networks.has(id)) return this.check(id)
    const fastPath = this.#networks.get(id)
    if (!fastPath) return
    const { isComparisonDue, waiting } = fastPath
    fastPath.isComparisonDue = false
    this.#attempt(id, () => {
      if (!isComparisonDue || this.#matches(id, fastPath))
        return this.#follow(id, fastPath, waiting.values().take(ENDPOINTS_PER_SLICE))
      this.remove(id)
      this.check(id)
    })
  }

  #endpointIds(id: string): string[] {
    const network = this.deps.programmed.networks.get(id)
    return network ? [...network.ports.keys(), ...network.peers.keys()] : []
  }

  #endpointOf(id: string, endpointId: string): FastPathEndpoint | undefined {
    const network = this.deps.programmed.networks.get(id)
    const record = this.deps.clusterState.endpoints.get(endpointId)
    const device = network?.ports.get(endpointId) ?? null
    // A remote endpoint that shares its MAC with a local one stays in the bridge, which has that MAC on a local port.
    if (!record || (device === null && !network?.peers.get(endpointId)?.pinned)) return undefined
    return { mac: record.mac, addresses: bareAddressesOf(record), device }
  }

  /** Keeps the frames of these services' members in the bridge. Call this before the kernel translates to them. */
  addServices(id: string, addresses: readonly VirtualAddress[]): void {
    const fastPath = this.#networks.get(id)
    if (!fastPath) return
    fastPath.nextTargets?.addServices(addresses)
    this.#attempt(id, () => this.#change(id, fastPath, {}, fastPath.targets.addServices(addresses)))
    this.#sweepLater(id)
  }

  /** Runs `write`, which gives the kernel these rules. `mustForget` means that they have to judge every connection again. */
  *duringRulesWrite(id: string, groups: RuleGroups, mustForget: boolean, write: () => Steps<void>): Steps<void> {
    if (this.#networks.get(id)?.isClosed === false) this.remove(id)
    const kept = keptPortsOf(groups)
    this.#setKeptPorts(id, (present) => present.union(kept))
    let isComplete = false
    try {
      yield* write()
      isComplete = true
    } finally {
      // The fast path also goes if the write is abandoned between two slices.
      if (!isComplete) this.remove(id)
    }
    if (mustForget) this.#forgetAllowed(id)
    this.#setKeptPorts(id, () => kept)
  }

  #setKeptPorts(id: string, portsOf: (present: Set<number>) => Set<number>): void {
    const fastPath = this.#networks.get(id)
    if (!fastPath) return
    const before = fastPath.keptPorts
    const after = portsOf(fastPath.keptPorts)
    fastPath.keptPorts = after
    const gone = [...before.difference(after)]
    const added = [...after.difference(before)]
    this.#attempt(id, () => this.#change(id, fastPath, { keptPorts: gone }, { keptPorts: added }))
  }

  #forgetAllowed(id: string): void {
    const fastPath = this.#networks.get(id)
    if (!fastPath?.isWritten) return
    this.#attempt(id, () => this.deps.kernel.fastPath.forgetAllowed(hiddenNamespace(id)))
    fastPath.hasStaleEntries = true
    this.#sweepLater(id)
  }

  #change(id: string, { isWritten }: FastPath, before: FastPathPart, after: FastPathPart): void {
    const isEmpty = [before, after].every((part) => Object.values(part).every((list) => list.length === 0))
    if (isWritten && !isEmpty) this.deps.kernel.fastPath.change(hiddenNamespace(id), before, after)
  }

  #sweepLater(id: string): void {
    this.#toSweep.add(id)
    this.#timer.setUnlessPending(SWEEP_DELAY_MS)
  }

  *#attemptSweep(id: string): Steps<void> {
    const fastPath = this.#networks.get(id)
    try {
      if (fastPath) yield* this.#sweep(id, fastPath)
    } catch (error) {
      if (this.#networks.get(id) === fastPath) this.#fail(id, error)
    }
  }

  /** Lists conntrack, and keeps only the targets that a service or a translated connection still has. */
  *#sweep(id: string, fastPath: FastPath): Steps<void> {
    const { clusterState, kernel, servicesOf, pendingServices } = this.deps
    // The kernel may translate to former targets until the table of services is written.
    for (let write = pendingServices(id); write !== null; write = pendingServices(id)) yield* waitFor(write)
    if (this.#networks.get(id) !== fastPath) return
    const { isWritten, hasStaleEntries } = fastPath
    const services = servicesOf(id)
    if (!services) return this.#giveUp(id, "the network's other tables are not written")
    const next = new FastPathTargets()
    next.addServices(services.values())
    const { members, targets } = fastPath.targets.without(next)
    if (!hasStaleEntries && members.length + targets.length === 0) return
    fastPath.nextTargets = next
    if (isWritten) fastPath.hasStaleEntries = false
    const families = [...new Set<Family>(subnetsOf(clusterState, id).map(familyOf))]
    const needsBridge = (ip: string, port: number) => fastPath.keptPorts.has(port) || fastPath.targets.hasTcp(ip, port)
    next.addConnections(yield* kernel.fastPath.sweep(hiddenNamespace(id), families, isWritten ? needsBridge : null))
    if (this.#networks.get(id) !== fastPath) return
    const before = fastPath.targets
    fastPath.targets = next
    fastPath.nextTargets = undefined
    if (isWritten) this.#change(id, fastPath, before.without(next), next.without(before))
    else this.#write(id, fastPath)
  }

  #attempt(id: string, write: () => void): void {
    try {
      write()
    } catch (error) {
      this.#fail(id, error)
    }
  }

  /** Removes the fast path after a failed write. The next periodic check of the network tries to write it again. */
  #fail(id: string, error: unknown): void {
    this.deps.log.warn("shortcut removed", { netns: hiddenNamespace(id), why: messageOf(error) })
    this.#giveUp(id, messageOf(error))
  }

  #giveUp(id: string, obstacle: string): void {
    this.remove(id)
    this.#obstacles.set(id, obstacle)
  }
}

function stateOf({ isClosed, endpoints, targets, keptPorts }: FastPath): FastPathState {
  return { isClosed, endpoints: [...endpoints.values()], ...targets.all, keptPorts: [...keptPorts] }
}

function keptPortsOf(groups: RuleGroups): Set<number> {
  const kept = new Set<number>()
  for (const { isForOpen, ports } of groups.flat())
    for (const range of isForOpen ? ports : [])
      if (range.protocol === "tcp") for (let port = range.first; port <= range.last; port++) kept.add(port)
  return kept
}
