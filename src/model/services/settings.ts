/**
 * The settings of a service, as users write them and as they are stored. This file avoids zod, so that the command line
 * can check them too.
 */
import { type Hint, type OvlError, SubjectError } from "../../base/errors.ts"
import { PORT_MAX } from "../../base/limits.ts"
import { canonicalIp } from "../addresses/ip.ts"
import { formatPortMapping, formatPortRange, type PortMapping, publishOption } from "../ports/port-mapping-text.ts"
import { mappingsOverlap, parsePortMapping, parsePortRange } from "../ports/port-mapping.ts"
import { ANY_SOURCE, parseSources } from "../ports/sources.ts"
import { HELLO_PORT, TUNNEL_PORT } from "../tunnel/addresses.ts"
import { isNameSelector, parseSelector } from "./selector.ts"
import type { MemberSettings, ServiceRecord, ServiceUpdate } from "./service.ts"

export const SERVICES_MAX = 10_000
/** The most ports of one service, and also the most published ports. A range counts as one. */
export const SERVICE_PORTS_MAX = 64
/**
 * The most ports in the ranges of one network's services, and also in the published ranges of all services. Each of
 * these ports may need an element of a set in the kernel.
 */
export const RANGED_PORTS_MAX = 32_768
export const CHECK_INTERVAL_DEFAULT_MS = 2_000
export const CHECK_INTERVAL_MIN_MS = 100
export const CHECK_INTERVAL_MAX_MS = 3_600_000
/** The longest default timeout of a check, so that a silent member does not hold a socket for a whole long interval. */
const CHECK_TIMEOUT_DEFAULT_MAX_MS = 10_000
const CHECK_TIMEOUT_MIN_MS = 10
export const CHECK_TIMEOUT_MAX_MS = 60_000
export const CHECK_FAILURES_MAX = 100
const CHECK_PATH_MAX_CHARS = 1_024
/** Matches a check's host, which becomes an HTTP header: a domain name (RFC 1035, 2.3.4) with an optional port. */
const CHECK_HOST = /^[\w.-]{1,253}(:\d{1,5})?$/
const TUNNEL_PORTS = {
  protocol: "udp",
  address: null,
  hostPort: TUNNEL_PORT,
  count: HELLO_PORT - TUNNEL_PORT + 1,
} as const

export type ServiceSettings = MemberSettings & Pick<ServiceRecord, "intervalMs" | "publish" | OptionKey>
export type ServicePort = ServiceRecord["ports"][number]
export type SettingsRequest = Omit<ServiceUpdate, "vip" | "vip6" | "keepConnections">

/** The options that a service's record has only if they are set, each with the value that resets it. */
const RESET_VALUES = {
  publishFrom: [ANY_SOURCE],
  checkTimeoutMs: 0,
  checkFailures: 1,
  checkHost: "none",
  checkPort: 0,
  affinity: "none",
  prefer: "none",
} as const
type OptionKey = keyof typeof RESET_VALUES
const OPTION_KEYS = Object.keys(RESET_VALUES) as OptionKey[]

/** Completes a request, so that as an update it resets the options that the service has and the request lacks. */
export function withDefaults<Request extends SettingsRequest>(
  request: Request,
  service: Pick<SettingsRequest, OptionKey>,
): Request {
  const dropped = OPTION_KEYS.filter((key) => request[key] === undefined && service[key] !== undefined)
  return { ...request, ...Object.fromEntries(dropped.map((key) => [key, RESET_VALUES[key]])) }
}

/** A probe of a member's port. */
export interface Check {
  kind: "tcp" | "http"
  port: number
  /** The request's path. Only an HTTP check has `path`, `isTls` and `host`. */
  path?: string
  isTls?: boolean
  host?: string
}

type CheckSettings = Omit<MemberSettings, "select">

