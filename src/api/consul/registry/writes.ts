/** The requests that change Consul's service registry. Every node answers them itself. */
import { OvlError } from "../../../base/errors.ts"
import { notRegistered } from "../../../cluster/registry/entries.ts"
import { type CheckFields, type CheckStatus, cutOutput } from "../../../model/registry/records.ts"
import { consulText, unansweredChange } from "../../errors.ts"
import { DATACENTER } from "../cluster/members.ts"
import { decodeSegment, parseBoolean, toText } from "../decode.ts"
import type { ConsulEndpoint, LocalCall } from "../endpoint.ts"
import { withIgnoredFields } from "../ignored-fields.ts"
import { auditedAs, consulJson } from "../respond.ts"
import { Fields, invalid, readString } from "./fields.ts"
import {
  NODE_MAINTENANCE,
  parseEmbeddedChecks,
  parseExternalChecks,
  parseSeparateCheck,
  parseStatus,
  SERVICE_MAINTENANCE_PREFIX,
} from "./parse-check.ts"
import { OWN_ID_PREFIX, parseService, refuseOtherScope } from "./parse-service.ts"

const REGISTRATION_MAX_BYTES = 65_536
/** The size limit of a check update's body. It is large because a long output is truncated rather than refused. */
const UPDATE_MAX_BYTES = 1_048_576

type Handler = (call: LocalCall) => Promise<Response> | Promise<void>

/**
 * Builds a write endpoint. `what` is its name in the audit. If the handler returns nothing, the answer is an empty 200.
 */
function write(path: string, what: string, summary: string, handle: Handler): ConsulEndpoint {
  return {
    path: `/v1/${path}`,
    methods: ["PUT"],
    access: "registering",
    local: true,
    summary,
    changes: { PUT: { what: `registry ${what}`, everyday: what !== "maintenance" } },
    bodyMaxBytes: handle === update ? UPDATE_MAX_BYTES : REGISTRATION_MAX_BYTES,
    async handle(call) {
      try {
        return (await handle(call)) ?? new Response(null)
      } catch (error) {
        throw unansweredChange(error, "outcome_unknown")
      }
    },
  }
}

const TTL_VERBS: Record<string, CheckStatus> = { pass: "passing", warn: "warning", fail: "critical" }

export const registryWrites: ConsulEndpoint[] = [
  write("agent/service/register", "register", "Register a service instance on this node", registerService),
  write("agent/service/deregister/", "deregister", "Remove an instance and its checks", (call) =>
    call.node.registry.deregisterService(notOwn(idOf(call, "service ID"))),
  ),
  write("agent/service/maintenance/", "maintenance", "Begin or end the maintenance of an instance", (call) =>
    maintenance(call, notOwn(idOf(call, "service ID"))),
  ),
  write("agent/maintenance", "maintenance", "Begin or end the maintenance of this node", (call) =>
    maintenance(call, ""),
  ),
  write("agent/check/register", "register-check", "Register a check on this node", registerCheck),
  write("agent/check/deregister/", "deregister-check", "Remove a check", (call) =>
    call.node.registry.deregisterCheck(notOwn(idOf(call, "check ID"))),
  ),
  ...Object.entries(TTL_VERBS).map(([verb, status]) =>
    write(`agent/check/${verb}/`, verb, `Set a TTL check to ${status}`, (call) =>
      call.node.registry.update(notOwn(idOf(call, "check ID")), status, toText(call.query.get("note") ?? "")),
    ),
  ),
  write("agent/check/update/", "update", "Set status and output of a TTL check", update),
  write("catalog/register", "register-external", "Register an external node, a service or checks", registerExternal),
  write("catalog/deregister", "deregister-external", "Remove an external node or an entry of it", deregisterExternal),
]

/** Returns the ID or name in the rest of the request's path. `what` names it in errors. */
export function idOf({ rest }: LocalCall, what: string): string {
  const id = decodeSegment(rest)
  if (!id) throw invalid(id === null ? `Invalid ${what}: malformed encoding` : `Missing ${what}`)
  return id
}

/** Refuses the IDs of ovl's own services and of their checks. */
function notOwn(id: string): string {
  if (!["", "service:", SERVICE_MAINTENANCE_PREFIX].some((prefix) => id.startsWith(prefix + OWN_ID_PREFIX))) return id
  throw new OvlError("forbidden", `${id} belongs to a service of ovl: use \`ovl service\``)
}

