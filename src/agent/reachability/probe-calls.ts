/** Probes that a user requests, with `ovl doctor` or through the API. */
import { OvlError } from "../../base/errors.ts"
import { SharedTasks } from "../../base/keyed-queue.ts"
import { sortedBy } from "../../base/sort.ts"
import { notFound } from "../../model/lookup.ts"
import type { ProbeView } from "../../model/diagnostics/probe.ts"
import type { NodeRecord } from "../../model/nodes/node.ts"
import type { AgentContext } from "../components.ts"
import type { TunnelManager } from "../tunnel/tunnel-manager.ts"
import { assessProbe } from "./path-reports.ts"
import type { Paths } from "./paths.ts"
import type { Prober } from "./prober.ts"
import { canBePlain, requiresTunnel } from "../../model/tunnel/paths.ts"

/** Maximum number of distinct probe requests that a node serves at the same time. */
const PROBE_CALLS_MAX = 8

export interface ProbeCallsOptions extends Pick<AgentContext, "nodeId" | "clusterState"> {
  prober: Pick<Prober, "probe" | "probeInTunnel">
  paths: Pick<Paths, "pairsWith">
  tunnel: Pick<TunnelManager, "hasWireguard" | "reachesDirectly"> | null
  fallback: boolean
}

export class ProbeCalls {
  /** Probes in progress, by the requested node. */
  readonly #probes = new SharedTasks<ProbeView[]>()

  constructor(private readonly deps: ProbeCallsOptions) {}

  /**
   * Probes the path to another node and back on the overlay's UDP port. If `reference` is null, it probes all other
   * nodes, sorted by name. Errors: node_not_found, node_is_self and probe_busy (conflict).
   */
  async probe(reference: string | null): Promise<ProbeView[]> {
    // Concurrent requests for the same nodes share one probe.
    return this.#probes.run(reference ?? "", () => {
      const peers = this.#peersFor(reference)
      if (this.#probes.size >= PROBE_CALLS_MAX) throw tooManyProbes()
      return this.#probeAndAssess(peers)
    })
  }

  async #probeAndAssess(peers: readonly NodeRecord[]): Promise<ProbeView[]> {
    const { prober, paths, fallback } = this.deps
    const pairs = paths.pairsWith(peers.map(({ id }) => id))
    const tunnelled = pairs.filter(
      ({ clusterState, self, peer }) =>
        canBePlain(clusterState, self, peer) && requiresTunnel(clusterState, self, peer),
    )
    const [plain, ...inTunnel] = await Promise.all([
      prober.probe(peers, { largest: true }),
      ...tunnelled.map(({ peer }) => this.#probeTunnel(peer)),
    ])
    const views = new Map([...plain, ...inTunnel].map((view) => [view.node, view]))
    return paths.pairsWith(peers.map(({ id }) => id)).flatMap((facts) => {
      const view = views.get(facts.peer.name)
      return view ? assessProbe(view, facts, fallback) : []
    })
  }

  /** Probes a peer that may be reached only through the tunnel: first WireGuard's port, and then the path inside. */
  async #probeTunnel(peer: NodeRecord): Promise<ProbeView> {
    const { clusterState, nodeId, prober, tunnel } = this.deps
    const isAlive = clusterState.alive.has(peer.id)
    const isDirect = isAlive && tunnel?.hasWireguard() === true && (await tunnel.reachesDirectly(peer.id))
    // A tunnel may have started during the wait.
    const ends = [nodeId, peer.id].flatMap((id) => clusterState.nodes.get(id) ?? [])
    const view = await prober.probeInTunnel(ends[1] ?? peer)
    const missingOn = ends.find((end) => !end.tunnel)?.name ?? null
    return isAlive ? { ...view, tunnel: { isDirect, missingOn } } : view
  }

  #peersFor(reference: string | null): NodeRecord[] {
    const { nodes } = this.deps.clusterState
    if (reference === null) {
      const others = [...nodes.values()].filter(({ id, state }) => id !== this.deps.nodeId && state === "member")
      return sortedBy(others, ({ name }) => name)
    }
    const node = this.deps.clusterState.find("nodes", reference)
    if (node?.state !== "member") throw notFound("node", reference, this.deps.clusterState.namesOf("nodes"))
    if (node.id !== this.deps.nodeId) return [node]
    throw new OvlError("node_is_self", `cannot probe node ${node.name}: it is this node itself`, {
      hint: "`ovl node ls` lists the other nodes",
    })
  }
}

function tooManyProbes(): OvlError {
  return new OvlError("probe_busy", "cannot probe: too many probes are in progress", {
    hint: "try again in a few seconds",
  })
}
