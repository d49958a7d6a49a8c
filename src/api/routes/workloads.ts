/**
 * `/api/v1/workloads`: the workloads of `ovl run`. A request is about this node, unless its query names another node.
 */
import { warningsField } from "../../model/nodes/node.ts"
import * as z from "zod"
import type { LocalNode } from "../../agent/node-api.ts"
import { waitAtMost } from "../../base/clock.ts"
import { OvlError } from "../../base/errors.ts"
import { STOP_GRACE_MAX_MS, STOP_GRACE_MS } from "../../base/limits.ts"
import { systemClock } from "../../linux/runtime/system-clock.ts"
import { parseSignal } from "../../model/workloads/signals.ts"
import { type WorkloadName, workloadsNamed } from "../../model/workloads/workload-name.ts"
import {
  type StartAnswer,
  startAnswerSchema,
  type WorkloadAction,
  workloadListSchema,
  type WorkloadTask,
} from "../../model/workloads/workload-task.ts"
import {
  enterSpecSchema,
  runSpecSchema,
  type WorkloadView,
  workloadViewSchema,
} from "../../model/workloads/workload.ts"
import { parseToken } from "../../transport/tls/join-token.ts"
import { type ApiRoute, type RouteCall, route, flagSchema } from "../route.ts"
import { performHere } from "../workload-actions.ts"
import type { Problem } from "../../model/problem.ts"

/** How long a request for a missing workload waits for the other nodes to report whether they have the workload. */
const SEARCH_MAX_MS = 1_500

/** The query parameter `node` selects the workload's node by name or id. */
const onNodeSchema = z.strictObject({ node: z.string().optional() })
type OnNode = z.infer<typeof onNodeSchema>

/** The response to `run`: the workload, and what a program needs to enter its namespaces. */
const runAnswerSchema = z.object({
  workload: workloadViewSchema,
  enter: enterSpecSchema,
  ...warningsField,
})

const stopSchema = z.strictObject({ graceMs: z.int().min(0).max(STOP_GRACE_MAX_MS).optional() })
/** `signal` is a name such as `HUP`, or a number as text. */
const killSchema = z.strictObject({ signal: z.string().max(16).default("KILL") })
const startedSchema = z.strictObject({ pid: z.int().positive() })
const endedSchema = z.strictObject({ exitCode: z.int().min(0).max(255) })

/** The query parameter `tail`: the number of lines to show from the end of the log. */
const tailSchema = z
  .string()
  .regex(/^\d{1,9}$/, "not a number of lines")
  .transform(Number)
  .optional()

