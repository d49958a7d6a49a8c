/** Makes a client a server, for `POST /api/v1/nodes/:ref/update` with a role. */
import { OvlError } from "../../base/errors.ts"
import { notMember } from "../../cluster/nodes/errors.ts"
import type { NodeRecord } from "../../model/nodes/node.ts"
import { checkNotLimited, promotionUnfinished } from "../../model/nodes/promotion.ts"
import type { RouteCall } from "../route.ts"
import type { Problem } from "../../model/problem.ts"

type Call = Pick<RouteCall, "node" | "requests">

/** The time for the node's checks and the leader's commit, which may have to wait for an election. */
const ANSWER_WAIT_MS = 15_000
/** How long the request then waits for the vote. With three voters, a learner must first keep up for ten seconds. */
const VOTE_WAIT_MS = 20_000
const POLL_MS = 100

/** Refuses a client that the cluster state shows to be unfit. Errors: those of `checkNotLimited`, node_down. */
export function checkPromotion({ node: { clusterState } }: Call, target: NodeRecord): void {
  const { id, name, state, voter } = target
  if (state !== "member") throw notMember(name)
  if (voter) return
  checkNotLimited(target)
  if (clusterState.alive.has(id)) return
  throw new OvlError("node_down", `cannot make ${name} a server: it is down`, {
    hint: `start its daemon, then repeat the command; \`ovl status\` on ${name} shows what it lacks`,
  })
}

/**
 * Asks the node to become a server, and waits until it votes and serves. Returns a warning if it does not yet. Errors:
 * node_down, and the refusal of the node or of the leader.
 */
export async function promote(call: Call, target: NodeRecord, allowUnreachable?: boolean): Promise<Problem[]> {
  const { id, name, role, voter } = target
  if (voter) return []
  const { node, requests } = call
  const ask = async (timeoutMs?: number) =>
    (await requests.call([id], "becomeServer", { allowUnreachable }, { timeoutMs })).get(id)!
  const result = await ask(ANSWER_WAIT_MS)
  const refusal = "answer" in result && result.answer.refusal
  await node.catchUp()
  const isRecorded = node.clusterState.nodes.get(id)?.role === "server"
  // A node whose call was committed without an answer repeats the call by itself.
  if (refusal && !(isRecorded && role === "client")) throw OvlError.fromHttp(refusal.status, refusal)
  if ("failure" in result && !isRecorded)
    throw new OvlError("node_down", `node ${name} has not answered: ${result.failure}`, {
      hint: "`ovl node ls` shows whether it has become a server; if not, repeat the command",
    })
  // This daemon is about to start again, so its caller has to do the waiting.
  if (id === node.id && node.role === "client") return [promotionUnfinished(name)]
  for (const end = performance.now() + VOTE_WAIT_MS; performance.now() < end; await Bun.sleep(POLL_MS)) {
    if (!node.clusterState.nodes.get(id)?.voter) continue
    const result = await ask()
    if ("answer" in result && result.answer.isServing) return []
  }
  return [promotionUnfinished(name)]
}
