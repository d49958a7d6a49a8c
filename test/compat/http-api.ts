/** What the HTTP API of a running daemon offers, as facts: its own routes by `/openapi.json`, Consul's by their answers. */
import { REQUIRED } from "./facts.ts"
import { fieldsOf } from "./json-fields.ts"

/** One request to the daemon's socket; throws where the answer is an error. */
export type Ask = (method: string, target: string, body?: string) => Promise<string>

interface Schema {
  $ref?: string
  type?: string
  const?: unknown
  enum?: unknown[]
  properties?: Record<string, Schema>
  required?: string[]
  additionalProperties?: Schema | boolean
  items?: Schema
  anyOf?: Schema[]
  oneOf?: Schema[]
  allOf?: Schema[]
}

interface Content {
  content?: Record<string, { schema?: Schema }>
}

interface Operation {
  operationId?: string
  parameters?: { name: string; in: string; required?: boolean; schema?: Schema }[]
  requestBody?: Content
  responses?: Record<string, Content>
}

export interface OpenApi {
  paths: Record<string, Record<string, Operation>>
  components: { schemas: Record<string, Schema> }
}

const METHODS = ["get", "put", "post", "delete"]

export function routeFacts(api: OpenApi): string[] {
  return Object.entries(api.paths).flatMap(([path, methods]) =>
    METHODS.filter((method) => method in methods).flatMap((method) =>
      operationFacts(api, `${method.toUpperCase()} ${path}`, methods[method]!),
    ),
  )
}

function operationFacts(api: OpenApi, route: string, operation: Operation): string[] {
  const { operationId, parameters = [], requestBody, responses = {} } = operation
  const asked = parameters.flatMap((each) => [
    ...schemaFacts(api, each.schema ?? {}, each.name).map((fact) => `${route}: ${each.in} ${fact}`),
    ...(each.required ? [`${route}: ${each.in} ${each.name}${REQUIRED}`] : []),
  ])
  const sent = schemasOf(requestBody).flatMap((schema) => [
    ...schemaFacts(api, schema).map((fact) => `${route}: request ${fact}`),
    ...requiredFields(api, schema).map((field) => `${route}: request ${field}${REQUIRED}`),
  ])
  const answered = Object.entries(responses).flatMap(([status, response]) => [
    `${route}: status ${status}`,
    ...schemasOf(response).flatMap((schema) =>
      schemaFacts(api, schema).map((fact) => `${route}: response ${status} ${fact}`),
    ),
  ])
  const id = operationId === undefined ? [] : [`${route}: operation id ${operationId}`]
  return [route, ...id, ...asked, ...sent, ...answered]
}

function schemasOf(part: Content | undefined): Schema[] {
  return Object.values(part?.content ?? {}).flatMap(({ schema }) => (schema ? [schema] : []))
}

/** Each field with each of its types and each value of an enumeration. */
function schemaFacts(api: OpenApi, schema: Schema, path = ""): string[] {
  const { $ref, type, properties = {}, additionalProperties, items, anyOf = [], oneOf = [], allOf = [] } = schema
  if ($ref) return schemaFacts(api, resolve(api, $ref), path)
  const values = schema.enum ?? (schema.const === undefined ? [] : [schema.const])
  const below = (name: string) => (path === "" ? name : `${path}.${name}`)
  return [
    ...(type === undefined || path === "" ? [] : [`${path} ${type}`]),
    ...values.map((value) => `${path} = ${JSON.stringify(value)}`),
    ...Object.entries(properties).flatMap(([name, field]) => schemaFacts(api, field, below(name))),
    ...(typeof additionalProperties === "object" ? schemaFacts(api, additionalProperties, below("*")) : []),
    ...(items ? schemaFacts(api, items, `${path}[]`) : []),
    ...[...anyOf, ...oneOf, ...allOf].flatMap((each) => schemaFacts(api, each, path)),
  ]
}