export const workloadRoutes: ApiRoute[] = [
  route({
    method: "GET",
    path: "/api/v1/workloads",
    operationId: "listWorkloads",
    summary: "List this node's workloads",
    requirement: "read",
    answer: { status: 200, schema: z.array(workloadViewSchema) },
    handle: async ({ workloads, tenant }) => workloads.list(tenant),
  }),
  route({
    method: "GET",
    path: "/api/v1/cluster-workloads",
    operationId: "listClusterWorkloads",
    summary:
      "List the workloads of all nodes, or with node of that one; the problems name nodes that have not answered",
    requirement: "read",
    query: onNodeSchema,
    answer: { status: 200, schema: workloadListSchema },
    async handle({ node, workloads, remoteWorkloads, tenant, query, disableIdleTimeout }) {
      const target = query.node === undefined ? undefined : node.clusterState.get("nodes", query.node)
      if (target?.id === node.id) return { workloads: workloads.list(tenant), problems: [] }
      disableIdleTimeout()
      return remoteWorkloads.list(tenant, target)
    },
  }),
  route({
    method: "POST",
    path: "/api/v1/workloads",
    operationId: "runWorkload",
    summary: "Create a workload on this node; with detach and a command, start the command too",
    requirement: "full",
    body: runSpecSchema,
    answer: { status: 201, schema: runAnswerSchema },
    change: "run",
    tenancy: "scoped",
    object: ({ body, result }) => (result as { workload: WorkloadView } | null)?.workload.name ?? body.name ?? "",
    handle: ({ node, workloads, body, signal }) => workloads.run(body, node.clusterState.tenant, signal),
  }),
  route({
    method: "DELETE",
    path: "/api/v1/workloads/:name",
    operationId: "removeWorkload",
    summary: "Remove a workload of this node or of `node`; with force, even if it is running",
    requirement: "write",
    query: onNodeSchema.extend({ force: flagSchema }),
    answer: { status: 204 },
    change: "rm",
    object: objectOnNode,
    handle: (call) => perform(call, { verb: "rm", force: call.query.force }),
  }),
  route({
    ...actionRoute("stop"),
    summary:
      "Stop a workload of this node or of `node`: its stop signal, and SIGKILL after graceMs milliseconds or its stop timeout",
    requirement: "write",
    body: stopSchema,
    answer: { status: 204, mayWarn: "on request" },
    handle: (call) => performChange(call, stopAction("stop", call.body)),
  }),
  route({
    ...actionRoute("start"),
    summary: "Start the stored command of an exited workload of this node or of `node` again",
    // The route needs an administrator, because the workload's command runs as root on the node.
    requirement: "full",
    body: z.strictObject({}),
    answer: { status: 200, schema: startAnswerSchema },
    tenancy: "scoped",
    handle: (call) => performStart(call, { verb: "start" }),
  }),
  route({
    ...actionRoute("restart"),
    summary:
      "Stop a workload of this node or of `node` within graceMs milliseconds, and start its stored command again",
    requirement: "full",
    body: stopSchema,
    answer: { status: 200, schema: startAnswerSchema },
    tenancy: "scoped",
    handle: (call) => performStart(call, stopAction("restart", call.body)),
  }),
  route({
    ...actionRoute("kill"),
    summary: "Send a signal to the command of a workload of this node or of `node`; with KILL, wait for its end",
    requirement: "write",
    body: killSchema,
    answer: { status: 204 },
    handle: (call) => perform(call, { verb: "kill", signal: parseSignal(call.body.signal) }),
  }),
  route({
    ...actionRoute("pause"),
    summary: "Suspend the processes of a workload of this node or of `node`",
    requirement: "write",
    answer: { status: 204 },
    handle: (call) => perform(call, { verb: "pause" }),
  }),
  route({
    ...actionRoute("unpause"),
    summary: "Continue the processes of a paused workload of this node or of `node`",
    requirement: "write",
    answer: { status: 204 },
    handle: (call) => perform(call, { verb: "unpause" }),
  }),
  route({
    method: "POST",
    path: "/api/v1/workloads/:name/started",
    operationId: "reportWorkloadStarted",
    summary: "Report the process that a foreground `ovl run` has started",
    requirement: "full",
    body: startedSchema,
    answer: { status: 204 },
    change: "workload started",
    tenancy: "scoped",
    handle: async ({ node, workloads, params, body }) => workloads.started(workloadIn(node, params), body.pid),
  }),
  route({
    method: "POST",
    path: "/api/v1/workloads/:name/ended",
    operationId: "reportWorkloadEnded",
    summary: "Report the exit status of a foreground `ovl run`",
    requirement: "full",
    // The process that supervises a workload of `default` names no tenant. Without `spansTenants`, a limited node would
    // apply its request to the only tenant that the node serves.
    spansTenants: true,
    body: endedSchema,
    answer: { status: 204 },
    change: "workload ended",
    tenancy: "scoped",
    handle: ({ node, workloads, params, body }) => workloads.ended(workloadIn(node, params), body.exitCode),
  }),
  route({
    method: "GET",
    path: "/api/v1/workloads/:name/enter",
    operationId: "getWorkloadEntry",
    summary: "What a program needs to enter the workload's namespaces",
    // The route needs an administrator, because the workload's environment may contain secrets.
    requirement: "full",
    answer: { status: 200, schema: enterSpecSchema },
    handle: (call) => withNodeHint(call, "exec", () => call.workloads.enter(workloadIn(call.node, call.params))),
  }),
  route({
    method: "GET",
    path: "/api/v1/workloads/:name/logs",
    operationId: "getWorkloadLogs",
    summary:
      "Output of a workload of this node or of `node`, or its last `tail` lines; with follow, also further output until the workload ends",
    requirement: "write",
    query: onNodeSchema.extend({ follow: flagSchema, tail: tailSchema }),
    answer: { status: 200, type: "text/plain" },
    async handle(call) {
      call.disableIdleTimeout()
      const body = await perform(call, { verb: "logs", follow: call.query.follow, tail: call.query.tail })
      return new Response(Array.isArray(body) ? null : body, {
        headers: { "Content-Type": "text/plain; charset=utf-8" },
      })
    },
  }),
]

type Params = Record<string, string>