/** Returns the probe that the settings describe, or null if members are not probed. */
export function checkOf({ check = "tcp", checkHost, checkPort, ports }: CheckSettings): Check | null {
  const tcp = ports.filter(({ protocol }) => protocol === "tcp")
  // A single port is preferred, because programs open the ports of a range on demand.
  const port = checkPort ?? (tcp.find(({ count }) => count === undefined) ?? tcp[0])?.target
  if (check === "none" || port === undefined) return null
  if (check === "tcp") return { kind: "tcp", port }
  const path = check.slice(check.indexOf(":") + 1)
  return { kind: "http", port, path, ...(check.startsWith("https:") && { isTls: true }), host: checkHost }
}

/** Returns the service's check as text, with the default filled in. */
export function checkText(settings: CheckSettings): string {
  return checkOf(settings) ? (settings.check ?? "tcp") : "none"
}

export function checkTimeoutMs(settings: Pick<ServiceSettings, "intervalMs" | "checkTimeoutMs">): number {
  return settings.checkTimeoutMs ?? Math.min(settings.intervalMs, CHECK_TIMEOUT_DEFAULT_MAX_MS)
}

/** Returns the settings of a new service. It throws the errors of `changedSettings`. */
export function newSettings(name: string, request: SettingsRequest): ServiceSettings {
  if (request.select === undefined && !isNameSelector(name))
    throw serviceInvalid(`service ${name}`, "cannot select its own name", "choose another name, or add --select")
  const defaults = { ports: [], select: name, intervalMs: CHECK_INTERVAL_DEFAULT_MS, publish: [] }
  return changedSettings(name, defaults, request)
}

/**
 * Applies a request to a service's settings and validates the result. Errors: service_invalid, selector_invalid,
 * subnet_invalid, port_mapping_invalid (usage).
 */
export function changedSettings(name: string, before: ServiceSettings, request: SettingsRequest): ServiceSettings {
  const { select = before.select, check = before.check, intervalMs = before.intervalMs } = request
  const ports = request.ports?.map((each) => parseServicePort(portText(each))) ?? before.ports
  const publish = request.publish?.map(parsePortMapping) ?? before.publish
  const options = changedOptions(before, request)
  const settings = { ports, select, ...(check !== undefined && { check }), intervalMs, publish, ...options }
  parseSelector(select)
  const fault =
    portsFault(ports) ??
    checkFault(settings) ??
    checkTargetFault(settings) ??
    checkLimitsFault(settings) ??
    publishFault(settings)
  if (fault) throw serviceInvalid(`service ${name}`, ...fault)
  return settings
}

/**
 * Returns the options after a request; each is undefined if it has its default. A new kind of check drops the former
 * check's options that do not apply to it.
 */
function changedOptions(before: ServiceSettings, request: SettingsRequest) {
  const keptHost = request.check === "tcp" || request.check === "none" ? undefined : before.checkHost
  const kept: Partial<ServiceSettings> = request.check === "none" ? {} : before
  const {
    checkHost = keptHost,
    checkPort = kept.checkPort,
    affinity = before.affinity,
    prefer = before.prefer,
  } = request
  const { checkTimeoutMs = kept.checkTimeoutMs, checkFailures = kept.checkFailures } = request
  return {
    checkHost: checkHost === RESET_VALUES.checkHost ? undefined : checkHost,
    checkPort: checkPort === RESET_VALUES.checkPort ? undefined : checkPort,
    checkTimeoutMs: checkTimeoutMs === RESET_VALUES.checkTimeoutMs ? undefined : checkTimeoutMs,
    checkFailures: checkFailures === RESET_VALUES.checkFailures ? undefined : checkFailures,
    affinity: affinity === RESET_VALUES.affinity ? undefined : affinity,
    prefer: prefer === RESET_VALUES.prefer ? undefined : prefer,
    publishFrom: request.publishFrom ? parseSources(request.publishFrom) : before.publishFrom,
  }
}

function portText(port: NonNullable<SettingsRequest["ports"]>[number]): string {
  if (typeof port !== "object") return `${port}`
  return formatServicePort({ ...port, target: port.target ?? port.port, protocol: port.protocol ?? "tcp" })
}

