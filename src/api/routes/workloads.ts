/** `/api/v1/workloads`: the workloads of this node, for `ovl run`, `exec`, `ps`, `logs`, `stop` and `rm`. */
import { basename } from "node:path"
import { problemSchema } from "../../model/node.ts"
import * as z from "zod"
import type { LocalMember } from "../../agent/services.ts"
import { OvlError } from "../../base/errors.ts"
import { STOP_GRACE_MAX_MS, STOP_GRACE_MS } from "../../base/limits.ts"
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
    handle: async ({ workloads }) => workloads.list(),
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
    handle: ({ workloads, body }) => workloads.run(body),
  }),
  route({
    method: "DELETE",
    path: "/api/v1/workloads/:name",
    operationId: "removeWorkload",
    summary: "Remove a workload; with force, even if it is running",
    requirement: "full",
    query: z.strictObject({ force: flagSchema }),
    answer: { status: 204 },
    change: "rm",
    handle: ({ node, dataplane, workloads, params, query }) =>
      dataplane.closingPorts(() => withNodeHint(node, params.name!, () => workloads.remove(params.name!, query))),
  }),
  route({
    method: "POST",
    path: "/api/v1/workloads/:name/stop",
    operationId: "stopWorkload",
    summary: "Stop a workload: SIGTERM, and SIGKILL after graceMs milliseconds",
    requirement: "full",
    body: stopSchema,
    answer: { status: 204 },
    change: "stop",
    handle: ({ node, dataplane, workloads, params, body }) =>
      dataplane.closingPorts(() => withNodeHint(node, params.name!, () => workloads.stop(params.name!, body))),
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
    handle: async ({ workloads, params, body }) => workloads.started(params.name!, body.pid),
  }),
  route({
    method: "POST",
    path: "/api/v1/workloads/:name/ended",
    operationId: "reportWorkloadEnded",
    summary: "Report the exit status of a foreground `ovl run`",
    requirement: "full",
    body: endedSchema,
    answer: { status: 204 },
    change: "workload ended",
    handle: ({ workloads, params, body }) => workloads.ended(params.name!, body.exitCode),
  }),
  route({
    method: "GET",
    path: "/api/v1/workloads/:name/enter",
    operationId: "getWorkloadEntry",
    summary: "What a program needs to enter the workload's namespaces",
    // The environment may contain secrets, so a reading token is not enough.
    requirement: "full",
    answer: { status: 200, schema: enterSpecSchema },
    handle: ({ node, workloads, params }) => withNodeHint(node, params.name!, () => workloads.enter(params.name!)),
  }),
  route({
    method: "GET",
    path: "/api/v1/workloads/:name/logs",
    operationId: "getWorkloadLogs",
    summary: "Output of a workload, or its last `tail` lines; with follow, also further output until the workload ends",
    requirement: "full",
    query: z.strictObject({ follow: flagSchema, tail: tailSchema }),
    answer: { status: 200, type: "text/plain" },
    async handle({ node, workloads, params, query, disableIdleTimeout, signal }) {
      const path = await withNodeHint(node, params.name!, async () => workloads.logPath(params.name!))
      disableIdleTimeout()
      // The parameter may be an id.
      const name = basename(path, ".log")
      const running = () => workloads.list().some((w) => w.name === name && w.status === "running")
      const body = logStream(path, { tail: query.tail, more: () => query.follow && running(), signal })
      return new Response(body, { headers: { "Content-Type": "text/plain; charset=utf-8" } })
    },
  }),
]

/** When the workload runs on another node, the error names that node, if it can be found out. */
async function withNodeHint<T>(node: LocalMember, name: string, work: () => Promise<T>): Promise<T> {
  try {
    return await work()
  } catch (error) {
    if (!(error instanceof OvlError) || error.code !== "workload_not_found") throw error
    const catalog = await node.completeCatalog(null).catch(() => node.catalog)
    const [endpoint] = catalog.endpointsOfWorkload(name)
    const owner = endpoint && catalog.nodes.get(endpoint.nodeId)
    if (!owner || owner.id === node.id) throw error
    throw new OvlError(error.code, `no workload ${name} on this node: it runs on ${owner.name}`, {
      kind: "not_found",
      hint: `run the same command on ${owner.name}`,
    })
  }
}
