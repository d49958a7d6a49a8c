/**
 * Checks in the background that plain VXLAN to the nodes of shared networks carries small and full-size frames in both
 * directions. An idle path gets only small probes, because full-size ones are most of the cost. Events mark when a fault
 * begins and ends.
 */
import { Timer } from "../../base/clock.ts"
import { tryOr } from "../../base/errors.ts"
import { IDLE_FULL_CHECK_MS } from "../../base/limits.ts"
import type { ClusterState } from "../../model/cluster-state.ts"
import { PROBE_SMALL_BYTES } from "../../model/diagnostics/probe-packet.ts"
import type { NodeRecord } from "../../model/nodes/node.ts"
import { type ProbeFault, probeFaults, type ProbeView } from "../../model/diagnostics/probe.ts"
import { isForwardedTo, isSecureAmong, mayBePlain } from "../../model/tunnel/paths.ts"
import { sharedNetworks } from "../../model/services/ports.ts"
import { lowestMtu, unhinderedMtu } from "../../model/views.ts"
import type { AgentContext } from "../components.ts"
import type { Prober } from "./prober.ts"

export const PATH_TURN_MS = 5_000
/** The most paths that a node checks at a time, whatever the cluster's size. The longest-waiting paths go first. */
export const PATHS_PER_TURN_MAX = 32
/** The time between two checks of a path. A path with a fault is checked in every turn of the timer, unless it is idle. */
export const PATH_CHECK_INTERVAL_MS = 10_000
/** A path with a fault counts as idle only after this long, because a new fault is often repaired soon. */
export const FAULT_IDLE_AFTER_MS = 120_000
/** A path never counts as idle if it carries more networks than this, whose counters would take too long to read. */
const COUNTED_NETWORKS_MAX = 64
/**
 * A path whose probes get no answer is checked for this long after its nodes have ceased to share a network. A short-lived
 * workload may have failed on it, and its user asks for the status afterwards.
 */
export const UNSHARED_CHECKED_MS = 600_000

/**
 * A check falls due this much early, so that it does not miss a turn that comes slightly before PATH_TURN_MS is over.
 */
const TIMER_SLACK_MS = PATH_TURN_MS / 4
/**
 * How often the blocked direction is determined again for a peer that uses the tunnel. It takes a request through the
 * leader.
 */
const DIRECTION_INTERVAL_MS = 30_000

export interface PathMonitorOptions extends Pick<AgentContext, "nodeId" | "clusterState" | "events" | "clock"> {
  prober: Pick<Prober, "probe">
  /** Returns the number of frames that a network has exchanged with other nodes. */
  framesOf: (networkId: string) => number
  /** Called when the results of the path checks may have changed. */
  onTurn: () => void
  /** Called after each check of a path with full-size probes. */
  onFullCheck: (nodeId: string) => void
}

/** The kinds of networks that this node shares with another node. */
export interface SharedNetworks {
  hasSecure: boolean
  hasPlain: boolean
  networkIds: string[]
  /**
   * Set only where plain VXLAN is possible. `full` is the largest frame of the shared networks, and `lowestMtu` the MTU
   * below which at least one of them cannot be lowered.
   */
  plain?: { full: number; lowestMtu: number; networkIds: string[] }
}

/** Result of the last check. Times are monotonic. */
interface PathState {
  /** The addresses and frame size that were checked. When they change, the check is due again. */
  subject: string
  dueAt: number
  directionDueAt: number
  /** The faults found on the path. Null until a probe has had a result. */
  faults: ProbeFault[] | null
  largest: number | null
  /** When the last probe was answered; null if it was not. */
  answeredAt: number | null
  /** Whether the last probe was lost, and frames of workloads have arrived in its place. */
  isOverruled: boolean
  /** Whether any probe has passed since the nodes share a network. */
  hasWorked: boolean
  /** The path's activity before the last full-size probe, and the time since which activity and faults are unchanged. */
  activity: string | null
  unchangedSince: number
  /** Small probes suffice until this time, as long as the activity is unchanged. */
  idleUntil: number
}

