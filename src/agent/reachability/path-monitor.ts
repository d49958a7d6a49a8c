/**
 * Checks in the background that the paths to nodes of shared networks carry full-size frames in both directions. A path
 * that drops them lets a connection start and then hang, so `status` reports it, and events mark when it begins and
 * ends.
 */
import type { Clock } from "../../base/clock.ts"
import type { Catalog } from "../../model/catalog.ts"
import type { NodeRecord, Problem } from "../../model/node.ts"
import { type ProbeFault, probeFaults } from "../../model/diagnostics/probe.ts"
import { networkMtu } from "../../model/views.ts"
import type { EventBus } from "../events/event-bus.ts"
import type { Prober } from "./prober.ts"

/** Time between two turns, and paths checked in one. */
export const PATH_TURN_MS = 5_000
const PATHS_PER_TURN_MAX = 8
/** Time between two checks of a path, and of one that had a fault. */
export const PATH_CHECK_INTERVAL_MS = 180_000
export const PATH_RECHECK_MS = 15_000

export interface PathMonitorOptions {
  catalog: Catalog
  nodeId: string
  prober: Pick<Prober, "probe">
  events: EventBus
  clock: Clock
}

/** Result of the last check. */
interface PathState {
  /** Address and frame size of the check; when they change, it is due again. */
  subject: string
  /** On the monotonic clock. */
  dueAt: number
  faults: ProbeFault[]
}

export class PathMonitor {
  readonly #o: PathMonitorOptions
  readonly #paths = new Map<string, PathState>()
  /** Largest frame to each node that shares a network with this one. */
  #peers = new Map<string, number>()
  #peersAt = -1
  #cancelTimer: () => void = () => {}
  #closed = false

  constructor(options: PathMonitorOptions) {
    this.#o = options
  }

  start(): void {
    this.#cancelTimer = this.#o.clock.after(PATH_TURN_MS, () => void this.#turn())
  }

  close(): void {
    this.#closed = true
    this.#cancelTimer()
  }

  problems(): Problem[] {
    return [...this.#paths.values()].flatMap(({ faults }) =>
      faults.map((fault): Problem => ({ ...fault, level: "warning" })),
    )
  }

  async #turn(): Promise<void> {
    if (this.#closed) return
    this.#findPeers()
    const { alive } = this.#o.catalog
    // Forget failed nodes: they are checked again when they are back.
    for (const id of this.#paths.keys()) if (!this.#peers.has(id) || !alive.has(id)) this.#paths.delete(id)
    const due = [...this.#peers].flatMap(([id, full]) => this.#dueNow(id, full)).slice(0, PATHS_PER_TURN_MAX)
    await Promise.all(due.map(({ node, full }) => this.#check(node, full)))
    if (!this.#closed) this.start()
  }

  #dueNow(id: string, full: number): { node: NodeRecord; full: number }[] {
    const { catalog, clock } = this.#o
    const node = catalog.nodes.get(id)
    if (node?.state !== "member" || node.nat || !catalog.alive.has(id)) return []
    const known = this.#paths.get(id)
    if (known?.subject === checkedSubject(node, full) && known.dueAt > clock.monotonic()) return []
    return [{ node, full }]
  }

  async #check(node: NodeRecord, full: number): Promise<void> {
    const { prober, catalog, nodeId, clock } = this.#o
    const before = this.#paths.get(node.id)?.faults ?? []
    const [view] = await prober.probe([node], { full, largest: true })
    if (!view || this.#closed) return
    const self = catalog.nodes.get(nodeId)?.name ?? nodeId
    // A node that does not answer at all is not a path fault; `status` reports the node itself.
    const found = probeFaults(self, view).filter(({ code }) => code !== "probe_unanswered")
    // Silence does not prove a repair either: a known fault stays until full-size frames have passed.
    const faults = found.length === 0 && !(view.there.full && view.back.full) ? before : found
    const dueAt = clock.monotonic() + (faults.length > 0 ? PATH_RECHECK_MS : PATH_CHECK_INTERVAL_MS)
    this.#paths.set(node.id, { subject: checkedSubject(node, full), dueAt, faults })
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
    for (const networkId of catalog.indexOfNode(nodeId).byNetwork.keys()) {
      const network = catalog.networks.get(networkId)
      if (!network || network.secure) continue
      const mtu = networkMtu(catalog, network, nodeId)
      for (const id of catalog.nodesOf(networkId)) if (id !== nodeId) peers.set(id, Math.max(mtu, peers.get(id) ?? 0))
    }
    this.#peers = peers
  }
}

function checkedSubject(node: NodeRecord, full: number): string {
  return `${node.address} ${full}`
}
