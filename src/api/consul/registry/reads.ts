/**
 * The reads of Consul's `/v1/agent/` about this node's registrations. They are answered from memory, without a server.
 */
import type { Registered } from "../../../agent/registry/local-registry.ts"
import { foldName } from "../../../model/names.ts"
import { notRegistered } from "../../../cluster/registry/entries.ts"
import { type CheckFields, checkJson, type ServiceDefinition, worstStatus } from "../../../model/registry/records.ts"
import { forEachInSlices } from "../../../linux/runtime/slices.ts"
import { DEFAULT_TENANT } from "../../../model/tenants/tenant.ts"
import { reaches } from "../../access.ts"
import { consulText } from "../../errors.ts"
import type { ConsulEndpoint, LocalCall } from "../endpoint.ts"
import { compileFilter } from "../filter/filter.ts"
import { SHAPES } from "../filter/shapes.ts"
import { consulJson, jsonText } from "../respond.ts"
import { idOf } from "./writes.ts"

const HEALTH_CODES = { passing: 200, warning: 429, critical: 503 }
/** The empty registry that other tenants see, because all registrations belong to `default`. */
const NOTHING: Registered = { instance: () => undefined, instances: () => [], checks: () => [] }

function read(
  path: string,
  summary: string,
  handle: (call: LocalCall, registered: Registered) => Response | Promise<Response>,
): ConsulEndpoint {
  const common = { methods: ["GET"] as "GET"[], access: "reading", local: true, bodyMaxBytes: 0 } as const
  return {
    ...common,
    path: `/v1/agent/${path}`,
    summary,
    handle: async (call) =>
      handle(call, reaches(call.caller, DEFAULT_TENANT) ? await call.node.registry.read() : NOTHING),
  }
}

/**
 * The endpoints that read this node's registrations. They must follow `registryWrites` in `CONSUL_ENDPOINTS`:
 * `agent/service/` is a prefix of those paths.
 */
export const registryReads: ConsulEndpoint[] = [
  read("services", "The service instances of this node", (call, registered) =>
    byId(call, registered.instances(), "service", ({ ID }) => ID),
  ),
  read("checks", "The checks of this node", (call, registered) => {
    const checks = registered.checks().map((check) => checkOf(call, registered, check))
    return byId(call, checks, "check", ({ CheckID }) => CheckID)
  }),
  read("service/", "One service instance of this node", (call, registered) =>
    consulJson(instanceOf(call, registered), call.pretty),
  ),
  read("health/service/id/", "The health of one instance of this node", (call, registered) => {
    const health = healthOf(call, registered, instanceOf(call, registered))
    return healthAnswer(call, [health], health)
  }),
  read("health/service/name/", "The health of this node's instances of a service", (call, registered) => {
    const name = idOf(call, "service name")
    const instances = registered.instances().filter(({ Service }) => foldName(Service) === foldName(name))
    if (instances.length === 0) return consulText(404, `Unknown service name ${JSON.stringify(name)}`)
    const all = instances.map((service) => healthOf(call, registered, service))
    return healthAnswer(call, all, all)
  }),
]

async function byId<T extends object>(
  { query, pretty }: LocalCall,
  items: T[],
  shape: "service" | "check",
  idOfItem: (item: T) => string,
): Promise<Response> {
  const filter = await compileFilter(query.get("filter"), SHAPES[shape])
  const selected = filter ? await filter.select(items) : items
  const properties: string[] = []
  await forEachInSlices(selected, (item) =>
    properties.push(`${JSON.stringify(idOfItem(item))}:${JSON.stringify(item)}`),
  )
  return jsonText(`{${properties.join(",")}}`, pretty)
}

function instanceOf(call: LocalCall, registered: Registered): ServiceDefinition {
  const id = idOf(call, "service ID")
  const service = registered.instance(id)
  if (service) return service
  throw notRegistered("service", id)
}

function checkOf({ node }: LocalCall, registered: Registered, check: CheckFields) {
  return checkJson(node.name, check, registered.instance(check.ServiceID))
}

/** Returns an instance's health, which includes the checks of its node. */
function healthOf(call: LocalCall, registered: Registered, service: ServiceDefinition) {
  const checks = [...registered.checks(""), ...registered.checks(service.ID)]
  const Checks = checks.map((check) => checkOf(call, registered, check))
  return { AggregatedStatus: worstStatus(checks), Service: service, Checks }
}

function healthAnswer({ query, pretty, request }: LocalCall, all: ReturnType<typeof healthOf>[], body: unknown) {
  const status = worstStatus(all.map(({ AggregatedStatus }) => ({ Status: AggregatedStatus })))
  const isText = query.has("format") ? query.get("format") === "text" : request.headers.get("accept") === "text/plain"
  return isText
    ? consulText(HEALTH_CODES[status], status)
    : jsonText(JSON.stringify(body), pretty, {}, HEALTH_CODES[status])
}
