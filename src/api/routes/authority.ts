/** `/api/v1/authority/rotate`: replaces the cluster's certificate authority. */
import type { LocalNode } from "../../agent/node-api.ts"
import { asOvlError, OvlError } from "../../base/errors.ts"
import { nodeIsSelf } from "../../cluster/nodes/errors.ts"
import { rotationRequestSchema, rotationViewSchema } from "../../model/nodes/authority.ts"
import { type ApiRoute, route } from "../route.ts"

const POLL_MS = 100
/**
 * A request to rotate the authority fails when no node has made progress for this long. The time outlasts an election
 * and a daemon's restart.
 */
const STALL_MS = 20_000

export const authorityRoutes: ApiRoute[] = [
  route({
    method: "POST",
    path: "/api/v1/authority/rotate",
    operationId: "rotateAuthority",
    summary: "Replace the certificate authority and revoke all tokens; answers when every node has its new certificate",
    // The route needs the socket, because the rotation would revoke the caller's token.
    requirement: "socket",
    body: rotationRequestSchema,
    answer: { status: 200, schema: rotationViewSchema },
    change: "authority rotate",
    object: ({ body }) => (body.dryRun ? null : (body.without ?? []).map((name) => `--without ${name}`).join(" ")),
    async handle({ node, body: { dryRun = false, ...body } }) {
      const leftOut = [...new Set(body.without?.map((reference) => node.clusterState.get("nodes", reference)))]
      if (leftOut.some(({ id }) => id === node.id)) throw nodeIsSelf(node.name, "leave out")
      const { tokens, from } = await node.cluster.rotateAuthority({ without: leftOut.map(({ id }) => id), dryRun })
      const { waiting: _, ...state } = await (dryRun ? node.cluster.rotationProgress() : awaitEnd(node, from))
      const without = [...new Set([...state.without, ...leftOut.map(({ name }) => name)])].sort()
      const nodes = state.nodes.filter((name) => !without.includes(name))
      return { ...state, rotated: !dryRun, nodes, without, tokens }
    },
  }),
]

/**
 * Waits until the authority is replaced. `from` is the fingerprint of the old authority. Errors: rotation_unfinished
 * (unavailable).
 */
async function awaitEnd({ cluster, clusterState }: LocalNode, from: string) {
  let waiting: string[] = []
  let failure: OvlError | null = null
  for (let end = performance.now() + STALL_MS; performance.now() < end; await Bun.sleep(POLL_MS)) {
    const progress = await cluster.rotationProgress().catch(asOvlError)
    failure = progress instanceof OvlError ? progress : null
    if (progress instanceof OvlError) continue
    if (progress.authority !== from) return progress
    if (progress.waiting === null) throw rotationLost()
    if (!Bun.deepEquals(progress.waiting, waiting)) end = performance.now() + STALL_MS
    waiting = progress.waiting
  }
  const names = waiting.map((id) => clusterState.nameOf("nodes", id)).sort()
  const why = failure?.message ?? `it waits for ${names.join(", ")}`
  const options = failure ? "" : names.map((name) => ` --without ${name}`).join("")
  const state = failure ? "may not be replaced yet" : "is not replaced yet"
  throw new OvlError("rotation_unfinished", `the authority ${state}, and all tokens are revoked: ${why}`, {
    hint: failure
      ? "it continues by itself when the cluster has a leader; `ovl status` warns until it has ended"
      : `it continues by itself when their daemons run; or leave them out: ovl authority rotate${options}`,
  })
}

function rotationLost(): OvlError {
  const why = "the store has gone back to a state before the rotation, with the tokens of that time"
  return new OvlError("rotation_unfinished", `the authority is not replaced: ${why}`, { hint: "repeat the command" })
}
