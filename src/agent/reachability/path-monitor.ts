/**
 * Checks in the background that the paths to nodes of shared networks carry small and full-size frames in both
 * directions, in plain. Events mark when a fault begins and ends.
 */
import { Timer } from "../../base/clock.ts"
import type { Catalog } from "../../model/catalog.ts"
import type { NodeRecord } from "../../model/node.ts"
import { type ProbeFault, probeFaults, type ProbeView } from "../../model/diagnostics/probe.ts"
import { isSecureAmong, mayBePlain } from "../../model/paths.ts"
import { sharedNetworks } from "../../model/services/ingress.ts"
import { lowestMtu, unhinderedMtu } from "../../model/views.ts"
import type { AgentContext } from "../components.ts"
import type { Prober } from "./prober.ts"

export const PATH_TURN_MS = 5_000
/** Bounds a node's probes, whatever the size of the cluster. The paths that have waited longest go first. */
export const PATHS_PER_TURN_MAX = 32
/** Time between two checks of a path. One with a fault is checked in every turn. */
export const PATH_CHECK_INTERVAL_MS = 10_000

/** Turns may be a little closer than PATH_TURN_MS, which must not cost one. */
const TIMER_SLACK_MS = PATH_TURN_MS / 4
/** A pair that uses the tunnel is asked this often which direction is blocked; that takes a round through the leader. */
const DIRECTION_INTERVAL_MS = 30_000

export interface PathMonitorOptions extends Pick<AgentContext, "nodeId" | "catalog" | "events" | "clock"> {
  prober: Pick<Prober, "probe">
  /** Called when there may be new findings. */
  onTurn: () => void
}

/** What this node has in common with another one. */
export interface SharedNetworks {
  hasSecure: boolean
  hasPlain: boolean
  /** Only where plain VXLAN is possible: its largest frame, and the largest MTU that a narrow path cannot lower. */
  plain?: { full: number; lowestMtu: number }
}

/** Result of the last check. Times are monotonic. */
interface PathState {
  /** Addresses and frame size of the check; when they change, it is due again. */
  subject: string
  dueAt: number
  directionDueAt: number
  /** Null: no probe has had a result. */
  faults: ProbeFault[] | null
  largest: number | null
}

interface DuePath {
  node: NodeRecord
  /** Size of a full frame. */
  full: number
  dueAt: number
}

export class PathMonitor {
  readonly #o: PathMonitorOptions
  readonly #paths = new Map<string, PathState>()
  readonly #checking = new Set<string>()
  #shared = new Map<string, SharedNetworks>()
  #sharedAt = ""
  readonly #timer: Timer
  #isStarted = false

  constructor(options: PathMonitorOptions) {
    this.#o = options
    this.#timer = new Timer(options.clock, () => this.#turn())
  }

  start(): void {
    this.#isStarted = true
    this.#timer.repeat(PATH_TURN_MS)
  }

  close(): void {
    this.#timer.close()
  }

