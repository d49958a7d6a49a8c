/** Turns what the probes of the paths have shown into the observations of the function `traffic`. Pure. */
import type { Observation } from "../../model/nodes/observation.ts"
import { hasLoweredMtu } from "./path-reports.ts"
import { type PairFacts, pathProblems, pathView } from "./path-status.ts"

/** The most peers that get an observation of their own. Further peers are counted in one observation for each state. */
export const OBSERVED_PEERS_MAX = 16
const STATE_ORDER = ["failing", "not_observed", "working"] as const

export interface PeerTraffic {
  facts: PairFacts
  /** The time at which all ways to the peer had last answered their probes; null if one has not answered. */
  answeredAt: string | null
  /** Whether the peer's daemon answers through the leader although the tunnel to it is down. */
  isCutOff: boolean
  /** Whether frames of workloads arrive by plain VXLAN while its probes are lost. */
  isOverruled: boolean
  /** Whether frames take a way on which the peer answers no probes. */
  hasUnprobedWay: boolean
}

export function trafficObservations(peers: readonly PeerTraffic[], now: string): Observation[] {
  const rank = ({ state }: Observation) => STATE_ORDER.indexOf(state)
  const all = peers.map((peer) => observationOf(peer, now)).sort((a, b) => rank(a) - rank(b))
  const further = Map.groupBy(all.slice(OBSERVED_PEERS_MAX), ({ state }) => state)
  const counted = Array.from(further, ([state, some]): Observation => {
    const [oldest = null] = some.map(({ observedAt }) => observedAt).sort()
    const subject = `other nodes, ${state.replace("_", " ")}`
    return {
      function: "traffic",
      subject,
      state,
      observedAt: oldest,
      detail: `nodes: ${some.length}; see \`ovl node ls\``,
    }
  })
  return [...all.slice(0, OBSERVED_PEERS_MAX), ...counted]
}

function observationOf(
  { facts, answeredAt, isCutOff, isOverruled, hasUnprobedWay }: PeerTraffic,
  now: string,
): Observation {
  const { clusterState, peer, loss } = facts
  const subject = { function: "traffic", subject: peer.name } as const
  const unknown = (detail: string): Observation => ({ ...subject, state: "not_observed", observedAt: null, detail })
  const failing = (detail: string): Observation => ({ ...subject, state: "failing", observedAt: now, detail })
  if (!clusterState.alive.has(peer.id)) return unknown("its daemon does not respond; its kernel may still forward")
  const fault = pathProblems(facts).find(({ level, code }) => level === "error" || (loss && code === "path_lossy"))
  if (fault) return failing(fault.message)
  const { kind, why } = pathView(facts)
  if (kind === "none" && isCutOff) return failing(why ?? "the tunnel is down")
  if (kind === "none" || kind === "connecting") return unknown(why ?? "the path is being set up")
  if (answeredAt === null) return unknown("its daemon has not answered the last probe, or was not probed yet")
  const narrow = kind === "vxlan" ? facts.faults?.find(({ code }) => code === "path_mtu") : undefined
  if (narrow && !hasLoweredMtu(facts)) return failing(narrow.message)
  if (hasUnprobedWay) return unknown("the tunnel answers, but VXLAN in it is not probed with a limited node")
  const detail =
    isOverruled && kind === "vxlan"
      ? "frames of workloads pass by vxlan, though probes are lost"
      : `probes pass by ${kind}`
  return { ...subject, state: "working", observedAt: answeredAt, detail }
}
