/** Makes a server a client, for `POST /api/v1/nodes/:ref/update` with a role. */
import { OvlError } from "../../base/errors.ts"
import { notMember } from "../../cluster/nodes/errors.ts"
import { checkQuorumWithout } from "../../cluster/servers/servers.ts"
import type { NodeRecord } from "../../model/nodes/node.ts"
import { authorityWasKnown, checkDemotion, demotionUnfinished } from "../../model/nodes/promotion.ts"
import { type Problem, problemFromError } from "../../model/problem.ts"
import type { RouteCall } from "../route.ts"

type Call = Pick<RouteCall, "node" | "requests">

/** At most this many nodes try the remaining servers, which accept only a few handshakes at a time. */
const DIALLING_NODES_MAX = 32
/** The time for a node's attempts to connect, which end earlier. */
const DIAL_WAIT_MS = 8_000
/** How long the request waits for the demoted node's daemon to start again. */
const RESTART_WAIT_MS = 30_000
const POLL_MS = 100

/**
 * Records the server as a client, and waits until its daemon runs as one. Returns a warning if it does not yet. Errors:
 * not_member, server_unreachable, and those of `Cluster.demoteNode`.
 */
export async function demote(call: Call, target: NodeRecord, allowUnreachable?: boolean): Promise<Problem[]> {
  const { node } = call
  const { id, name, role, state, demotions } = target
  if (state !== "member") throw notMember(name)
  if (role === "server") {
    checkDemotion(target, [...node.clusterState.nodes.values()])
    if (!allowUnreachable) await checkOtherServersAreReached(call, target)
  }
  const wasAlive = node.clusterState.alive.has(id)
  // A client is sent to the leader too, because this node's copy of its record may be outdated.
  await node.cluster.demoteNode({ id })
  if (role === "client" && !demotions) return []
  const warnings = role === "server" ? [authorityWasKnown(name)] : []
  // This daemon may be about to start again, so its caller has to do the waiting.
  const isDone = id === node.id ? node.server === null : wasAlive && (await runsAsClient(call, id))
  return isDone ? warnings : [problemFromError(demotionUnfinished(name), "warning"), ...warnings]
}

/** A client has to connect to a server, whereas servers also call each other back. */
async function checkOtherServersAreReached({ node, requests }: Call, target: NodeRecord): Promise<void> {
  const { nodes, alive } = node.clusterState
  const clients = nodes.values().filter(({ id, role }) => role === "client" && alive.has(id))
  const ids = [target, ...clients.take(DIALLING_NODES_MAX - 1)].map(({ id }) => id)
  const results = await requests.call(ids, "dialOtherServer", target.id, { timeoutMs: DIAL_WAIT_MS })
  for (const [id, result] of results) {
    if (!("answer" in result) || result.answer === null) continue
    // A lost quorum is the better explanation, if the other servers are down.
    checkQuorumWithout(await node.cluster.raft(), target.id)
    const name = nodes.get(id)?.name
    const message = `cannot make ${target.name} a client: ${name} reaches no other server: ${result.answer}`
    throw new OvlError("server_unreachable", message, {
      hint: `allow TCP from ${name} to the address of another server in \`ovl raft ls\`, then repeat the command`,
    })
  }
}

async function runsAsClient({ node, requests }: Call, id: string): Promise<boolean> {
  for (const end = performance.now() + RESTART_WAIT_MS; performance.now() < end; await Bun.sleep(POLL_MS)) {
    const result = (await requests.call([id], "runsAsClient", null)).get(id)!
    if ("answer" in result && result.answer) return node.catchUp().then(() => true)
    if (!node.clusterState.alive.has(id)) break
  }
  return false
}
