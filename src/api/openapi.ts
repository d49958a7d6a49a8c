/** `/openapi.json`: an OpenAPI 3.1 description, generated from the route tables. */
import { problemSchema } from "../model/nodes/node.ts"
import * as z from "zod"
import { attachSpecSchema, connectSpecSchema } from "../model/endpoints/endpoint.ts"
import { statusViewSchema, tokenCreatedSchema } from "../model/nodes/node.ts"
import { raftViewSchema, recoveryPreviewSchema } from "../model/store/raft.ts"
import { runSpecSchema, workloadViewSchema } from "../model/workloads/workload.ts"
import {
  describeEndpoint,
  kvEntrySchema,
  sessionSchema,
  sessionSpecSchema,
  txnOperationSchema,
  txnResultSchema,
} from "./consul/openapi.ts"
import { CONSUL_ENDPOINTS } from "./consul/table.ts"
import { type ApiRoute, type Tenancy, tenancyOf } from "./route.ts"
import { eventSchema } from "../model/event.ts"
import { plurals, resourceOf } from "../model/resources.ts"
import { capitalised } from "./routes/resource.ts"

const errorSchema = z.object({ error: z.object({ code: z.string(), message: z.string(), hint: z.string() }) })

/** Schemas listed under `components`; all others are written inline. */
const named = z.registry<{ id: string }>()
for (const plural of plurals()) {
  const { kind, view, spec, area } = resourceOf(plural)
  if (area !== undefined) continue
  named.add(view, { id: capitalised(kind) })
  if (spec) named.add(spec, { id: `${capitalised(kind)}Spec` })
}
const OTHER_SCHEMAS = {
  Status: statusViewSchema,
  Raft: raftViewSchema,
  Recovery: recoveryPreviewSchema,
  TokenCreated: tokenCreatedSchema,
  Workload: workloadViewSchema,
  WorkloadSpec: runSpecSchema,
  Event: eventSchema,
  AttachSpec: attachSpecSchema,
  ConnectSpec: connectSpecSchema,
  KvEntry: kvEntrySchema,
  Session: sessionSchema,
  SessionSpec: sessionSpecSchema,
  TxnOperation: txnOperationSchema,
  TxnResult: txnResultSchema,
  Error: errorSchema,
}
for (const [id, schema] of Object.entries(OTHER_SCHEMAS)) named.add(schema, { id })

type Json = Record<string, unknown>

const DESCRIPTION = [
  "Overlay networks between Linux hosts.",
  "Below /api/v1, a request other than GET is refused if it has an unknown parameter or field, repeats one with another value,",
  "or has a tenant, a dry run or a parameter in the body of an operation that takes none.",
].join(" ")

const ACCESS = {
  public: "No token is required.",
  open: "Over TCP on a loopback address no token is required.",
  read: "Over TCP any valid token is required.",
  write: "Over TCP a token that writes is required.",
  readAll: "Over TCP a token of all tenants is required.",
  full: "Over TCP a token that writes for all tenants is required.",
  socket: "Over the Unix socket only.",
}

export function describe(version: string, routes: readonly ApiRoute[]): Json {
  const paths: Record<string, Json> = {}
  for (const row of routes) {
    const path = row.path.replace(/:(\w+)/g, "{$1}")
    paths[path] = { ...paths[path], [row.method.toLowerCase()]: describeRoute(row) }
  }
  for (const endpoint of CONSUL_ENDPOINTS) {
    const [path, item] = describeEndpoint(endpoint, jsonSchema)
    paths[path] = item
  }
  return {
    openapi: "3.1.0",
    info: { title: "ovl", version, description: DESCRIPTION },
    servers: [{ url: "/" }],
    security: [{ token: [] }, {}],
    paths,
    components: { schemas: namedSchemas(), securitySchemes: { token: { type: "http", scheme: "bearer" } } },
  }
}

function describeRoute(row: ApiRoute): Json {
  const { schema, type, status } = row.answer
  const content = schema ? jsonContent(schema) : type ? { [type]: {} } : undefined
  return {
    operationId: row.operationId,
    summary: row.summary,
    description: ACCESS[row.requirement],
    tags: ["ovl"],
    parameters: [...pathParameters(row.path), ...queryParameters(row.query), tenantParameter(row)],
    requestBody: row.body && requestBody(row.body),
    responses: {
      [status]: { description: status === 204 ? "Done" : "OK", content },
      ...(row.answer.mayWarn && { 200: jsonAnswer("Done, with warnings", warningsSchema) }),
      default: jsonAnswer("Error", errorSchema),
    },
  }
}

const TENANT_MEANS: Record<Tenancy, string> = {
  scoped:
    "The tenant that the request is about, or * for all. Default: the caller's only one, else default; all for tokens, tenants, status, events and metrics.",
  cluster:
    "The operation acts on all tenants. Any value but * is refused; default is accepted while no other tenant exists.",
  unrelated: "The operation does not depend on a tenant. The tenant must exist.",
}

function tenantParameter(row: ApiRoute): Json {
  return { name: "tenant", in: "query", description: TENANT_MEANS[tenancyOf(row)], schema: { type: "string" } }
}

const warningsSchema = z.object({ problems: z.array(problemSchema) })

function jsonContent(schema: z.ZodType): Json {
  return { "application/json": { schema: jsonSchema(schema) } }
}

function jsonAnswer(description: string, schema: z.ZodType): Json {
  return { description, content: jsonContent(schema) }
}

/** Describes a request body for OpenAPI. A missing body counts as `{}`, so it is required only if `{}` is invalid. */
function requestBody(schema: z.ZodType): Json {
  return { required: !schema.safeParse({}).success, content: jsonContent(schema) }
}

function pathParameters(path: string): Json[] {
  return [...path.matchAll(/:(\w+)/g)].map(([, name]) => ({
    name,
    in: "path",
    required: true,
    schema: { type: "string" },
  }))
}

function queryParameters(query: z.ZodObject | undefined): Json[] {
  return Object.entries(query?.shape ?? {}).map(([name, schema]) => ({
    name,
    in: "query",
    schema: jsonSchema(schema as z.ZodType),
  }))
}

const reference = (id: string) => `#/components/schemas/${id}`

/** Returns the JSON Schemas for `components`. `io: "input"` makes responses extensible and keeps requests strict. */
function namedSchemas(): Json {
  const { schemas } = z.toJSONSchema(named, { uri: reference, io: "input" })
  return Object.fromEntries(Object.entries(schemas).map(([id, { $id, $schema, ...schema }]) => [id, schema]))
}

function jsonSchema(schema: z.ZodType): Json {
  const id = named.get(schema)?.id
  if (id !== undefined) return { $ref: reference(id) }
  if (schema instanceof z.ZodArray) return { type: "array", items: jsonSchema(schema.element as z.ZodType) }
  if (schema instanceof z.ZodUnion) return { anyOf: schema.options.map((each) => jsonSchema(each as z.ZodType)) }
  const { $schema, ...rest } = z.toJSONSchema(schema, { io: "input" })
  return rest
}