/** Fields that no request can do without: those of an optional object or of a list's items are not among them. */
function requiredFields(api: OpenApi, schema: Schema, path = ""): string[] {
  if (schema.$ref) return requiredFields(api, resolve(api, schema.$ref), path)
  return (schema.required ?? []).flatMap((name) => [
    `${path}${name}`,
    ...requiredFields(api, schema.properties?.[name] ?? {}, `${path}${name}.`),
  ])
}

function resolve(api: OpenApi, reference: string): Schema {
  return api.components.schemas[reference.slice(reference.lastIndexOf("/") + 1)]!
}

/** What Consul's paths answer where `/openapi.json` has no schema; `session` holds the key `lock`. */
const CONSUL_REQUESTS: readonly [method: string, target: string, body?: string][] = [
  ["GET", "/v1/kv/lock"],
  ["GET", "/v1/kv/?recurse"],
  ["GET", "/v1/kv/?keys"],
  ["PUT", "/v1/kv/written", "x"],
  ["PUT", "/v1/txn", '[{"KV":{"Verb":"get","Key":"lock"}}]'],
  ["GET", "/v1/session/list"],
  ["GET", "/v1/session/info/SESSION"],
  ["GET", "/v1/session/node/NODE"],
  ["PUT", "/v1/session/renew/SESSION"],
  ["GET", "/v1/status/leader"],
  ["GET", "/v1/status/peers"],
  ["GET", "/v1/agent/self"],
  ["GET", "/v1/agent/members"],
  ["GET", "/v1/agent/services"],
  ["GET", "/v1/agent/checks"],
  ["GET", "/v1/catalog/datacenters"],
  ["GET", "/v1/catalog/nodes"],
  ["GET", "/v1/catalog/services"],
  ["GET", "/v1/catalog/service/consul"],
  ["GET", "/v1/catalog/node/NODE"],
  ["GET", "/v1/health/node/NODE"],
  ["GET", "/v1/health/service/consul"],
  ["GET", "/v1/health/checks/consul"],
  ["GET", "/v1/health/state/any"],
  ["GET", "/v1/operator/raft/configuration"],
  ["GET", "/v1/operator/autopilot/health"],
]

const INSTANCE = { Name: "billing", Port: 81, Tags: ["v1"], Meta: { team: "a" }, Check: { TTL: "1h" } }

/** Asked while INSTANCE is registered. */
const REGISTRY_TARGETS = [
  "/v1/agent/services",
  "/v1/agent/checks",
  "/v1/agent/service/billing",
  "/v1/catalog/services",
  "/v1/catalog/service/billing",
  "/v1/health/service/billing",
  "/v1/health/checks/billing",
]

export async function consulFacts(ask: Ask, node: string): Promise<string[]> {
  const { ID: session } = JSON.parse(await ask("PUT", "/v1/session/create", '{"Name":"holder","TTL":"60s"}'))
  await ask("PUT", `/v1/kv/lock?acquire=${session}`, "held")
  const facts = ["PUT /v1/session/create: response ID string"]
  for (const [method, target, body] of CONSUL_REQUESTS) {
    const answer = await ask(method, target.replace("SESSION", session).replace("NODE", node), body)
    facts.push(...fieldsOf(JSON.parse(answer)).map((field) => `${method} ${target}: response ${field}`))
  }
  await ask("PUT", "/v1/agent/service/register", JSON.stringify(INSTANCE))
  for (const target of REGISTRY_TARGETS) {
    const fields = fieldsOf(JSON.parse(await ask("GET", target)))
    facts.push(...fields.map((field) => `GET ${target}: response ${field}`))
  }
  return facts
}

export function metricFacts(text: string): string[] {
  const types = [...text.matchAll(/^# TYPE (\S+) (\S+)$/gm)].map(([, name, type]) => `metric ${name}: ${type}`)
  const labels = [...text.matchAll(/^(\w+)\{(.*)\} /gm)].flatMap(([, name, pairs]) =>
    [...pairs!.matchAll(/(\w+)="/g)].map(([, label]) => `metric ${name}: label ${label}`),
  )
  return [...types, ...labels]
}
