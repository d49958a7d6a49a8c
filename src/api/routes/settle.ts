/** A change of a network, rule or service is answered when the nodes have it in their kernels, or names those that do not. */
import { asOvlError, OvlError } from "../../base/errors.ts"
import { NODE_LEASE_TTL_MS } from "../../cluster/limits.ts"
import type { Problem } from "../../model/node.ts"
import { hasLimitedNodes } from "../../model/paths.ts"
import type { RouteCall } from "../route.ts"

const CHANGE_WAIT_MS = 5_000
/** Long enough for a node whose daemon has just ended to count as failed. */
const STOP_WAIT_MS = NODE_LEASE_TTL_MS + 2_000

export interface StoredChange {
  /** For messages: `service web`. */
  what: string
  revision: number
  /** The networks whose nodes are concerned. Null: all nodes. */
  networkIds: string[] | null
  /** With all nodes: only those that may serve this tenant. */
  tenant?: string | undefined
  /** Services whose members' first checks are waited for. */
  serviceIds?: string[]
  /** Set for a change that stops traffic, which fails unless all live nodes confirm it: the hint of that error. */
  ifUnconfirmed?: string | undefined
}

/** Returns warnings that name the nodes without the change. Errors: nodes_lagging (unavailable). */
export async function settle(
  { node, waitFor }: Pick<RouteCall<unknown, unknown>, "node" | "waitFor">,
  { what, revision, networkIds, tenant, serviceIds = [], ifUnconfirmed }: StoredChange,
): Promise<Problem[]> {
  await waitFor(revision)
  const timeoutMs = ifUnconfirmed ? STOP_WAIT_MS : CHANGE_WAIT_MS
  const nodes = { networkIds, ...(hasLimitedNodes(node.catalog) && { tenant }) }
  const { lagging, failed, ...seen } = await node.cluster.awaitChange({ ...nodes, serviceIds, revision, timeoutMs })
  await node.waitForRevision(seen.revision)
  const warning = (code: Problem["code"], nodes: string[], why: string, hint: string): Problem[] =>
    nodes.length === 0 ? [] : [{ code, message: `${what}: ${why}: ${nodes.join(", ")}`, hint, level: "warning" }]
  const problems = [
    ...warning("nodes_lagging", lagging, "nodes have not confirmed the change", "see `ovl status` there"),
    ...warning("nodes_failed", failed, "failed nodes lack the change", "they follow when their daemons return"),
  ]
  if (!ifUnconfirmed || lagging.length === 0) return problems
  const message = problems.map((each) => each.message).join("; ")
  throw new OvlError("nodes_lagging", message, { hint: ifUnconfirmed })
}

/**
 * As `settle` for all nodes, after the removal of a node or a token. Never rejects: the removal is stored, and a repetition
 * would not find its object. `risk` says what holds on a node that lacks the change.
 */
export async function settleRemoval(
  call: Pick<RouteCall<unknown, unknown>, "node" | "waitFor">,
  { what, revision, risk }: Pick<StoredChange, "what" | "revision"> & { risk: string },
): Promise<Problem[]> {
  const problems = await settle(call, { what, revision, networkIds: null }).catch((error): Problem[] => {
    const { nodes, alive } = call.node.catalog
    const failed = [...nodes.values()].filter(({ id, state }) => state === "member" && !alive.has(id))
    const named = failed.length > 0 ? `; failed nodes: ${failed.map(({ name }) => name).join(", ")}` : ""
    const { code, message } = asOvlError(error)
    const why = code === "method_unknown" ? "a server is older than 0.3.0" : message
    const text = `${what}: removed, but no node has confirmed the change: ${why}${named}`
    return [{ code: "nodes_lagging", message: text, hint: "see `ovl status` on each", level: "warning" }]
  })
  return problems.map((problem) => ({ ...problem, hint: `${risk}; ${problem.hint}` }))
}

/** The field is left out without any. */
export function withProblems<View extends object>(view: View, problems: Problem[]): View & { problems?: Problem[] } {
  return problems.length > 0 ? { ...view, problems } : view
}
