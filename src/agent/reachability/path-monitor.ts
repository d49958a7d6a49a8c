/**
 * Checks in the background that the paths to nodes of shared networks carry small and full-size frames in both
 * directions. `status` reports a fault, and events mark when it begins and ends.
 */
import { Timer } from "../../base/clock.ts"
import type { NodeRecord, Problem } from "../../model/node.ts"
import { type ProbeFault, probeFaults, type ProbeView } from "../../model/diagnostics/probe.ts"
import { networkMtu } from "../../model/views.ts"
import type { AgentContext } from "../components.ts"
import type { Prober } from "./prober.ts"

export const PATH_TURN_MS = 5_000
/** Bounds a node's probes, whatever the size of the cluster. The paths that have waited longest go first. */
export const PATHS_PER_TURN_MAX = 32
/** Time between two checks of a path. One with a fault is checked in every turn. */
export const PATH_CHECK_INTERVAL_MS = 10_000

/** A timer may fire slightly early, which must not cost a turn. */
const TIMER_SLACK_MS = 100

export interface PathMonitorOptions extends Pick<AgentContext, "nodeId" | "catalog" | "events" | "clock"> {
  prober: Pick<Prober, "probe">
}

/** Result of the last check. */
interface PathState {
  /** Address and frame size of the check; when they change, it is due again. */
  subject: string
  /** On the monotonic clock. */
  dueAt: number
  faults: ProbeFault[]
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
  /** Largest frame to each node that shares a network with this one. */
  #peers = new Map<string, number>()
  #peersAt = -1
  readonly #timer: Timer

  constructor(options: PathMonitorOptions) {
    this.#o = options
    this.#timer = new Timer(options.clock, () => this.#turn())
  }

  catalogSynced(): void {
    this.#timer.repeat(PATH_TURN_MS)
  }

  close(): void {
    this.#timer.close()
  }

  problems(): Problem[] {
    return [...this.#paths.values()].flatMap(({ faults }) =>
      faults.map((fault): Problem => ({ ...fault, level: fault.code === "path_blocked" ? "error" : "warning" })),
    )
  }

  async #turn(): Promise<void> {
    this.#findPeers()
    const { alive } = this.#o.catalog
    // Forget failed nodes: they are checked again when they are back.
    for (const id of this.#paths.keys()) if (!this.#peers.has(id) || !alive.has(id)) this.#paths.delete(id)
    const due = [...this.#peers].flatMap(([id, full]) => this.#dueNow(id, full))
    const turn = due.sort((a, b) => a.dueAt - b.dueAt).slice(0, PATHS_PER_TURN_MAX)
    // Probed together, silent nodes share one round through the leader.
    const bySize = Map.groupBy(turn, ({ full }) => full)
    await Promise.all(
      [...bySize].map(([full, paths]) =>
        this.#check(
          paths.map(({ node }) => node),
          full,
        ),
      ),
    )
  }

  #dueNow(id: string, full: number): DuePath[] {
    const { catalog, clock } = this.#o
    const node = catalog.nodes.get(id)
    if (node?.state !== "member" || !catalog.alive.has(id)) return []
    const known = this.#paths.get(id)
    const dueAt = known?.subject === checkedSubject(node, full) ? known.dueAt : 0
    return dueAt > clock.monotonic() ? [] : [{ node, full, dueAt }]
  }

  /** A fault must show in two probes in a row: a daemon that stalls or restarts can spoil one. */
  async #check(nodes: readonly NodeRecord[], full: number): Promise<void> {
    const { prober } = this.#o
    const suspects: { node: NodeRecord; first: ProbeFault[] }[] = []
    for (const [at, view] of (await prober.probe(nodes, { full })).entries()) {
      const first = this.#faultsOf(view)
      if (first.length > 0) suspects.push({ node: nodes[at]!, first })
      else this.#record(nodes[at]!, full, view, [])
    }
    if (suspects.length === 0) return
    const views = await prober.probe(
      suspects.map(({ node }) => node),
      { full, largest: true },
    )
    for (const [at, view] of views.entries()) {
      const { node, first } = suspects[at]!
      const confirmed = this.#faultsOf(view).filter(({ code }) => first.some((fault) => fault.code === code))
      this.#record(node, full, view, confirmed)
    }
  }

  /** A node that does not answer at all is not a path fault; `status` reports the node itself. */
  #faultsOf(view: ProbeView): ProbeFault[] {
    const { catalog, nodeId } = this.#o
    return probeFaults(catalog.nameOf("nodes", nodeId), view).filter(({ code }) => code !== "probe_unanswered")
  }

  #record(node: NodeRecord, full: number, { there, back }: ProbeView, found: ProbeFault[]): void {
    if (this.#timer.isClosed) return
    const before = this.#paths.get(node.id)?.faults ?? []
    const isOpen = there.full === true && back.full === true
    // Silence does not prove a repair: a known fault stays until full-size frames have passed.
    const faults = found.length === 0 && !isOpen ? before : found
    const dueAt = this.#o.clock.monotonic() + (isOpen ? PATH_CHECK_INTERVAL_MS : PATH_TURN_MS)
    this.#paths.set(node.id, { subject: checkedSubject(node, full), dueAt: dueAt - TIMER_SLACK_MS, faults })
    this.#emitEvents(node, before, faults)
  }

  #emitEvents(node: NodeRecord, before: readonly ProbeFault[], faults: readonly ProbeFault[]): void {
    const fields = { node: node.name, address: node.address }
    for (const { code, message } of faults)
      if (!before.some((old) => old.message === message)) this.#o.events.emit(code, message, fields)
    if (before.length > 0 && faults.length === 0)
      this.#o.events.emit("path_open", `the path to node ${node.name} carries full-size frames again`, fields)
  }

  /** Cached until the catalog changes. */
  #findPeers(): void {
    const { catalog, nodeId } = this.#o
    if (this.#peersAt === catalog.revision) return
    this.#peersAt = catalog.revision
    const peers = new Map<string, number>()
    const isBehindNat = (id: string) => catalog.nodes.get(id)?.nat
    for (const networkId of catalog.indexOfNode(nodeId).byNetwork.keys()) {
      const network = catalog.networks.get(networkId)
      if (!network || network.secure) continue
      const mtu = networkMtu(catalog, network, nodeId)
      for (const id of catalog.nodesOf(networkId))
        if (id !== nodeId && !isBehindNat(id) && !isBehindNat(nodeId)) peers.set(id, Math.max(mtu, peers.get(id) ?? 0))
    }
    this.#peers = peers
  }
}

function checkedSubject(node: NodeRecord, full: number): string {
  return `${node.address} ${full}`
}
