/**
 * Delays the response to a change of a network, rule or service until the nodes have the change in their kernels. The
 * response names the nodes that do not have it in time.
 */
import { OvlError, messageOf } from "../../base/errors.ts"
import { NODE_LEASE_TTL_MS } from "../../cluster/limits.ts"
import { AWAITED_NODES_MAX } from "../../cluster/nodes/convergence-methods.ts"
import { memberNodes } from "../../model/nodes/members.ts"
import { hasLimitedNodes } from "../../model/tunnel/paths.ts"
import type { RouteCall } from "../route.ts"
import { newProblem, type Problem, type WarningCode } from "../../model/problem.ts"

const CHANGE_WAIT_MS = 5_000
/**
 * How long a change that stops traffic waits for the nodes. The time suffices for a node whose daemon has just ended to
 * count as failed.
 */
const STOP_WAIT_MS = NODE_LEASE_TTL_MS + 2_000

export interface StoredChange {
  /** The changed object as messages name it: `service web`. */
  what: string
  revision: number
  /** The networks whose nodes must confirm the change, or null for all nodes. */
  networkIds: string[] | null
  /** If `networkIds` is null, only the nodes that may serve this tenant must confirm the change. */
  tenant?: string | undefined
  /** If set, only these nodes must confirm the change. With a very long list, the wait covers all. */
  nodeIds?: string[]
  /** The wait for the nodes also covers the first health checks of the members of these services. */
  serviceIds?: string[]
  /**
   * The hint of the error that is thrown unless all live nodes confirm the change. Set it for a change that stops
   * traffic; without it, lagging nodes cause only a warning.
   */
  ifUnconfirmed?: string | undefined
}

/**
 * Waits until the nodes have the change in their kernels. Returns warnings that name the nodes that lack it. Errors:
 * nodes_lagging (unavailable).
 */
export async function settle(
  { node, waitFor }: Pick<RouteCall, "node" | "waitFor">,
  { what, revision, networkIds, tenant, nodeIds, serviceIds = [], ifUnconfirmed }: StoredChange,
): Promise<Problem[]> {
  await waitFor(revision)
  const timeoutMs = ifUnconfirmed ? STOP_WAIT_MS : CHANGE_WAIT_MS
  const { clusterState } = node
  const isListed = nodeIds && nodeIds.length <= AWAITED_NODES_MAX
  const nodes = { networkIds, ...(hasLimitedNodes(clusterState) && { tenant }), ...(isListed && { nodeIds }) }
  const seen = await node.cluster.awaitChange({ ...nodes, serviceIds, revision, timeoutMs })
  await node.waitForRevision(seen.revision)
  const listedNames = nodeIds && new Set(nodeIds.map((id) => clusterState.nameOf("nodes", id)))
  const isConcerned = (name: string) => listedNames?.has(name) ?? true
  const lagging = seen.lagging.filter(isConcerned)
  const failed = seen.failed.filter(isConcerned)
  const warning = (code: WarningCode, nodes: string[], why: string, hint: string): Problem[] =>
    nodes.length === 0 ? [] : [newProblem(code, { message: `${what}: ${why}: ${nodes.join(", ")}`, hint })]
  const problems = [
    ...warning("nodes_lagging", lagging, "nodes have not confirmed the change", "see `ovl status` there"),
    ...warning("nodes_failed", failed, "failed nodes lack the change", "they follow when their daemons return"),
  ]
  if (!ifUnconfirmed || lagging.length === 0) return problems
  const message = problems.map((each) => each.message).join("; ")
  throw new OvlError("nodes_lagging", message, { hint: ifUnconfirmed })
}

/**
 * Calls `settle` after the removal of a node, a token or a network. Never rejects: the removal is
 * stored, and a repeated request would not find its object. `risk` describes the danger on a node that lacks the change.
 */
export async function settleRemoval(
  call: Pick<RouteCall, "node" | "waitFor">,
  { risk, ...change }: Pick<StoredChange, "what" | "revision" | "tenant" | "nodeIds"> & { risk: string },
): Promise<Problem[]> {
  const problems = await settle(call, { ...change, networkIds: null }).catch((error): Problem[] => {
    const { nodes, alive } = call.node.clusterState
    const failed = memberNodes(nodes).filter(({ id }) => !alive.has(id))
    const named = failed.length > 0 ? `; failed nodes: ${failed.map(({ name }) => name).join(", ")}` : ""
    const text = `${change.what}: removed, but no node has confirmed the change: ${messageOf(error)}${named}`
    return [newProblem("nodes_lagging", { message: text, hint: "see `ovl status` on each" })]
  })
  return problems.map((problem) => ({ ...problem, hint: `${risk}; ${problem.hint}` }))
}

/** Adds the field `problems` to a view, unless the list is empty. */
export function withProblems<View extends object>(view: View, problems: Problem[]): View & { problems?: Problem[] } {
  return problems.length > 0 ? { ...view, problems } : view
}
