/**
 * A route of ovl's own API: method, path, access rule, schemas, audit name and handler. The application and /openapi.json
 * are both generated from these definitions.
 */
import * as z from "zod"
import type { NodeApi } from "../agent/node-api.ts"
import type { Log } from "../base/log.ts"
import { ALL_TENANTS, DEFAULT_TENANT } from "../model/tenant.ts"
import type { Caller, Requirement } from "./access.ts"
import { readJson, API_BODY_MAX_BYTES } from "./body.ts"
import { withCurrentCatalog } from "./current-catalog.ts"
import { type Bindings, queryOf } from "./request-context.ts"
import { schemaError, unansweredChange } from "./errors.ts"
import { fairTurn, type Requester, shareOf, type TenantQueues } from "./fair-use.ts"
import { chooseTenant, memberOf } from "./tenant-scope.ts"

/** A boolean query parameter: `?force`, `?force=true`, `?force=false`; default false. */
export const flagSchema = z
  .enum(["", "true", "false", "1", "0"])
  .optional()
  .transform((text) => text === "" || text === "true" || text === "1")

/**
 * A request whose body and query match the route's schemas, with the parts of `NodeApi` that a handler picks from. The catalogs of
 * `node` have only what belongs to `tenant`; the other parts have everything, and must be given the tenant.
 */
export interface RouteCall<Body, Query> extends NodeApi {
  log: Log
  caller: Caller
  /** The caller's part of limits that tenants share, whichever tenant the request is about. */
  share: string
  /** A tenant's name, or ALL_TENANTS. */
  tenant: string
  params: Record<string, string>
  body: Body
  query: Query
  /** Aborted when the client disconnects. */
  signal: AbortSignal
  disableIdleTimeout(): void
  /** The user that is connected to the Unix socket, if it is certain. */
  user(): string | undefined
  /** Like `node.waitFor`; also records the revision in the audit. */
  waitFor(revision: number): Promise<void>
}

export type RouteMethod = "GET" | "POST" | "DELETE"

export interface Route {
  method: RouteMethod
  /** In Hono's syntax: `/api/v1/networks/:ref`. */
  path: string
  /** The name of the function in generated clients; it never changes. Every route in /openapi.json has one. */
  operationId?: string
  summary: string
  requirement: Requirement
  body?: z.ZodType
  query?: z.ZodObject
  /**
   * `schema` describes a JSON response, `type` is the media type of any other; without both there is no body (204).
   * With `mayWarn` the handler returns problems, and if there are any the answer is 200 with `{"problems"}` instead.
   */
  answer: { status: 200 | 201 | 204; schema?: z.ZodType; type?: string; mayWarn?: true }
  /** Noun and verb of the change for the audit: `network create`. Routes without it change nothing. */
  change?: string
  /** Clients forward the request to a server, which answers it for them. */
  servedToClients?: boolean
  handle(request: RouteRequest): Promise<Response>
}

/** The input of a route's handler. */
export interface RouteRequest {
  nodeApi: NodeApi
  log: Log
  request: Request
  params: Record<string, string>
  caller: Caller
  bindings: Bindings
  queues: TenantQueues
  audit: AuditRecord
}

/** Facts for the audit line that are known only while the change is handled. */
export interface AuditRecord {
  /** Null when the request changes nothing. */
  object: string | null
  revision?: number
  tenant?: string | undefined
}

interface Definition<Body extends z.ZodType, Query extends z.ZodObject>
  extends Omit<Route, "handle" | "body" | "query"> {
  body?: Body
  /** Default: API_BODY_MAX_BYTES. */
  bodyMaxBytes?: number
  query?: Query
  /** Without a tenant in the request, it is about all tenants of the caller instead of `default`. */
  spansTenants?: true
  /** The answer is computed in slices, so a tenant gets only a few at a time. */
  isCostly?: true
  /** The tenant, if the body can name one. */
  tenantIn?(body: z.infer<Body>, node: NodeApi["node"]): string | undefined
  /**
   * The changed object for the audit; default: the first path parameter. Called before the change with `result` null, and
   * after it. Returns null when the request changes nothing.
   */
  object?(
    given: Pick<RouteCall<z.infer<Body>, z.infer<Query>>, "params" | "body" | "query"> & { result: unknown },
  ): string | null
  /** Returns the JSON of the response, a Response for other media types, or nothing for 204. */
  handle(call: RouteCall<z.infer<Body>, z.infer<Query>>): Promise<unknown>
}

