/**
 * A route of ovl's own API: method, path, access rule, schemas, audit name and handler. The application and /openapi.json
 * are both generated from these definitions.
 */
import * as z from "zod"
import type { NodeApi } from "../agent/node-api.ts"
import type { Log } from "../base/log.ts"
import { ALL_TENANTS, DEFAULT_TENANT } from "../model/tenant.ts"
import type { Caller, Requirement } from "./access.ts"
import { API_BODY_MAX_BYTES } from "./body.ts"
import { withCurrentCatalog } from "./current-catalog.ts"
import type { Bindings } from "./request-context.ts"
import { unansweredChange } from "./errors.ts"
import { fairTurn, type Requester, shareOf, type TenantQueues } from "./fair-use.ts"
import { readInput } from "./route-input.ts"
import { chooseTenant, isWholeCluster, memberOf, requireWholeCluster } from "./tenant-scope.ts"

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
  /** `tenant` is ALL_TENANTS, or the only tenant of the cluster. */
  isWholeCluster: boolean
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

/**
 * What the tenant of a request means to a route. `scoped`: the route keeps to that tenant. `cluster`: it acts on all
 * tenants, so a request that names one is refused. `unrelated`: it gives and takes nothing that a tenant has.
 */
export type Tenancy = "scoped" | "cluster" | "unrelated"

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
  /** Default: see `tenancyOf`. */
  tenancy?: Tenancy
  /** Clients forward the request to a server, which answers it for them. */
  servedToClients?: boolean
  handle(request: RouteRequest): Promise<Response>
}

/** A change that only administrators may make counts as one of the whole cluster, until its route says otherwise. */
export function tenancyOf({ tenancy, path, change, requirement }: Omit<Route, "handle">): Tenancy {
  const isForAdministrators = requirement === "full" || requirement === "socket"
  return tenancy ?? (change && isForAdministrators && path.startsWith("/api/") ? "cluster" : "scoped")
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
  /** The leader refuses this to every limited node. Such a node does not look the tenant up, since it knows only its own. */
  isRefusedIfLimited?: true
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
  const { answer, method, change, bodyMaxBytes = API_BODY_MAX_BYTES } = definition
  const rules = { ...definition, bodyMaxBytes, mayChange: method !== "GET" || change !== undefined }
  const unnamedTenant = definition.spansTenants ? ALL_TENANTS : DEFAULT_TENANT
  return {
    ...definition,
    async handle({ nodeApi, log, request, params, caller, bindings, queues, audit: record }) {
      const nameIt = (result: unknown) => {
        if (definition.object) record.object = definition.object({ params, body, query, result })
      }
      const input = await readInput(rules, request, bindings.target)
      const [query, body] = [input.query as z.infer<Query>, input.body as z.infer<Body>]
      // Kernel changes and waiting for other nodes may exceed the idle timeout.
      if (method !== "GET") bindings.disableIdleTimeout()
      const { signal } = request
      const disableIdleTimeout = () => bindings.disableIdleTimeout()
      const waitFor = (revision: number) => {
        record.revision = revision
        return nodeApi.node.waitForRevision(revision)
      }
      nameIt(null)
      const { catalog, id } = nodeApi.node
      if (tenancyOf(definition) === "cluster")
        requireWholeCluster(nodeApi.node, input.tenant, change ?? definition.path)
      const requested = definition.isRefusedIfLimited && catalog.nodes.get(id)?.tenants ? ALL_TENANTS : input.tenant
      const user = () => bindings.user?.()
      const share = shareOf(caller)
      const call = { ...nodeApi, log, caller, share, params, body, query, signal, disableIdleTimeout, user, waitFor }
      const handle = () =>
        withCurrentCatalog(nodeApi.node, () => {
          const tenant = chooseTenant(nodeApi.node, caller, requested, unnamedTenant)
          if (tenant !== ALL_TENANTS) record.tenant = tenant
          const scope = { tenant, isWholeCluster: isWholeCluster(nodeApi.node, tenant) }
          return definition.handle({ ...call, ...scope, node: memberOf(nodeApi.node, tenant) })
        })
      const result = await inTurn(definition, queues, call, handle).catch((error) => {
        throw change && !answer.type ? unansweredChange(error) : error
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
