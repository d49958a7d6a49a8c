/**
 * Gets a reserved address back from the node that holds it. That node must agree, because it may be using the address
 * without a server.
 */
import { OvlError } from "../../base/errors.ts"
import { isExhausted } from "../../base/matched-texts.ts"
import { randomHex } from "../../base/random.ts"
import { canonicalIp } from "../../model/addresses/ip.ts"
import type { EndpointSpec } from "../../cluster/cluster.ts"
import type { ReservationRecord } from "../../model/endpoints/reservation.ts"
import type { AgentContext } from "../components.ts"
import type { NodeRequests } from "../requests/node-requests.ts"

/** No further node is asked after this time, so that the answer comes while the container runtime is still waiting. */
const RECLAIM_TIMEOUT_MS = 4_000
const ANSWER_TIMEOUT_MS = 2_000
const NODES_NAMED_MAX = 3

type ClusterView = Pick<AgentContext, "clusterState" | "cluster">

export interface ReclaimOptions extends ClusterView, Pick<AgentContext, "nodeId" | "clock" | "random"> {
  requests: Pick<NodeRequests, "call">
}

/** Returns the reservations of stopped containers, on one network or on all. Throws the cluster's errors. */
export async function unusedReservations(context: ClusterView, networkId: string | null): Promise<ReservationRecord[]> {
  const found: ReservationRecord[] = []
  let after: string | null = null
  do {
    const page = await context.cluster.listReservations({ networkId, after })
    found.push(...page.reservations)
    after = page.next
  } while (after !== null)
  return found
}

/**
 * Asks nodes to give up the reserved addresses for which the cluster has refused these endpoints. Resolves when one
 * such reservation has ended. Otherwise rejects with `refusal`, which then names the nodes that did not agree.
 */
export async function reclaim(
  options: ReclaimOptions,
  specs: readonly EndpointSpec[],
  refusal: OvlError,
): Promise<void> {
  const { clusterState, requests, clock } = options
  const obstacles = await obstaclesOf(options, specs, refusal)
  const failures = new Map(
    obstacles.flatMap(({ nodeId }) => (clusterState.alive.has(nodeId) ? [] : [[nodeId, "it is down"]])),
  )
  const end = clock.monotonic() + RECLAIM_TIMEOUT_MS
  for (const { id, nodeId, networkId, addresses } of obstacles) {
    if (failures.has(nodeId) || clock.monotonic() > end) continue
    const results = await requests.call(
      [nodeId],
      "release",
      { id, networkId, addresses },
      { timeoutMs: ANSWER_TIMEOUT_MS },
    )
    const result = results.get(nodeId)!
    if ("failure" in result) failures.set(nodeId, result.failure)
    else if (result.answer) return
  }
  if (failures.size === 0) throw refusal
  const nodes = [...failures]
    .slice(0, NODES_NAMED_MAX)
    .map(([id, why]) => `${clusterState.nameOf("nodes", id)}: ${why}`)
  throw new OvlError(refusal.code, `${refusal.message}; no node gives up a reserved address (${nodes.join("; ")})`, {
    kind: refusal.kind,
    hint: "start the daemon there, ask for the container's name as well as its address, or, if that node is lost, remove it and its endpoints with `ovl node rm`; `ovl reservation ls` lists both",
  })
}

/**
 * Returns the reservations that may have caused the refusal. This node's own come first, and addresses that a user has
 * chosen come last. The order is otherwise random, because other nodes may be reclaiming too.
 */
async function obstaclesOf(context: ReclaimOptions, specs: readonly EndpointSpec[], { code, message }: OvlError) {
  const found: ReservationRecord[] = []
  for (const { networkId, nodeId, ip, ip6 } of specs) {
    const requested = [ip, ip6].map((each) => each && canonicalIp(each))
    const isObstacle = (each: ReservationRecord) =>
      code === "address_taken"
        ? each.nodeId !== nodeId && each.addresses.some((address) => requested.includes(address))
        : each.addresses.length > 0 && isExhausted(context.clusterState.nameOf("networks", networkId), message)
    if (code === "addresses_exhausted" || (code === "address_taken" && requested.some(Boolean)))
      found.push(...(await unusedReservations(context, networkId)).filter(isObstacle))
  }
  const start = Number.parseInt(randomHex(context.random, 8), 16) % (found.length || 1)
  const rank = ({ fixed, nodeId }: ReservationRecord) => 2 * Number(fixed) + Number(nodeId !== context.nodeId)
  return [...found.slice(start), ...found.slice(0, start)].sort((a, b) => rank(a) - rank(b))
}