/** Defines a route: infers the handler's types from the schemas and validates requests before it. */
export function route<Body extends z.ZodType = z.ZodUndefined, Query extends z.ZodObject = z.ZodObject>(
  definition: Definition<Body, Query>,
): Route {
  const { body: bodySchema, query: querySchema, answer, method, bodyMaxBytes = API_BODY_MAX_BYTES } = definition
  const unnamedTenant = definition.spansTenants ? ALL_TENANTS : DEFAULT_TENANT
  return {
    ...definition,
    async handle({ nodeApi, log, request, params, caller, bindings, queues, audit: record }) {
      const nameIt = (result: unknown) => {
        if (definition.object) record.object = definition.object({ params, body, query, result })
      }
      const { tenant: inQuery, ...parameters } = parametersOf(bindings.target)
      const query = checkQuery(parameters, querySchema) as z.infer<Query>
      const body = (bodySchema ? await checkBody(request, bodySchema, bodyMaxBytes) : undefined) as z.infer<Body>
      // Kernel changes and waiting for other nodes may exceed the idle timeout.
      if (method !== "GET") bindings.disableIdleTimeout()
      const { signal } = request
      const disableIdleTimeout = () => bindings.disableIdleTimeout()
      const waitFor = (revision: number) => {
        record.revision = revision
        return nodeApi.node.waitForRevision(revision)
      }
      nameIt(null)
      const requested =
        definition.tenantIn?.(body, nodeApi.node) ?? inQuery ?? request.headers.get("x-ovl-tenant") ?? undefined
      const user = () => bindings.user?.()
      const share = shareOf(caller)
      const call = { ...nodeApi, log, caller, share, params, body, query, signal, disableIdleTimeout, user, waitFor }
      const handle = () =>
        withCurrentCatalog(nodeApi.node, () => {
          const tenant = chooseTenant(nodeApi.node, caller, requested, unnamedTenant)
          if (tenant !== ALL_TENANTS) record.tenant = tenant
          return definition.handle({ ...call, tenant, node: memberOf(nodeApi.node, tenant) })
        })
      const result = await inTurn(definition, queues, call, handle).catch((error) => {
        throw definition.change && !answer.type ? unansweredChange(error) : error
      })
      nameIt(result)
      if (result instanceof Response) return result
      if (answer.mayWarn && (result as unknown[]).length > 0) return Response.json({ problems: result })
      if (answer.status === 204) return new Response(null, { status: 204 })
      return Response.json(result, { status: answer.status })
    },
  }
}

async function inTurn(
  { change, isCostly }: { change?: string; isCostly?: true },
  queues: TenantQueues,
  requester: Requester,
  handle: () => Promise<unknown>,
): Promise<unknown> {
  if (change) return queues.change(requester, handle)
  if (isCostly) return queues.compute(requester, handle)
  await fairTurn(requester)
  return handle()
}

async function checkBody(request: Request, schema: z.ZodType, maxBytes: number): Promise<unknown> {
  const parsed = schema.safeParse(await readJson(request, maxBytes))
  if (!parsed.success) throw schemaError(parsed.error, "request", "request_invalid", "invalid")
  return parsed.data
}

const NO_PARAMETERS = z.strictObject({})

/** Every route accepts the parameter `token`, which the access rules have handled. */
function parametersOf(target: string): Record<string, string> {
  const raw = queryOf(target)
  return raw === "" ? {} : Object.fromEntries([...new URLSearchParams(raw)].filter(([name]) => name !== "token"))
}

function checkQuery(parameters: object, schema: z.ZodObject = NO_PARAMETERS): Record<string, unknown> {
  const parsed = schema.safeParse(parameters)
  if (!parsed.success) throw schemaError(parsed.error, "query", "query_invalid", "usage")
  return parsed.data
}
