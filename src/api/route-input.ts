/**
 * The query, the body and the tenant of a request, checked against its route. A request that may change something is
 * refused if a part of it that may be a restriction would be dropped.
 */
import * as z from "zod"
import { OvlError } from "../base/errors.ts"
import { foldName } from "../model/names.ts"
import { ALL_TENANTS, DEFAULT_TENANT } from "../model/tenant.ts"
import { readJson } from "./body.ts"
import { schemaError } from "./errors.ts"
import { queryOf } from "./request-context.ts"

const TENANT_HEADER = "X-Ovl-Tenant"
const NO_PARAMETERS = z.strictObject({})
/** A caller may expect these fields to restrict any change. */
const RESTRICTIONS = ["tenant", "tenants", "dryRun"]

export interface InputRules {
  body?: z.ZodType | undefined
  bodyMaxBytes: number
  query?: z.ZodObject | undefined
  /** False for a plain read, in which the last of several values counts. */
  mayChange: boolean
  /** The route acts on all tenants unless one is named, as those that grant access do. */
  spansTenants?: true | undefined
}

export interface RouteInput {
  query: Record<string, unknown>
  body: unknown
  /** The tenant that the body, the query or the header names, as it is spelt there. */
  tenant: string | undefined
}

/** Errors: query_invalid (usage), request_invalid (invalid), and those of `readJson`. */
export async function readInput(rules: InputRules, request: Request, target: string): Promise<RouteInput> {
  // The access rules have handled the parameter `token`.
  const pairs = [...new URLSearchParams(queryOf(target))].filter(([name]) => name !== "token")
  const { tenant: inQuery, ...parameters } = Object.fromEntries(pairs)
  const query = checkQuery(parameters, rules.query)
  const inHeader = request.headers.get(TENANT_HEADER) ?? undefined
  if (!rules.mayChange) return { query, body: undefined, tenant: inQuery ?? inHeader }
  refuseRepeated(pairs, parameters, rules.query)
  const json = request.method === "GET" ? {} : await readJson(request, rules.bodyMaxBytes)
  if (!rules.body) {
    const tenant = inQuery ?? inHeader ?? (rules.spansTenants ? ALL_TENANTS : DEFAULT_TENANT)
    refuseRestrictions(json, { ...query, tenant }, Object.keys(rules.query?.shape ?? {}))
  }
  const body = rules.body && checkBody(json, rules.body)
  return { query, body, tenant: namedTenant(body, inQuery, inHeader, rules.spansTenants === true) }
}

function checkQuery(parameters: object, schema: z.ZodObject = NO_PARAMETERS): Record<string, unknown> {
  const parsed = schema.safeParse(parameters)
  if (!parsed.success) throw schemaError(parsed.error, "query", "query_invalid", "usage")
  return parsed.data
}

function checkBody(json: unknown, schema: z.ZodType): unknown {
  const parsed = schema.safeParse(json)
  if (!parsed.success) throw schemaError(parsed.error, "request", "request_invalid", "invalid")
  return parsed.data
}

/** A parameter may be repeated with the same meaning, as in `force=1&force=true`. `last` has the last value of each. */
function refuseRepeated(pairs: [string, string][], last: object, schema: z.ZodObject | undefined): void {
  const meaningOf = (name: string, text: string) =>
    name === "tenant" ? foldName(text) : checkQuery({ ...last, [name]: text }, schema)[name]
  for (const [name, repeats] of Map.groupBy(pairs, ([name]) => name)) {
    if (repeats.length === 1) continue
    const [first, ...others] = repeats.map(([, text]) => meaningOf(name, text))
    if (others.every((other) => Bun.deepEquals(other, first))) continue
    throw new OvlError("query_invalid", `query refused: ${name}: given several times with different values`, {
      hint: "give it once",
    })
  }
}

/**
 * A route that reads no body ignores it, unless a field of it could be meant to restrict the change: a tenant, a dry run,
 * or one of the route's `parameters` with another value than in `query`. An ignored `force: true` only removes less.
 */
function refuseRestrictions(json: unknown, query: Record<string, unknown>, parameters: readonly string[]): void {
  const spelling = (name: string) => name.toLowerCase().replaceAll(/[-_]/g, "")
  const restrictions = new Map([...RESTRICTIONS, ...parameters].map((name) => [spelling(name), name]))
  for (const [field, value] of Object.entries(json ?? {})) {
    const name = restrictions.get(spelling(field))
    if (name === undefined || value === (query[name] ?? false) || (name === "force" && value === true)) continue
    throw new OvlError("request_invalid", `request refused: ${field}: this route takes no body`, {
      kind: "invalid",
      hint: "leave the body out; /openapi.json has the parameters of the query",
    })
  }
}

/** The fields with which the body of any route names tenants. */
const tenantFieldsSchema = z.object({ tenant: z.string().optional(), tenants: z.array(z.string()).optional() })

/**
 * The body wins over the query, and the query over the header, but never by widening a tenant to `*`. If `mustAgree`,
 * they may only narrow a `*`.
 */
function namedTenant(
  body: unknown,
  inQuery: string | undefined,
  inHeader: string | undefined,
  mustAgree: boolean,
): string | undefined {
  const requireWithin = (tenant: string, place: string, outer: string | undefined, outerPlace: string) => {
    if (outer === undefined || outer === ALL_TENANTS || foldName(outer) === foldName(tenant)) return
    if (!mustAgree && tenant !== ALL_TENANTS) return
    const why = `${outerPlace} names ${JSON.stringify(outer)}, but ${place} ${JSON.stringify(tenant)}`
    throw new OvlError("query_invalid", `query refused: tenant: ${why}`, { hint: "name the tenant in one place" })
  }
  const { tenant: inBody, tenants = [] } = tenantFieldsSchema.safeParse(body).data ?? {}
  for (const name of inBody === undefined ? tenants : [inBody]) {
    requireWithin(name, "the body", inQuery, "the query")
    requireWithin(name, "the body", inHeader, TENANT_HEADER)
  }
  if (inQuery !== undefined) requireWithin(inQuery, "the query", inHeader, TENANT_HEADER)
  return inBody ?? inQuery ?? inHeader
}
