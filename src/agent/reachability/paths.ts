/** The paths to the nodes of shared networks: checks plain VXLAN, lists what fails in the node's record, and shows the result. */
import { sleep } from "../../base/clock.ts"
import type { ChangeBatch } from "../../model/catalog.ts"
import type { PathView, Problem } from "../../model/node.ts"
import { findsPaths, isForwardedTo } from "../../model/paths.ts"
import type { TunnelManager } from "../tunnel/tunnel-manager.ts"
import { PathList, type PathListOptions } from "./path-list.ts"
import { PathMonitor, type PathMonitorOptions } from "./path-monitor.ts"
import { usesTunnel, type PairFacts, pathProblems, pathView } from "./path-status.ts"
import type { Prober } from "./prober.ts"
import { TunnelledVxlan } from "./tunnelled-vxlan.ts"

/** An attach waits this long for a verdict on plain VXLAN, and for the tunnel of both ends. */
const SETTLE_WAIT_MS = 6_000
const WAIT_STEP_MS = 20

export interface PathsOptions
  extends Omit<PathMonitorOptions, "onTurn" | "prober">,
    Omit<PathListOptions, "monitor" | "prober" | "tunnel"> {
  prober: Pick<Prober, "probe" | "largestInTunnel" | "passesInTunnel">
  tunnel: Pick<TunnelManager, "hasWireguard" | "fullSize" | "pairs"> | undefined
}

export class Paths {
  readonly #o: PathsOptions
  readonly #monitor: PathMonitor
  readonly #list: PathList
  readonly #tunnelled: TunnelledVxlan
  #presenceVersion = 0

  constructor(options: PathsOptions) {
    this.#o = options
    this.#monitor = new PathMonitor({ ...options, onTurn: () => this.#afterTurn() })
    this.#list = new PathList({ ...options, monitor: this.#monitor })
    this.#tunnelled = new TunnelledVxlan(options.prober, options.clock)
  }

  #afterTurn(): void {
    void this.#list.update()
    // Nodes that find no paths do not answer probes in the tunnel.
    const pairs = findsPaths(this.#o.catalog) ? this.pairs() : []
    void this.#tunnelled.check(pairs.filter((pair) => pair.shared.hasPlain && usesTunnel(pair)).map(({ peer }) => peer))
  }

  catalogSynced(): void {
    this.#monitor.start()
  }

  close(): void {
    this.#monitor.close()
  }

  applyBatch({ changes }: ChangeBatch): void {
    const { presenceVersion } = this.#o.catalog
    if (presenceVersion === this.#presenceVersion) return
    this.#presenceVersion = presenceVersion
    const nodeIds = changes.flatMap(({ type, value }) => (type === "endpoint" && value ? value.nodeId : []))
    const isPublishing = this.#o.catalog.publishedServices.size > 0
    const mayBeNew = isPublishing || nodeIds.includes(this.#o.nodeId) || nodeIds.some((id) => this.#isDoubtful(id))
    if (mayBeNew) this.#monitor.checkAtOnce((id) => this.#isDoubtful(id))
  }

  /** Whether plain VXLAN to the node probably fails. */
  #isDoubtful(id: string): boolean {
    const { catalog, nodeId, fallback } = this.#o
    const ends = [id, nodeId].flatMap((each) => catalog.nodes.get(each) ?? [])
    return fallback && ends.some(isForwardedTo) && findsPaths(catalog)
  }

  /** Waits a limited time until the doubtful paths of these networks are checked and replaced. Never rejects. */
  async settle(networkIds: readonly string[]): Promise<void> {
    const { catalog, nodeId, clock, tunnel } = this.#o
    const others = new Set(networkIds.flatMap((id) => [...catalog.nodesOf(id)]).filter((id) => id !== nodeId))
    const doubtful = [...others].filter((id) => catalog.alive.has(id) && this.#isDoubtful(id))
    if (doubtful.length === 0 || !tunnel?.hasWireguard()) return
    const isOpen = (id: string) => {
      const [self, peer] = [catalog.nodes.get(nodeId), catalog.nodes.get(id)]
      if (!this.#monitor.shared().get(id)?.plain) return false
      if (self?.paths?.[id]?.tunnel === "used") return !(self.tunnel?.probeKey && peer?.tunnel?.probeKey)
      return this.#monitor.finding(id)?.isBlocked ?? true
    }
    const end = clock.monotonic() + SETTLE_WAIT_MS
    while (doubtful.some(isOpen) && clock.monotonic() < end) await sleep(clock, WAIT_STEP_MS)
  }

  /** By name, for the nodes that are alive. */
  views(): PathView[] {
    return this.pairs()
      .map(pathView)
      .sort((a, b) => (a.node < b.node ? -1 : 1))
  }

  problems(): Problem[] {
    return this.pairs().flatMap((pair) => pathProblems(pair).map((problem) => ({ ...problem, peer: pair.peer.name })))
  }

  /** The nodes of shared networks that are alive. */
  pairs(): PairFacts[] {
    return this.pairsWith([...this.#monitor.shared().keys()].filter((id) => this.#o.catalog.alive.has(id)))
  }

  /** Leaves out unknown nodes. */
  pairsWith(nodeIds: readonly string[]): PairFacts[] {
    const { catalog, nodeId } = this.#o
    const self = catalog.nodes.get(nodeId)
    const tunnels = this.#o.tunnel?.pairs()
    return nodeIds.flatMap((id) => {
      const peer = catalog.nodes.get(id)
      if (!self || !peer) return []
      const shared = this.#monitor.shared().get(id) ?? { hasSecure: false, hasPlain: false }
      const [faults, isBlockedInTunnel] = [this.#monitor.faults(id), this.#tunnelled.isBlocked(id)]
      return { catalog, self, peer, shared, faults, tunnel: tunnels?.get(id) ?? null, isBlockedInTunnel }
    })
  }
}