/** Reads a boolean query parameter. Returns undefined if it is absent, and `bare` if it has no value. */
function booleanParameter({ query }: LocalCall, name: string, bare?: boolean): boolean | undefined {
  const text = query.get(name)
  if (text === undefined || text === "") return text === "" ? bare : undefined
  const value = parseBoolean(text)
  if (value !== null) return value
  throw invalid(`Invalid value for ${name}: ${JSON.stringify(toText(text))}`)
}

const stored = (fields: Fields) => withIgnoredFields(new Response(null), fields.ignored)

async function registerService(call: LocalCall): Promise<Response> {
  const fields = Fields.of(call.body)
  const service = parseService(fields, "Name")
  const checks = parseEmbeddedChecks(fields, service)
  for (const { check } of checks) notOwn(check.CheckID)
  await call.node.registry.register(service, checks, booleanParameter(call, "replace-existing-checks", true))
  return auditedAs(service.ID, stored(fields))
}

async function registerCheck({ node, body }: LocalCall): Promise<Response> {
  const fields = Fields.of(body)
  const spec = parseSeparateCheck(fields)
  for (const id of [spec.check.ServiceID, spec.check.CheckID]) notOwn(id)
  await node.registry.register(null, [spec])
  return auditedAs(spec.check.CheckID, stored(fields))
}

async function update(call: LocalCall): Promise<Response> {
  const fields = Fields.of(call.body)
  const id = notOwn(idOf(call, "check ID"))
  await call.node.registry.update(id, parseStatus(fields.text("Status")), fields.text("Output"))
  return stored(fields)
}

/** Sets or ends maintenance mode on a service instance, or on the node if `serviceId` is empty. */
async function maintenance(call: LocalCall, serviceId: string): Promise<void> {
  const { registry } = call.node
  const isEnabled = booleanParameter(call, "enable")
  if (isEnabled === undefined) throw invalid("Missing value for enable")
  if (serviceId && !(await registry.read()).instance(serviceId)) throw notRegistered("service", serviceId)
  const id = serviceId ? SERVICE_MAINTENANCE_PREFIX + serviceId : NODE_MAINTENANCE
  if (!isEnabled) return registry.deregisterCheck(id)
  const subject = serviceId ? "service" : "node"
  const noReason = `Maintenance mode is enabled for this ${subject}, but no reason was provided. This is a default message.`
  const check: CheckFields = {
    CheckID: id,
    Name: serviceId ? "Service Maintenance Mode" : "Node Maintenance Mode",
    Status: "critical",
    Notes: cutOutput(toText(call.query.get("reason") || noReason)),
    Output: "",
    ServiceID: serviceId,
    Type: "maintenance",
    Definition: {},
  }
  await registry.register(null, [{ check, run: {} }])
}

/** Runs a change of an external node and answers `true`. A request for another datacenter is refused. */
async function changeExternal(call: LocalCall, change: (fields: Fields, name: string) => Promise<unknown>) {
  const fields = Fields.of(call.body)
  if (![DATACENTER, ""].includes(fields.text("Datacenter"))) return consulText(500, "No path to datacenter")
  refuseOtherScope(fields)
  const name = fields.name("Node")
  if (name === "") throw invalid("Must provide node")
  await change(fields, name)
  return auditedAs(name, withIgnoredFields(consulJson(true, call.pretty), fields.ignored))
}

function registerExternal(call: LocalCall): Promise<Response> {
  return changeExternal(call, (fields, Node) => {
    const Address = fields.name("Address")
    const keepsNode = fields.flag("SkipNodeUpdate")
    if (Address === "" && !keepsNode) throw invalid("Must provide address if SkipNodeUpdate is not set")
    const TaggedAddresses = fields.map("TaggedAddresses", readString)
    const node = { ID: fields.name("ID"), Node, Address, TaggedAddresses, Meta: fields.map("NodeMeta", readString) }
    const service = fields.isSet("Service") ? parseService(fields.object("Service")!, "Service") : null
    const checks = parseExternalChecks(fields)
    return call.node.cluster.registerExternal({ node, keepsNode, service, checks })
  })
}

function deregisterExternal(call: LocalCall): Promise<Response> {
  return changeExternal(call, (fields, name) => {
    const serviceId = notOwn(fields.name("ServiceID"))
    const checkId = notOwn(fields.name("CheckID"))
    return call.node.cluster.deregisterExternal({ name, serviceId, checkId })
  })
}