function workloadIn(node: LocalNode, params: Params): WorkloadName {
  return { name: params.name!, tenant: node.clusterState.tenant }
}

function objectOnNode({ params, query }: { params: Params; query: OnNode }): string {
  return query.node === undefined ? params.name! : `${params.name} on node ${query.node}`
}

/** Carries out the action on the node that the query names, or else on this node. */
async function perform(call: RouteCall<unknown, OnNode>, action: WorkloadAction) {
  const { node, remoteWorkloads, params, query, signal } = call
  const task = { name: params.name!, tenant: node.clusterState.tenant, action, caller: identityOf(call) }
  const target = query.node === undefined ? null : node.clusterState.get("nodes", query.node)
  if (target && target.id !== node.id) return remoteWorkloads.perform(target, task, signal)
  return withNodeHint(call, action.verb, () => performHere(call, task, signal))
}

async function performStart(call: RouteCall<unknown, OnNode>, action: WorkloadAction): Promise<StartAnswer> {
  return { problems: await performChange(call, action) }
}

/** Carries out a change, and resolves with its warnings. */
async function performChange(call: RouteCall<unknown, OnNode>, action: WorkloadAction): Promise<Problem[]> {
  const result = await perform(call, action)
  return Array.isArray(result) ? result : []
}

function stopAction(verb: "stop" | "restart", { graceMs }: z.infer<typeof stopSchema>): WorkloadAction {
  return graceMs === undefined ? { verb, graceMs: STOP_GRACE_MS, usesStopTimeout: true } : { verb, graceMs }
}

function identityOf({ caller: { grant }, user, query }: RouteCall<unknown, OnNode>): WorkloadTask["caller"] {
  if (grant) return { who: `token/${parseToken(grant.token).id}` }
  // Finding the socket's user costs a query to the kernel, so it is done only for a request that names a node.
  return { who: "socket", user: query.node === undefined ? undefined : user() }
}

/**
 * Runs `work`. If the workload is not found here, the error names a container of that name, or the other nodes that are
 * known to have the workload.
 */
async function withNodeHint<T>(
  call: RouteCall,
  verb: WorkloadAction["verb"] | "exec",
  work: () => Promise<T>,
): Promise<T> {
  try {
    return await work()
  } catch (error) {
    if (!(error instanceof OvlError) || error.code !== "workload_not_found") throw error
    const { params } = call
    const { state, names, engine } = await otherNodesWith(call, params.name!)
    const [first] = names
    if (engine)
      throw new OvlError(error.code, `${params.name} is a ${engine} container, not a workload of \`ovl run\``, {
        hint: `use \`${engine} ${verb} ${params.name}${verb === "exec" ? " CMD" : ""}\`${first === undefined ? "" : ` on ${first}`}`,
      })
    if (first === undefined) throw error
    const mayGiveNode = verb !== "exec" && call.remoteWorkloads.canReach
    throw new OvlError(error.code, `no workload ${params.name} on this node: it ${state} on ${names.join(", ")}`, {
      hint: mayGiveNode ? `give --node ${first}` : `run the same command on ${first}`,
    })
  }
}

/**
 * Finds the other nodes that have a workload of this name. An exited workload has no endpoint in the cluster state, so
 * the nodes themselves are asked if no endpoint is found. `engine` is set if the name is a container's.
 */
async function otherNodesWith({ node, remoteWorkloads }: RouteCall, name: string) {
  const clusterState = await node.completeClusterState(null).catch(() => node.clusterState)
  const [endpoint] = clusterState.endpointsOfWorkload(name)
  const owner = endpoint && clusterState.nodes.get(endpoint.nodeId)
  const engine = ["docker", "podman"].find((program) => program === endpoint?.owner?.program)
  if (owner) return { state: "runs", names: owner.id === node.id ? [] : [owner.name], engine }
  const list = await waitAtMost(systemClock, SEARCH_MAX_MS, remoteWorkloads.list(clusterState.tenant)).catch(() => null)
  const names = workloadsNamed(list?.workloads ?? [], name).map((each) => each.node)
  return { state: "is", names: names.filter((each) => each !== node.name) }
}

/** The fields that the routes of all actions on one workload have in common. */
function actionRoute(verb: WorkloadAction["verb"]) {
  const path = `/api/v1/workloads/:name/${verb}`
  return {
    method: "POST",
    path,
    operationId: `${verb}Workload`,
    query: onNodeSchema,
    change: verb,
    object: objectOnNode,
  } as const
}