/** Parses `PORT[:TARGET][/udp]`, where both ports may be ranges. Errors: service_invalid (usage). */
function parseServicePort(text: string): ServicePort {
  const match = /^(\d{1,5}(?:-\d{1,5})?)(?::(\d{1,5}(?:-\d{1,5})?))?(?:\/(tcp|udp))?$/.exec(text.toLowerCase())
  const hint = { correction: "write PORT[:TARGET][/udp], such as 80, 80:8080, 53/udp or 9000-9009" }
  if (!match) throw serviceInvalid(`port ${JSON.stringify(text)}`, "malformed", hint)
  const invalid = (why: string) => serviceInvalid(`port ${text}`, why, hint)
  const { first: port, count } = parsePortRange(match[1]!, invalid)
  const targets = parsePortRange(match[2] ?? match[1]!, invalid)
  if (count !== targets.count) throw invalid(`${count} ports cannot map to ${targets.count}`)
  return { port, target: targets.first, protocol: match[3] === "udp" ? "udp" : "tcp", ...(count > 1 && { count }) }
}

export function formatServicePort({ port, target, protocol, count = 1 }: ServicePort): string {
  return `${formatPortRange(port, count)}${target === port ? "" : `:${formatPortRange(target, count)}`}/${protocol}`
}

/** Returns this port or range with its own target, if one entry of the service's ports contains all of it. */
export function findPort(
  { ports }: Pick<ServiceSettings, "ports">,
  { port, protocol, count = 1 }: Omit<ServicePort, "target">,
): ServicePort | undefined {
  const found = ports.find(
    (each) => each.protocol === protocol && each.port <= port && port + count - 1 <= lastPort(each),
  )
  return found && { port, target: found.target + port - found.port, protocol, ...(count > 1 && { count }) }
}

/** Returns the parts of a service's ports that lie within a range, each with its own target. */
export function portsWithin(
  ports: readonly ServicePort[],
  { protocol, first, last }: { protocol: string; first: number; last: number },
): ServicePort[] {
  return ports.flatMap((each) => {
    const port = Math.max(first, each.port)
    const count = Math.min(last, lastPort(each)) - port + 1
    return each.protocol === protocol && count > 0 ? findPort({ ports: [each] }, { ...each, port, count })! : []
  })
}

export function lastPort({ port, count = 1 }: Pick<ServicePort, "port" | "count">): number {
  return port + count - 1
}

/** Returns the members' side of a service's port or range. */
export function targetRange({ protocol, target, count = 1 }: ServicePort) {
  return { protocol, first: target, last: target + count - 1 }
}

/** Returns the number of ports in the ranges of the list. Single ports do not count. */
export function rangedPorts(ports: readonly { count?: number | undefined }[]): number {
  return ports.reduce((sum, { count = 1 }) => sum + (count > 1 ? count : 0), 0)
}

/** The addresses that a request or a view of a service has, as canonical text. */
export function vipsOf({ vip, vip6 }: { vip?: string; vip6?: string | null }): string[] {
  return [...new Set([vip, vip6].flatMap((each) => (each ? (canonicalIp(each) ?? each) : [])))]
}

type Fault = [why: string, hint: Hint] | undefined

function portsFault(ports: ServicePort[]): Fault {
  if (ports.length === 0) return ["a port is required", "add --port PORT[:TARGET][/udp]"]
  if (ports.length > SERVICE_PORTS_MAX)
    return [`more than ${SERVICE_PORTS_MAX} ports`, "split it into several services"]
  if (rangedPorts(ports) > RANGED_PORTS_MAX)
    return [`its ranges have more than ${RANGED_PORTS_MAX} ports`, "shorten them"]
  const [twice] = ports.flatMap((each, at) =>
    portsWithin(ports.slice(0, at), { protocol: each.protocol, first: each.port, last: lastPort(each) }),
  )
  return twice && [`port ${twice.port}/${twice.protocol} is given twice`, "a port has one target"]
}

