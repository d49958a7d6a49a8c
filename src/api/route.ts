/**
 * A route of ovl's own API: method, path, access rule, schemas, audit name and handler. The application and
 * /openapi.json are both generated from these definitions.
 */
import * as z from "zod"
import type { NodeApi } from "../agent/node-api.ts"
import type { Log } from "../base/log.ts"
import { dataDisk } from "../linux/files/disk-thread.ts"
import { type Author, COMMAND_ID_MAX_CHARS } from "../model/history/change.ts"
import { tokenIdOf } from "../model/nodes/tokens.ts"
import { ALL_TENANTS, DEFAULT_TENANT } from "../model/tenants/tenant.ts"
import type { Caller, Requirement } from "./access.ts"
import { API_BODY_MAX_BYTES, declaredLength } from "./body.ts"
import { withCurrentClusterState } from "./current-cluster-state.ts"
import type { Bindings } from "./request-context.ts"
import { unansweredChange } from "./errors.ts"
import { fairTurn, type Requester, shareOf, type TenantQueues } from "./fair-use.ts"
import { readInput } from "./route-input.ts"
import { chooseAnyTenant, chooseTenant, isWholeCluster, nodeOfTenant, requireWholeCluster } from "./tenant-scope.ts"

/** A boolean query parameter: `?force`, `?force=true`, `?force=false`; default false. */
export const flagSchema = z
  .enum(["", "true", "false", "1", "0"])
  .optional()
  .transform((text) => text === "" || text === "true" || text === "1")

/**
 * The argument of a handler: a request whose body and query match the route's schemas, plus the parts of `NodeApi`. The
 * cluster state in `node` holds only what belongs to `tenant`. The other parts of `NodeApi` hold the data of all
 * tenants, and must be given the tenant.
 */
export interface RouteCall<Body = unknown, Query = unknown> extends NodeApi {
  log: Log
  caller: Caller
  /**
   * The name under which the caller counts against limits that tenants share, whichever tenant the request is about.
   */
  share: string
  /** The name of the tenant that the request is about, or ALL_TENANTS. */
  tenant: string
  /** Whether `tenant` is ALL_TENANTS or the only tenant of the cluster. */
  isWholeCluster: boolean
  params: Record<string, string>
  body: Body
  query: Query
  /** True if the caller has sent `Prefer: return=representation`, and so accepts 200 with warnings in place of 204. */
  wantsBody: boolean
  /** Aborted when the client disconnects. */
  signal: AbortSignal
  disableIdleTimeout(): void
  /** The user that is connected to the Unix socket, if it is certain. */
  user(): string | undefined
  /** Returns the node, token and user behind the request, which the history records as the author of a change. */
  author(): Author
  /** Waits until this node's cluster state has reached `revision`, and records the revision in the audit. */
  waitFor(revision: number): Promise<void>
}

export type RouteMethod = "GET" | "POST" | "DELETE"

/**
 * What the tenant of a request means to a route.
 * - `scoped`: the route acts only on that tenant.
 * - `cluster`: the route acts on all tenants, so a request that names a tenant is refused.
 * - `unrelated`: the route neither reads nor changes anything that belongs to a tenant.
 */
export type Tenancy = "scoped" | "cluster" | "unrelated"

export interface ApiRoute {
  method: RouteMethod
  /** The path in Hono's syntax: `/api/v1/networks/:ref`. */
  path: string
  /** The name of the function in generated clients; it never changes. Every route in /openapi.json has one. */
  operationId?: string
  summary: string
  requirement: Requirement
  body?: z.ZodType
  query?: z.ZodObject
  /**
   * The response on success. `schema` describes a JSON response, and `type` is the media type of any other response. If
   * neither is set, there is no body (204). If `mayWarn` is set, the handler returns a list of problems, and a list
   * that is not empty is sent as 200 with `{"problems"}` instead. With `on request`, that happens only for a caller that
   * sends `Prefer: return=representation` (RFC 7240).
   */
  answer: { status: 200 | 201 | 204; schema?: z.ZodType; type?: string; mayWarn?: true | "on request" }
  /** Noun and verb of the change for the audit: `network create`. Routes without it change nothing. */
  change?: string
  /** If true, the change writes no file of this node, so its answer does not wait for the node's disk. */
  needsNoStateFile?: boolean
  /** What the request's tenant means to this route. `tenancyOf` supplies the default. */
  tenancy?: Tenancy
  /** If true, a client node may forward this request to a server, which then answers it. */
  servedToClients?: boolean
  handle(request: RouteRequest): Promise<Response>
}

/**
 * Returns the route's tenancy. The default is `cluster` for a change that only administrators may make, and `scoped`
 * for any other route.
 */
export function tenancyOf({ tenancy, path, change, requirement }: Omit<ApiRoute, "handle">): Tenancy {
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
  /** The name of the changed object, or null if the request changes nothing and needs no audit line. */
  object: string | null
  revision?: number
  tenant?: string | undefined
}

