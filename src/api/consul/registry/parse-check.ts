/** Parses the checks in a request. Errors: `registration_invalid`. */
import {
  CHECK_STATUSES,
  type CheckFields,
  type CheckSpec,
  type CheckStatus,
  cutOutput,
  type HttpProbe,
  INSTANCE_CHECKS_MAX,
  type ProbeSettings,
  SERF_HEALTH,
  type ServiceDefinition,
} from "../../../model/registry/records.ts"
import { hostOfUrl, whyNotProbed } from "../../../model/registry/targets.ts"
import { tcpPortNamed } from "../../../linux/net/port-names.ts"
import { isHostPort, parseAddress } from "../../../transport/address.ts"
import { formatDuration } from "../decode.ts"
import { Fields, invalid, listOf, readString } from "./fields.ts"
import { refuseOtherScope } from "./parse-service.ts"

const INTERVAL_MIN_MS = 1_000
const TIMEOUT_DEFAULT_MS = 10_000
/** The longest interval and timeout of a probe, which stays below the limit of a timer. */
const PROBE_TIME_MAX_MS = 7 * 86_400_000
const SCRIPT_FIELDS = ["Args", "ScriptArgs", "Script", "DockerContainerID"]
const UNSUPPORTED_FIELDS = ["GRPC", "H2PING", "UDP", "OSService", "AliasNode", "AliasService", "TCPUseTLS"]
/** Matches an HTTP method or a header's name (a token of RFC 9110, 5.6.2). */
const TOKEN = /^[!#$%&'*+.^_`|~0-9A-Za-z-]+$/

export const NODE_MAINTENANCE = "_node_maintenance"
export const SERVICE_MAINTENANCE_PREFIX = "_service_maintenance:"

type Identity = Pick<CheckFields, "CheckID" | "Name" | "ServiceID">

/** Parses `Check` and `Checks` of `agent/service/register`. */
export function parseEmbeddedChecks(request: Fields, { ID, Service }: ServiceDefinition): CheckSpec[] {
  return parseAll(request, (fields, position, count) => {
    const CheckID = fields.name("CheckID") || (count === 1 ? `service:${ID}` : `service:${ID}:${position}`)
    return parseRunCheck(fields, { CheckID, Name: fields.text("Name") || `Service '${Service}' check`, ServiceID: ID })
  })
}

/** The body of `agent/check/register`. */
export function parseSeparateCheck(fields: Fields): CheckSpec {
  const Name = fields.name("Name")
  if (Name === "") throw invalid("Missing check name")
  const CheckID = fields.name("ID") || fields.name("CheckID") || Name
  return parseRunCheck(fields, { CheckID, Name, ServiceID: fields.name("ServiceID") })
}

/** Parses `Check` and `Checks` of `catalog/register`, which are stored and never run. */
export function parseExternalChecks(request: Fields): CheckSpec[] {
  return parseAll(request, (fields) => {
    const CheckID = fields.name("CheckID") || fields.name("Name")
    if (CheckID === "") throw invalid("Missing check name: CheckID or Name is required")
    if (![request.name("Node").toLowerCase(), ""].includes(fields.name("Node").toLowerCase()))
      throw invalid(`Invalid check ${JSON.stringify(CheckID)}: its Node is not that of the request`)
    const identity = { CheckID, Name: fields.text("Name"), ServiceID: fields.name("ServiceID") }
    const Definition = shownDefinition(fields.object("Definition") ?? new Fields({}))
    const check = { ...commonFields(fields, identity, fields.text("Type")), Definition }
    return { check: { ...check, Output: cutOutput(fields.text("Output")) }, run: {} }
  })
}

function parseAll(request: Fields, parse: (fields: Fields, position: number, count: number) => CheckSpec): CheckSpec[] {
  const single = request.object("Check")
  const all = [...(single && !single.isEmpty ? [single] : []), ...request.list("Checks", request.child)]
  if (all.length > INSTANCE_CHECKS_MAX) throw invalid(`Invalid checks: more than ${INSTANCE_CHECKS_MAX}`)
  const checks = all.map((fields, index) => parse(fields, index + 1, all.length))
  const byId = new Map(checks.map((spec) => [spec.check.CheckID, spec]))
  if (checks.some((spec) => !Bun.deepEquals(spec, byId.get(spec.check.CheckID))))
    throw invalid("Invalid checks: two different ones have the same CheckID")
  return [...byId.values()]
}

export function parseStatus(text: string): CheckStatus {
  const status = CHECK_STATUSES.find((each) => each === text)
  if (!status) throw invalid(`Invalid check status ${JSON.stringify(text)}: use passing, warning or critical`)
  return status
}

function commonFields(fields: Fields, { CheckID, Name, ServiceID }: Identity, Type: string): CheckFields {
  refuseOtherScope(fields)
  const Status = parseStatus(fields.text("Status") || "critical")
  return { CheckID, Name, Status, Notes: fields.text("Notes"), Output: "", ServiceID, Type, Definition: {} }
}

function parseRunCheck(fields: Fields, identity: Identity): CheckSpec {
  const id = identity.CheckID
  if ([SERF_HEALTH, NODE_MAINTENANCE].includes(id) || id.startsWith(SERVICE_MAINTENANCE_PREFIX))
    throw invalid(`Invalid check ID "${id}": it is reserved`)
  if (SCRIPT_FIELDS.some((name) => fields.isSet(name)))
    throw invalid("script checks are not supported: use an HTTP, TCP or TTL check")
  const unsupported = UNSUPPORTED_FIELDS.find((name) => fields.isSet(name))
  if (unsupported) throw invalid(`${unsupported} is not supported: use an HTTP, TCP or TTL check`)
  const ttlMs = fields.duration("TTL")
  // If both HTTP and TCP are set, Consul runs the HTTP check.
  const probed = (fields.text("HTTP") && "http") || (fields.text("TCP") && "tcp")
  if (probed ? ttlMs > 0 : ttlMs === 0) throw invalid("Invalid check: exactly one of TTL, HTTP and TCP is required")
  const type = probed || "ttl"
  if (type === "ttl" && fields.duration("Interval") > 0) throw invalid("Invalid check: TTL and Interval are both set")
  const deregisterAfterMs = fields.duration("DeregisterCriticalServiceAfter") || undefined
  const kind = type === "ttl" ? { ttlMs } : { probe: parseProbe(fields) }
  return { check: commonFields(fields, identity, type), run: { ...kind, deregisterAfterMs } }
}

function parseProbe(fields: Fields): ProbeSettings {
  const intervalMs = fields.duration("Interval")
  if (intervalMs === 0) throw invalid("Invalid check: Interval is required for HTTP and TCP")
  const critical = fields.threshold("FailuresBeforeCritical")
  const warning = fields.threshold("FailuresBeforeWarning") || critical
  if (warning > Math.max(1, critical))
    throw invalid("Invalid check: FailuresBeforeWarning exceeds FailuresBeforeCritical")
  return {
    target: fields.isSet("HTTP") ? parseHttp(fields) : parseTcp(fields.text("TCP")),
    intervalMs: Math.min(Math.max(intervalMs, INTERVAL_MIN_MS), PROBE_TIME_MAX_MS),
    timeoutMs: Math.min(fields.duration("Timeout") || TIMEOUT_DEFAULT_MS, PROBE_TIME_MAX_MS),
    thresholds: { passing: fields.threshold("SuccessBeforePassing"), warning, critical },
  }
}

function parseTcp(text: string): string {
  // An empty host means localhost, and a port may be a service name, as in Go.
  const target = text
    .replace(/^:/, "localhost:")
    .replace(/(?<=:)[a-z][^:\]]*$/i, (name) => String(tcpPortNamed(name) ?? name))
  if (!isHostPort(target)) throw invalid(`Invalid check: TCP ${JSON.stringify(text)} is not HOST:PORT`)
  checkHost(parseAddress(target).host)
  return target
}

