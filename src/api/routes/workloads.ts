/** `/api/v1/workloads`: the workloads of this node, for `ovl run`, `exec`, `ps`, `logs`, `stop` and `rm`. */
import { problemSchema } from "../../model/node.ts"
import * as z from "zod"
import type { LocalNode } from "../../agent/node-api.ts"
import { OvlError } from "../../base/errors.ts"
import { STOP_GRACE_MAX_MS, STOP_GRACE_MS } from "../../base/limits.ts"
import type { WorkloadName } from "../../model/workload-name.ts"
import { enterSpecSchema, runSpecSchema, type WorkloadView, workloadViewSchema } from "../../model/workload.ts"
import { logStream } from "../log-stream.ts"
import { type Route, route, flagSchema } from "../route.ts"

/** The response to `run`: the workload, and what a program needs to enter its namespaces. */
const runAnswerSchema = z.object({
  workload: workloadViewSchema,
  enter: enterSpecSchema,
  problems: z.array(problemSchema).optional(),
})

const stopSchema = z.strictObject({ graceMs: z.int().min(0).max(STOP_GRACE_MAX_MS).default(STOP_GRACE_MS) })
const startedSchema = z.strictObject({ pid: z.int().positive() })
const endedSchema = z.strictObject({ exitCode: z.int().min(0).max(255) })

/** A number of lines. */
const tailSchema = z
  .string()
  .regex(/^\d{1,9}$/, "not a number of lines")
  .transform(Number)
  .optional()

export const workloadRoutes: Route[] = [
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
    method: "POST",
    path: "/api/v1/workloads",
    operationId: "runWorkload",
    summary: "Create a workload on this node; with detach and a command, start the command too",
    requirement: "full",
    body: runSpecSchema,
    answer: { status: 201, schema: runAnswerSchema },
    change: "run",
    object: ({ body, result }) => (result as { workload: WorkloadView } | null)?.workload.name ?? body.name ?? "",
    handle: ({ node, workloads, body }) => workloads.run(body, node.catalog.tenant),
  }),
  route({
    method: "DELETE",
    path: "/api/v1/workloads/:name",
    operationId: "removeWorkload",
    summary: "Remove a workload; with force, even if it is running",
    requirement: "write",
    query: z.strictObject({ force: flagSchema }),
    answer: { status: 204 },
    change: "rm",
    handle: ({ node, dataplane, workloads, params, query }) =>
      dataplane.closingPorts(() => withNodeHint(node, params, (workload) => workloads.remove(workload, query))),
  }),
  route({
    method: "POST",
    path: "/api/v1/workloads/:name/stop",
    operationId: "stopWorkload",
    summary: "Stop a workload: SIGTERM, and SIGKILL after graceMs milliseconds",
    requirement: "write",
    body: stopSchema,
    answer: { status: 204 },
    change: "stop",
    handle: ({ node, dataplane, workloads, params, body }) =>
      dataplane.closingPorts(() => withNodeHint(node, params, (workload) => workloads.stop(workload, body))),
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
    handle: async ({ node, workloads, params, body }) => workloads.started(workloadIn(node, params), body.pid),
  }),
  route({
    method: "POST",
    path: "/api/v1/workloads/:name/ended",
    operationId: "reportWorkloadEnded",
    summary: "Report the exit status of a foreground `ovl run`",
    requirement: "full",
    // A supervisor names no tenant for `default`. On a limited node, that would mean the node's only one.
    spansTenants: true,
    body: endedSchema,
    answer: { status: 204 },
    change: "workload ended",
    handle: ({ node, workloads, params, body }) => workloads.ended(workloadIn(node, params), body.exitCode),
  }),
  route({
    method: "GET",
    path: "/api/v1/workloads/:name/enter",
    operationId: "getWorkloadEntry",
    summary: "What a program needs to enter the workload's namespaces",
    // The environment may contain secrets, so a reading token is not enough.
    requirement: "full",
    answer: { status: 200, schema: enterSpecSchema },
    handle: ({ node, workloads, params }) => withNodeHint(node, params, (workload) => workloads.enter(workload)),
  }),
  route({
    method: "GET",
    path: "/api/v1/workloads/:name/logs",
    operationId: "getWorkloadLogs",
    summary: "Output of a workload, or its last `tail` lines; with follow, also further output until the workload ends",
    requirement: "write",
    query: z.strictObject({ follow: flagSchema, tail: tailSchema }),
    answer: { status: 200, type: "text/plain" },
    async handle({ node, workloads, params, query, disableIdleTimeout, signal }) {
      const { path, isGrowing } = await withNodeHint(node, params, async (workload) => workloads.log(workload))
      disableIdleTimeout()
      const body = logStream(path, { tail: query.tail, more: () => query.follow && isGrowing(), signal })
      return new Response(body, { headers: { "Content-Type": "text/plain; charset=utf-8" } })
    },
  }),
]

type Params = Record<string, string>

function workloadIn(node: LocalNode, params: Params): WorkloadName {
  return { name: params.name!, tenant: node.catalog.tenant }
}

/** When the workload runs on another node, the error names that node, if it can be found out. */
async function withNodeHint<T>(
  node: LocalNode,
  params: Params,
  work: (workload: WorkloadName) => Promise<T>,
): Promise<T> {
  const name = params.name!
  try {
    return await work(workloadIn(node, params))
  } catch (error) {
    if (!(error instanceof OvlError) || error.code !== "workload_not_found") throw error
    const catalog = await node.completeCatalog(null).catch(() => node.catalog)
    const [endpoint] = catalog.endpointsOfWorkload(name)
    const owner = endpoint && catalog.nodes.get(endpoint.nodeId)
    if (!owner || owner.id === node.id) throw error
    throw new OvlError(error.code, `no workload ${name} on this node: it runs on ${owner.name}`, {
      hint: `run the same command on ${owner.name}`,
    })
  }
}