interface DuePath {
  node: NodeRecord
  /** Size of a full frame. */
  full: number
  dueAt: number
}

export class PathMonitor {
  readonly #paths = new Map<string, PathState>()
  #shared = new Map<string, SharedNetworks>()
  #sharedAt = ""
  /** The paths that are still checked without a shared network, by node id, each with the monotonic time of the end. */
  readonly #unshared = new Map<string, { full: number; until: number }>()
  readonly #timer: Timer
  /** The activity of each path that is being checked, read before its probes. */
  readonly #checking = new Map<string, string | null>()
  #hostChanges = 0
  #isStarted = false

  constructor(private readonly deps: PathMonitorOptions) {
    this.#timer = new Timer(deps.clock, () => this.#turn())
  }

  start(): void {
    this.#isStarted = true
    this.#timer.repeat(PATH_TURN_MS)
  }

  close(): void {
    this.#timer.close()
  }

  /** Call this when the host's links, routes or firewall have changed. The next check of each path is a full one. */
  hostChanged(): void {
    this.#hostChanges++
  }

  /** Returns the faults of plain VXLAN to the node, or null until a probe has had a result. */
  faults(nodeId: string): ProbeFault[] | null {
    return this.shared().get(nodeId)?.plain ? (this.#paths.get(nodeId)?.faults ?? null) : null
  }

  /** Returns the blocks of the paths to nodes with which a network was shared until lately. */
  unsharedBlocks(): { nodeId: string; fault: ProbeFault }[] {
    return [...this.#checked().keys()]
      .filter((nodeId) => this.#unshared.has(nodeId))
      .flatMap((nodeId) => this.#paths.get(nodeId)?.faults?.map((fault) => ({ nodeId, fault })) ?? [])
      .filter(({ fault }) => fault.code === "path_blocked")
  }

  /** Returns when the node answered the last probe, on the monotonic clock, or null if it did not. */
  answeredAt(nodeId: string): number | null {
    return this.#paths.get(nodeId)?.answeredAt ?? null
  }

  isOverruled(nodeId: string): boolean {
    return this.#paths.get(nodeId)?.isOverruled ?? false
  }

  /** Whether the path to the node is expected to fail, because an end's address is forwarded, and has never worked. */
  hasNeverWorked(self: NodeRecord, peer: NodeRecord): boolean {
    return [self, peer].some(isForwardedTo) && !this.#paths.get(peer.id)?.hasWorked
  }

  /**
   * Returns the state of plain VXLAN to the node, or null until a probe has had a result. `largest` is the largest MTU
   * that passes; it is null if that is unknown, and undefined if the path has no MTU fault.
   */
  finding(nodeId: string): { isBlocked: boolean; largest: number | null | undefined } | null {
    const codes = this.faults(nodeId)?.map(({ code }) => code)
    const largest = codes?.includes("path_mtu") ? this.#paths.get(nodeId)!.largest : undefined
    return codes ? { isBlocked: codes.includes("path_blocked"), largest } : null
  }

  /**
   * Checks at once the new paths that are expected to fail. One failed probe then suffices to count a path as blocked.
   */
  checkAtOnce(isDoubtful: (nodeId: string) => boolean): void {
    if (!this.#isStarted) return
    const due = this.#due().filter(({ node }) => !this.#paths.has(node.id) && isDoubtful(node.id))
    if (due.length > 0) void this.#checkAll(due, true)
  }

  async #turn(): Promise<void> {
    const { alive } = this.deps.clusterState
    const checked = this.#checked()
    // Forget failed nodes: they are checked again when they are back.
    for (const id of this.#paths.keys()) if (!checked.has(id) || !alive.has(id)) this.#paths.delete(id)
    await this.#checkAll(this.#due(), false)
  }

  /** Returns the size of a full frame for each node whose path is to be checked, by node id. */
  #checked(): Map<string, number> {
    const sizes = new Map([...this.shared()].flatMap(([id, { plain }]) => (plain ? [[id, plain.full] as const] : [])))
    for (const [id, { full, until }] of this.#unshared)
      if (this.deps.clock.monotonic() < until && this.#isUnresolved(id)) sizes.set(id, full)
      else this.#unshared.delete(id)
    return sizes
  }

  /** Whether a path without a shared network should carry plain VXLAN, has not answered, and has no detour by the tunnel. */
  #isUnresolved(id: string): boolean {
    const { clusterState, nodeId } = this.deps
    const self = clusterState.nodes.get(nodeId)
    const peer = clusterState.nodes.get(id)
    if (!self || !peer || this.#shared.has(id) || this.answeredAt(id) !== null) return false
    return mayBePlain(clusterState, self, peer) && ![self, peer].some(isForwardedTo) && !self.paths?.[id]?.tunnel
  }

  #due(): DuePath[] {
    const { clusterState, clock } = this.deps
    const due = [...this.#checked()].flatMap(([id, full]) => {
      const node = clusterState.nodes.get(id)
      if (!node || !clusterState.alive.has(id) || this.#checking.has(id)) return []
      const known = this.#paths.get(id)
      const dueAt = known?.subject === this.#subject(node, full) ? known.dueAt : 0
      return dueAt > clock.monotonic() ? [] : { node, full, dueAt }
    })
    return due.sort((a, b) => a.dueAt - b.dueAt)
  }

  /** Checks the paths together, so that the nodes that do not answer share one request through the leader. */
  async #checkAll(due: readonly DuePath[], isDoubtful: boolean): Promise<void> {
    const turn = due.slice(0, Math.max(0, PATHS_PER_TURN_MAX - this.#checking.size))
    const frames = new Map<string, number>()
    for (const { node } of turn)
      this.#checking.set(node.id, this.activityOf(this.shared().get(node.id)?.plain?.networkIds, frames))
    const checkFully = (paths: readonly DuePath[]) =>
      Promise.all(
        Array.from(
          Map.groupBy(paths, ({ full }) => full),
          ([full, some]) =>
            this.#check(
              some.map(({ node }) => node),
              full,
              isDoubtful,
            ),
        ),
      )
    const { idle = [], active = [] } = Object.groupBy(turn, (path) => (this.#isIdle(path) ? "idle" : "active"))
    await Promise.all([checkFully(active), idle.length > 0 && this.#checkIdle(idle).then(checkFully)])
    for (const { node } of turn) this.#checking.delete(node.id)
    if (!this.#timer.isClosed) this.deps.onTurn()
  }

  /**
   * Returns a value that changes with the traffic of these networks, the cluster's nodes and networks, and the host.
   * Returns null if the traffic is unknown. `frames` keeps the counters that this turn has read, by network id.
   */
  activityOf(ids: readonly string[] | undefined, frames: Map<string, number>): string | null {
    if (!ids || ids.length > COUNTED_NETWORKS_MAX) return null
    const counts = tryOr(null, () => ids.map((id) => frames.getOrInsertComputed(id, this.deps.framesOf)))
    return counts && `${this.#sharedAt} ${this.#hostChanges} ${counts}`
  }

  #isIdle({ node }: DuePath): boolean {
    const known = this.#paths.get(node.id)
    return known?.activity === this.#checking.get(node.id) && this.deps.clock.monotonic() < (known?.idleUntil ?? 0)
  }

  /** Sends small probes on idle paths. Returns the paths whose result has changed, for a full check. */
  async #checkIdle(paths: readonly DuePath[]): Promise<DuePath[]> {
    const { prober, clock } = this.deps
    const nodes = paths.map(({ node }) => node)
    const withoutRound = new Set(nodes.map(({ id }) => id))
    const views = new Map(paired(nodes, await prober.probe(nodes, { full: PROBE_SMALL_BYTES + 1, withoutRound })))
    const now = clock.monotonic()
    return paths.filter(({ node }) => {
      const known = this.#paths.get(node.id)
      const view = views.get(node)
      if (!known) return false
      known.dueAt = now + PATH_CHECK_INTERVAL_MS - TIMER_SLACK_MS
      if (!view) return false
      const isAnswered = view.there.small === true && view.back.small === true
      if (isAnswered !== (known.answeredAt !== null)) return true
      known.answeredAt = isAnswered ? now : null
      return false
    })
  }

  /**
   * Probes the nodes and records the results. A fault must show in two probes in a row, because a daemon that stalls or
   * restarts can spoil a single probe.
   */
  async #check(nodes: readonly NodeRecord[], full: number, isDoubtful: boolean): Promise<void> {
    const { prober } = this.deps
    const suspects: { node: NodeRecord; first: ProbeFault[] }[] = []
    const withoutRound = new Set(nodes.filter((node) => this.#isKnownDetour(node)).map(({ id }) => id))
    for (const [node, view] of paired(nodes, await prober.probe(nodes, { full, withoutRound }))) {
      const first = this.#faultsOf(view)
      const isExpected = isDoubtful && first.some(({ code }) => code === "path_blocked")
      if (withoutRound.has(node.id) && !view.there.small) this.#record(node, full, view, [])
      else if (first.length > 0 && !isExpected) suspects.push({ node, first })
      else this.#record(node, full, view, first)
    }
    if (suspects.length === 0) return
    const again = suspects.map(({ node }) => node)
    const known = (id: string) => this.#paths.get(id)?.largest ?? undefined
    for (const [node, view] of paired(again, await prober.probe(again, { full, largest: true, known }))) {
      const { first } = suspects[again.indexOf(node)]!
      const confirmed = this.#faultsOf(view).filter(({ code }) => first.some((fault) => fault.code === code))
      this.#record(node, full, view, confirmed)
    }
  }

  #isKnownDetour({ id }: NodeRecord): boolean {
    const { clusterState, nodeId, clock } = this.deps
    const isListed = clusterState.nodes.get(nodeId)?.paths?.[id]?.tunnel === "used"
    return isListed && this.finding(id)?.isBlocked === true && clock.monotonic() < this.#paths.get(id)!.directionDueAt
  }

  /** A node that does not answer at all is not a path fault; `status` reports the node itself. */
  #faultsOf(view: ProbeView): ProbeFault[] {
    const { clusterState, nodeId } = this.deps
    return probeFaults(clusterState.nameOf("nodes", nodeId), view).filter(({ code }) => code !== "probe_unanswered")
  }

  #record(node: NodeRecord, full: number, { there, back, largest, ms }: ProbeView, found: ProbeFault[]): void {
    // Plain VXLAN may have become impossible during the probe, if one of the nodes was limited to tenants.
    if (this.#timer.isClosed || !(this.shared().get(node.id)?.plain || this.#unshared.has(node.id))) return
    const now = this.deps.clock.monotonic()
    const before = this.#paths.get(node.id)
    const isOpen = there.full === true && back.full === true
    // Silence does not prove a repair: a known fault stays until full-size frames have passed.
    // A block also ends when frames of workloads pass in both directions.
    const isAnswered = there.small === true && back.small === true
    const wasBlocked = before?.faults?.some(({ code }) => code === "path_blocked") ?? true
    const isNews =
      found.length > 0 || isOpen || (isAnswered && wasBlocked && there.full !== false && back.full !== false)
    const result = { faults: found, largest, directionDueAt: now + DIRECTION_INTERVAL_MS }
    const { faults = null, ...kept } = isNews ? result : (before ?? { largest: null, directionDueAt: now })
    const dueAt = now + (isOpen ? PATH_CHECK_INTERVAL_MS : PATH_TURN_MS) - TIMER_SLACK_MS
    const answeredAt = isAnswered ? now : null
    const isOverruled = isAnswered && ms === null
    const hasWorked = isAnswered || before?.hasWorked === true
    const activity = this.#checking.get(node.id) ?? null
    const isUnchanged = before?.activity === activity && Bun.deepEquals(before.faults, faults)
    const unchangedSince = isUnchanged ? before.unchangedSince : now
    const hasLastingFault = Boolean(faults?.length) && !isOverruled && now - unchangedSince >= FAULT_IDLE_AFTER_MS
    const mayIdle = activity !== null && (isOpen || hasLastingFault)
    this.#paths.set(node.id, {
      ...kept,
      activity,
      unchangedSince,
      idleUntil: mayIdle ? now + IDLE_FULL_CHECK_MS : 0,
      faults,
      answeredAt,
      hasWorked,
      isOverruled,
      subject: this.#subject(node, full),
      dueAt,
    })
    this.deps.onFullCheck(node.id)
    this.#emitEvents(node, before?.faults ?? [], faults ?? [])
  }

  #emitEvents(node: NodeRecord, before: readonly ProbeFault[], faults: readonly ProbeFault[]): void {
    const fields = { node: node.name, address: node.address }
    for (const { code, message } of faults)
      if (!before.some((old) => old.message === message)) this.deps.events.emit(code, message, fields)
    if (before.length > 0 && faults.length === 0)
      this.deps.events.emit("path_open", `the path to node ${node.name} carries full-size frames again`, fields)
  }

  #subject(node: NodeRecord, full: number): string {
    return `${this.deps.clusterState.nodes.get(this.deps.nodeId)?.address} ${node.address} ${full}`
  }

  /**
   * Returns the networks shared with each other node, by node id. The result is cached until the nodes, the networks,
   * or the nodes of a network change.
   */
  shared(): ReadonlyMap<string, SharedNetworks> {
    const { clusterState, nodeId, clock } = this.deps
    const version = `${clusterState.nodesVersion} ${clusterState.networksVersion} ${clusterState.presenceVersion}`
    if (version === this.#sharedAt) return this.#shared
    const before = this.#shared
    this.#shared = sharedByNode(clusterState, nodeId)
    this.#sharedAt = version
    const until = clock.monotonic() + UNSHARED_CHECKED_MS
    for (const [id, { plain }] of before)
      if (plain && !this.#shared.has(id)) this.#unshared.set(id, { full: plain.full, until })
    return this.#shared
  }
}

/** Matches each node with its probe's result. Nodes without a result, as after the prober was closed, are left out. */
function paired(nodes: readonly NodeRecord[], views: readonly ProbeView[]): [NodeRecord, ProbeView][] {
  const byName = new Map(views.map((view) => [view.node, view]))
  return nodes.flatMap((node) => (byName.has(node.name) ? [[node, byName.get(node.name)!]] : []))
}

function sharedByNode(clusterState: ClusterState, nodeId: string): Map<string, SharedNetworks> {
  const peers = new Map<string, SharedNetworks>()
  const self = clusterState.nodes.get(nodeId)
  if (!self) return peers
  for (const [network, nodeIds] of sharedNetworks(clusterState, nodeId)) {
    const full = unhinderedMtu(clusterState, network, nodeId)
    const lowest = lowestMtu(network)
    for (const id of nodeIds) {
      const node = clusterState.nodes.get(id)
      if (id === nodeId || node?.state !== "member") continue
      const shared = peers.getOrInsert(id, { hasSecure: false, hasPlain: false, networkIds: [] })
      shared.networkIds.push(network.id)
      const isSecure = isSecureAmong(clusterState, network, [self, node])
      shared[isSecure ? "hasSecure" : "hasPlain"] = true
      if (isSecure || !mayBePlain(clusterState, self, node)) continue
      shared.plain ??= { full, lowestMtu: lowest, networkIds: [] }
      shared.plain.full = Math.max(full, shared.plain.full)
      shared.plain.lowestMtu = Math.max(lowest, shared.plain.lowestMtu)
      shared.plain.networkIds.push(network.id)
    }
  }
  return peers
}