/** Parses an HTTP check. No error message repeats the URL or a header's value, which may hold secrets. */
function parseHttp(fields: Fields): HttpProbe {
  const text = fields.text("HTTP").replace(/^(https?:\/\/([^/]*@)?)(?=:\d+([/?#]|$))/i, "$1localhost")
  const url = URL.parse(text)
  if (!url || !/^https?:$/.test(url.protocol)) throw invalid("Invalid check: HTTP is not an http or https URL")
  checkHost(hostOfUrl(url))
  const method = fields.text("Method") || "GET"
  if (!TOKEN.test(method)) throw invalid(`Invalid check: Method ${JSON.stringify(method)}`)
  const headers = fields.map("Header", (name, values) => listOf(name, values, readString))
  for (const [name, values] of Object.entries(headers))
    if (!TOKEN.test(name) || values.some((value) => /[\0\r\n]/.test(value)))
      throw invalid(`Invalid check: Header ${JSON.stringify(name)} has an invalid name or value`)
  return {
    url: text,
    method,
    headers,
    body: fields.text("Body"),
    skipVerify: fields.flag("TLSSkipVerify"),
    serverName: fields.name("TLSServerName"),
    followsRedirects: !fields.flag("DisableRedirects"),
  }
}

function checkHost(host: string): void {
  const why = whyNotProbed(host)
  if (why) throw invalid(`Invalid check: ${why}`)
}

/** Returns the definition's fields that are set, without `Header`, `Body` and the password of the URL. */
function shownDefinition(fields: Fields): CheckFields["Definition"] {
  const texts = ["HTTP", "Method", "TLSServerName", "TCP", "UDP", "GRPC", "OSService"]
  const flags = ["TLSSkipVerify", "TCPUseTLS", "GRPCUseTLS", "DisableRedirects"]
  const durations = ["Interval", "Timeout", "TTL", "DeregisterCriticalServiceAfter"]
  const values = [
    ...texts.map((name) => [name, fields.text(name).replace(/(\/\/[^/:]*:)[^/]*@/, "$1xxxxx@")] as const),
    ...flags.map((name) => [name, fields.flag(name)] as const),
    ...durations.map((name) => [name, fields.duration(name) > 0 && formatDuration(fields.duration(name))] as const),
  ]
  return Object.fromEntries(values.filter(([, value]) => value))
}