interface Definition<Body extends z.ZodType, Query extends z.ZodObject>
  extends Omit<ApiRoute, "handle" | "body" | "query"> {
  body?: Body
  /** The size limit of the body. Defaults to API_BODY_MAX_BYTES. */
  bodyMaxBytes?: number
  query?: Query
  /** Set if a request that names no tenant is about all of the caller's tenants instead of `default`. */
  spansTenants?: true
  /** Set if the response is computed in time slices. A tenant may run only a few such requests at a time. */
  isCostly?: true
  /**
   * Set if the leader refuses the request from every node that is limited to tenants. Such a node then does not look up
   * the requested tenant, since it knows only its own tenants.
   */
  isRefusedIfLimited?: true
  /** Whether an administrator may name a tenant that no longer exists. The handler must refuse an unknown tenant. */
  readsRemovedTenant?(query: z.infer<Query>): boolean
  /**
   * The changed object for the audit; default: the first path parameter. Called before the change with `result` null,
   * and after it. Returns null when the request changes nothing.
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
): ApiRoute {
  const { answer, method, change, bodyMaxBytes = API_BODY_MAX_BYTES } = definition
  const rules = { ...definition, bodyMaxBytes, mayChange: method !== "GET" || change !== undefined }
  const unnamedTenant = definition.spansTenants ? ALL_TENANTS : DEFAULT_TENANT
  return {
    ...definition,
    async handle({ nodeApi, log, request, params, caller, bindings, queues, audit: record }) {
      const nameIt = (result: unknown) => {
        if (definition.object) record.object = definition.object({ params, body, query, result })
      }
      const input = await readInput(rules, request, bindings.target, caller)
      const query = input.query as z.infer<Query>
      const body = input.body as z.infer<Body>
      // A change disables the idle timeout, because kernel changes and waiting for other nodes may exceed it.
      if (method !== "GET") bindings.disableIdleTimeout()
      const { signal } = request
      const disableIdleTimeout = () => bindings.disableIdleTimeout()
      const waitFor = (revision: number) => {
        record.revision = revision
        return nodeApi.node.waitForRevision(revision)
      }
      nameIt(null)
      const { clusterState, id } = nodeApi.node
      if (tenancyOf(definition) === "cluster")
        requireWholeCluster(nodeApi.node, input.tenant, change ?? definition.path)
      const requested =
        definition.isRefusedIfLimited && clusterState.nodes.get(id)?.tenants ? ALL_TENANTS : input.tenant
      const user = () => bindings.user?.()
      const author = () => authorOf(nodeApi.node.name, caller, user(), request)
      const share = shareOf(caller)
      const wantsBody = /\breturn=representation\b/.test(request.headers.get("prefer") ?? "")
      const call = {
        ...nodeApi,
        log,
        caller,
        share,
        params,
        body,
        query,
        wantsBody,
        signal,
        disableIdleTimeout,
        user,
        author,
        waitFor,
      }
      const handle = () =>
        withCurrentClusterState(nodeApi.node, () => {
          const choose = definition.readsRemovedTenant?.(query) ? chooseAnyTenant : chooseTenant
          const tenant = choose(nodeApi.node, caller, requested, unnamedTenant)
          if (tenant !== ALL_TENANTS) record.tenant = tenant
          const scope = { tenant, isWholeCluster: isWholeCluster(nodeApi.node, tenant) }
          return definition.handle({ ...call, ...scope, node: nodeOfTenant(nodeApi.node, tenant) })
        })
      const bodyBytes = declaredLength(request.headers) ?? (request.body ? bodyMaxBytes : 0)
      const result = await inTurn(definition, queues, call, bodyBytes, handle).catch((error) => {
        throw change && !answer.type ? unansweredChange(error) : error
      })
      nameIt(result)
      if (change && !answer.type && !definition.needsNoStateFile) await dataDisk.commit()
      if (result instanceof Response) return result
      const mayWarn = answer.mayWarn === "on request" ? wantsBody : answer.mayWarn
      if (mayWarn && (result as unknown[]).length > 0) return Response.json({ problems: result })
      if (answer.status === 204) return new Response(null, { status: 204 })
      return Response.json(result, { status: answer.status })
    },
  }
}

function authorOf(node: string, { grant }: Caller, user: string | undefined, { headers }: Request): Author {
  const commandId = headers.get("x-ovl-command")?.slice(0, COMMAND_ID_MAX_CHARS)
  return {
    node,
    ...(grant && { token: tokenIdOf(grant.token) }),
    ...(user !== undefined && { user }),
    ...(commandId && { commandId }),
  }
}

async function inTurn(
  { change, isCostly }: { change?: string; isCostly?: true },
  queues: TenantQueues,
  requester: Requester,
  bodyBytes: number,
  handle: () => Promise<unknown>,
): Promise<unknown> {
  if (change) return queues.change(requester, bodyBytes, handle)
  if (isCostly) return queues.compute(requester, handle)
  await fairTurn(requester)
  return handle()
}