  /** Null until a probe has had a result. */
  faults(nodeId: string): ProbeFault[] | null {
    return this.shared().get(nodeId)?.plain ? (this.#paths.get(nodeId)?.faults ?? null) : null
  }

  /** `largest`: the largest MTU that passes; null if that is unknown, undefined if the path is not narrow. */
  finding(nodeId: string): { isBlocked: boolean; largest: number | null | undefined } | null {
    const codes = this.faults(nodeId)?.map(({ code }) => code)
    const largest = codes?.includes("path_mtu") ? this.#paths.get(nodeId)!.largest : undefined
    return codes ? { isBlocked: codes.includes("path_blocked"), largest } : null
  }

  /** Checks new paths that are expected to fail, and believes the first probe. */
  checkAtOnce(isDoubtful: (nodeId: string) => boolean): void {
    if (!this.#isStarted) return
    const due = this.#due().filter(({ node }) => !this.#paths.has(node.id) && isDoubtful(node.id))
    if (due.length > 0) void this.#checkAll(due, true)
  }

  async #turn(): Promise<void> {
    const { alive } = this.#o.catalog
    // Forget failed nodes: they are checked again when they are back.
    for (const id of this.#paths.keys()) if (!this.shared().get(id)?.plain || !alive.has(id)) this.#paths.delete(id)
    await this.#checkAll(this.#due(), false)
  }

  #due(): DuePath[] {
    const { catalog, clock } = this.#o
    const due = [...this.shared()].flatMap(([id, { plain }]) => {
      const node = catalog.nodes.get(id)
      if (!plain || !node || !catalog.alive.has(id) || this.#checking.has(id)) return []
      const known = this.#paths.get(id)
      const dueAt = known?.subject === this.#subject(node, plain.full) ? known.dueAt : 0
      return dueAt > clock.monotonic() ? [] : { node, full: plain.full, dueAt }
    })
    return due.sort((a, b) => a.dueAt - b.dueAt)
  }

  /** Probed together, silent nodes share one round through the leader. */
  async #checkAll(due: readonly DuePath[], isDoubtful: boolean): Promise<void> {
    const turn = due.slice(0, Math.max(0, PATHS_PER_TURN_MAX - this.#checking.size))
    for (const { node } of turn) this.#checking.add(node.id)
    const bySize = [...Map.groupBy(turn, ({ full }) => full)]
    await Promise.all(
      bySize.map(([full, paths]) =>
        this.#check(
          paths.map(({ node }) => node),
          full,
          isDoubtful,
        ),
      ),
    )
    for (const { node } of turn) this.#checking.delete(node.id)
    if (!this.#timer.isClosed) this.#o.onTurn()
  }

  /** A fault must show in two probes in a row: a daemon that stalls or restarts can spoil one. */
  async #check(nodes: readonly NodeRecord[], full: number, isDoubtful: boolean): Promise<void> {
    const { prober } = this.#o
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
    const { catalog, nodeId, clock } = this.#o
    const isListed = catalog.nodes.get(nodeId)?.paths?.[id]?.tunnel === "used"
    return isListed && this.finding(id)?.isBlocked === true && clock.monotonic() < this.#paths.get(id)!.directionDueAt
  }

  /** A node that does not answer at all is not a path fault; `status` reports the node itself. */
  #faultsOf(view: ProbeView): ProbeFault[] {
    const { catalog, nodeId } = this.#o
    return probeFaults(catalog.nameOf("nodes", nodeId), view).filter(({ code }) => code !== "probe_unanswered")
  }

  #record(node: NodeRecord, full: number, { there, back, largest }: ProbeView, found: ProbeFault[]): void {
    // During the probe, plain VXLAN may have become impossible: one of the nodes was limited.
    if (this.#timer.isClosed || !this.shared().get(node.id)?.plain) return
    const now = this.#o.clock.monotonic()
    const before = this.#paths.get(node.id)
    const isOpen = there.full === true && back.full === true
    // Silence does not prove a repair: a known fault stays until full-size frames have passed.
    const isNews = found.length > 0 || isOpen
    const result = { faults: found, largest, directionDueAt: now + DIRECTION_INTERVAL_MS }
    const { faults = null, ...kept } = isNews ? result : (before ?? { largest: null, directionDueAt: now })
    const dueAt = now + (isOpen ? PATH_CHECK_INTERVAL_MS : PATH_TURN_MS) - TIMER_SLACK_MS
    this.#paths.set(node.id, { ...kept, faults, subject: this.#subject(node, full), dueAt })
    this.#emitEvents(node, before?.faults ?? [], faults ?? [])
  }

  #emitEvents(node: NodeRecord, before: readonly ProbeFault[], faults: readonly ProbeFault[]): void {
    const fields = { node: node.name, address: node.address }
    for (const { code, message } of faults)
      if (!before.some((old) => old.message === message)) this.#o.events.emit(code, message, fields)
    if (before.length > 0 && faults.length === 0)
      this.#o.events.emit("path_open", `the path to node ${node.name} carries full-size frames again`, fields)
  }

  #subject(node: NodeRecord, full: number): string {
    return `${this.#o.catalog.nodes.get(this.#o.nodeId)?.address} ${node.address} ${full}`
  }

  /** By node id. Cached until nodes, networks or their presence change. */
  shared(): ReadonlyMap<string, SharedNetworks> {
    const { catalog, nodeId } = this.#o
    const version = `${catalog.nodesVersion} ${catalog.networksVersion} ${catalog.presenceVersion}`
    if (version !== this.#sharedAt) this.#shared = sharedByNode(catalog, nodeId)
    this.#sharedAt = version
    return this.#shared
  }
}

/** A prober that is closed returns fewer views. */
function paired(nodes: readonly NodeRecord[], views: readonly ProbeView[]): [NodeRecord, ProbeView][] {
  const byName = new Map(views.map((view) => [view.node, view]))
  return nodes.flatMap((node) => (byName.has(node.name) ? [[node, byName.get(node.name)!]] : []))
}

function sharedByNode(catalog: Catalog, nodeId: string): Map<string, SharedNetworks> {
  const peers = new Map<string, SharedNetworks>()
  const self = catalog.nodes.get(nodeId)
  if (!self) return peers
  for (const [network, nodeIds] of sharedNetworks(catalog, nodeId)) {
    const [full, lowest] = [unhinderedMtu(catalog, network, nodeId), lowestMtu(network)]
    for (const id of nodeIds) {
      const node = catalog.nodes.get(id)
      if (id === nodeId || node?.state !== "member") continue
      const shared = peers.get(id) ?? { hasSecure: false, hasPlain: false }
      peers.set(id, shared)
      const isSecure = isSecureAmong(catalog, network, [self, node])
      shared[isSecure ? "hasSecure" : "hasPlain"] = true
      if (isSecure || !mayBePlain(catalog, self, node)) continue
      const { plain = { full, lowestMtu: lowest } } = shared
      shared.plain = { full: Math.max(full, plain.full), lowestMtu: Math.max(lowest, plain.lowestMtu) }
    }
  }
  return peers
}