function checkFault(settings: ServiceSettings): Fault {
  const { check, intervalMs } = settings
  if (intervalMs < CHECK_INTERVAL_MIN_MS || intervalMs > CHECK_INTERVAL_MAX_MS)
    return [`the interval ${intervalMs}ms is out of range`, "choose one from 100ms to 1h"]
  if (check === undefined || check === "none") return undefined
  // The path may only have printable characters without spaces, because it becomes part of an HTTP request line.
  if (!/^(tcp|https?:\/(?!\/)[!-~]*)$/.test(check) || check.length > CHECK_PATH_MAX_CHARS)
    return [
      `check ${JSON.stringify(check)}: malformed`,
      { correction: "write tcp, none, or http:/PATH such as http:/healthz, also with https" },
    ]
  if (checkOf(settings)) return undefined
  return [`check ${check} needs a TCP port`, "add one, give --check-port, or use --check none"]
}

function checkTargetFault(settings: ServiceSettings): Fault {
  const { checkHost, checkPort } = settings
  const check = checkOf(settings)
  if (checkPort !== undefined && (checkPort < 1 || checkPort > PORT_MAX))
    return [`the check's port ${checkPort} is out of range`, `choose one from 1 to ${PORT_MAX}`]
  if (checkPort !== undefined && !check) return ["--check-port has no effect with --check none", "leave one out"]
  if (checkHost === undefined) return undefined
  if (!CHECK_HOST.test(checkHost))
    return [
      `the check's host ${JSON.stringify(checkHost)} is malformed`,
      { correction: "write a name such as example.org" },
    ]
  return check?.path ? undefined : ["--check-host needs a check by HTTP", "add --check http:/PATH or https:/PATH"]
}

function checkLimitsFault(settings: ServiceSettings): Fault {
  const { checkTimeoutMs: timeoutMs, checkFailures: failures } = settings
  if (timeoutMs !== undefined && (timeoutMs < CHECK_TIMEOUT_MIN_MS || timeoutMs > CHECK_TIMEOUT_MAX_MS))
    return [`the check's timeout ${timeoutMs}ms is out of range`, "choose one from 10ms to 1m"]
  if (failures !== undefined && (failures < 1 || failures > CHECK_FAILURES_MAX))
    return [`the number of failures ${failures} is out of range`, `choose one from 1 to ${CHECK_FAILURES_MAX}`]
  if (checkOf(settings) || (timeoutMs ?? failures) === undefined) return undefined
  const option = timeoutMs === undefined ? "--check-failures" : "--check-timeout"
  return [`${option} has no effect without a check`, "add a check, or give --check none alone"]
}

function publishFault(settings: ServiceSettings): Fault {
  const { ports, publish } = settings
  if (publish.length > SERVICE_PORTS_MAX) return [`more than ${SERVICE_PORTS_MAX} published ports`, "publish fewer"]
  for (const [at, mapping] of publish.entries()) {
    const what = `published port ${formatPortMapping(mapping)}`
    if (mappingsOverlap(mapping, TUNNEL_PORTS)) return [`${what} is a port of the tunnel`, "publish another one"]
    if (!findPort(settings, mapping))
      return [`${what} leads to no ${mapping.count > 1 ? "range" : "port"} of the service`, publishHint(ports, mapping)]
    if (publish.slice(0, at).some((other) => mappingsOverlap(other, mapping)))
      return [`${what} overlaps an earlier one`, "publish each port of the node once"]
  }
  return undefined
}

/**
 * Returns the hint for a mapping that leads to no port of the service. Users often give the members' port, because that
 * is what the second port of a workload's mapping means.
 */
function publishHint(ports: readonly ServicePort[], mapping: PortMapping): string {
  const reversed = ports.map((each) => ({ ...each, port: each.target, target: each.port }))
  const meant = findPort({ ports: reversed }, mapping)
  if (!meant) return `its ports are ${ports.map(formatServicePort).join(", ")}`
  return `publish the service's port, not the members': ${publishOption({ ...mapping, port: meant.target })}`
}

export function serviceInvalid(what: string, why: string, hint: Hint): OvlError {
  return new SubjectError("service_invalid", what, why, { hint })
}
