/** Compares this host's clock with the leader's, by which tokens expire, and the leader's with other nodes'. */
import { CHECK_CLOCKS, CLOCK_SKEW_MAX_MS } from "../../model/nodes/wall-clock.ts"
import type { ClusterState } from "../../model/cluster-state.ts"
import type { NodeRequests } from "../requests/node-requests.ts"
import { newProblem, type Problem } from "../../model/problem.ts"

/** The leader compares its clock with this many nodes, and `status` waits this long for them. */
const COMPARED_NODES_MAX = 3
const COMPARISON_TIMEOUT_MS = 300

const UNITS_MS = [
  ["days", 86_400_000],
  ["hours", 3_600_000],
  ["minutes", 60_000],
] as const

/** The leader's time, and this host's before and after the call that read it; in milliseconds since the epoch. */
export interface ClockReading {
  leader: number
  sent: number
  received: number
}

/** Warns if this host's clock differs from the leader's. */
export function skewProblems({ leader, sent, received }: ClockReading, leaderName: string): Problem[] {
  const difference = differenceTo(leader, sent, received)
  if (difference === null) return []
  const leaderTime = new Date(leader).toISOString()
  return [
    newProblem("clock_skew", {
      message: `this host's clock is ${difference} that of the leader ${leaderName}, which shows ${leaderTime}; tokens expire and backups are dated by the servers' clocks`,
      hint: `${CHECK_CLOCKS}; tokens that a wrong clock shows as expired then work again`,
    }),
  ]
}

/** Warns on the leader if its clock differs from those of most nodes that it asks. Never rejects. */
export async function leaderSkewProblems(
  leaderId: string,
  clusterState: ClusterState,
  requests: Pick<NodeRequests, "call">,
): Promise<Problem[]> {
  const others = clusterState.nodes.keys().filter((id) => id !== leaderId && clusterState.alive.has(id))
  const asked = [...others.take(COMPARED_NODES_MAX)]
  const sent = Date.now()
  const results = await requests.call(asked, "time", null, { timeoutMs: COMPARISON_TIMEOUT_MS })
  const differing = [...results].flatMap(([id, result]) => {
    const difference = "answer" in result && differenceTo(result.answer, sent, Date.now())
    return difference ? `${difference} that of ${clusterState.nameOf("nodes", id)}` : []
  })
  if (2 * differing.length <= asked.length) return []
  const message = `this host is the leader, by whose clock tokens expire, and its clock is ${differing.join(", and ")}`
  return [newProblem("clock_skew", { message, hint: CHECK_CLOCKS })]
}

/** Describes how this host's clock differs from another, or returns null. The duration of the call never counts. */
function differenceTo(other: number, sent: number, received: number): string | null {
  const behindMs = other - received
  const aheadMs = sent - other
  const skewMs = Math.max(behindMs, aheadMs)
  return skewMs < CLOCK_SKEW_MAX_MS ? null : `${spanText(skewMs)} ${aheadMs > 0 ? "ahead of" : "behind"}`
}

function spanText(ms: number): string {
  const [unit, unitMs] = UNITS_MS.find(([, each]) => ms >= 2 * each) ?? ["seconds", 1_000]
  return `${Math.round(ms / unitMs)} ${unit}`
}
