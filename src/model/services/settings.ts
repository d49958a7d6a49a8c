/** The settings of a service, as users write them and as they are stored. Without zod, so that the command line checks them too. */
import { type Hint, type OvlError, SubjectError } from "../../base/errors.ts"
import { PORT_MAX } from "../../base/limits.ts"
import { canonicalIp } from "../addresses/ip.ts"
import { formatPortMapping } from "../port-mapping-text.ts"
import { mappingsOverlap, parsePortMapping } from "../port-mapping.ts"
import { HELLO_PORT, TUNNEL_PORT } from "../tunnel/addresses.ts"
import { isNameSelector, parseSelector } from "./selector.ts"
import type { ServiceRecord, ServiceUpdate } from "./service.ts"

export const SERVICES_MAX = 10_000
/** Of one service: its ports, and its published ports. */
const SERVICE_PORTS_MAX = 64
export const CHECK_INTERVAL_DEFAULT_MS = 2_000
export const CHECK_INTERVAL_MIN_MS = 100
export const CHECK_INTERVAL_MAX_MS = 3_600_000
const CHECK_PATH_MAX_CHARS = 1_024
const TUNNEL_PORTS = {
  protocol: "udp",
  address: null,
  hostPort: TUNNEL_PORT,
  count: HELLO_PORT - TUNNEL_PORT + 1,
} as const

export type ServiceSettings = Pick<ServiceRecord, "ports" | "select" | "check" | "intervalMs" | "publish">
export type ServicePort = ServiceRecord["ports"][number]
export type SettingsRequest = Omit<ServiceUpdate, "vip" | "vip6">

/** A probe of a member's port. */
export type Check = { kind: "tcp"; port: number } | { kind: "http"; port: number; path: string }

/** Null: members are not probed. */
export function checkOf({ check = "tcp", ports }: Pick<ServiceSettings, "check" | "ports">): Check | null {
  const port = ports.find(({ protocol }) => protocol === "tcp")?.target
  if (check === "none" || port === undefined) return null
  return check === "tcp" ? { kind: "tcp", port } : { kind: "http", port, path: check.slice("http:".length) }
}

/** With the default resolved. */
export function checkText(settings: Pick<ServiceSettings, "check" | "ports">): string {
  return checkOf(settings) ? (settings.check ?? "tcp") : "none"
}

/** The settings of a new service. Errors: those of `changedSettings`. */
export function newSettings(name: string, request: SettingsRequest): ServiceSettings {
  if (request.select === undefined && !isNameSelector(name))
    throw serviceInvalid(`service ${name}`, "cannot select its own name", "choose another name, or add --select")
  const defaults = { ports: [], select: name, intervalMs: CHECK_INTERVAL_DEFAULT_MS, publish: [] }
  return changedSettings(name, defaults, request)
}

/** Errors: service_invalid, selector_invalid, subnet_invalid, port_mapping_invalid (usage). */
export function changedSettings(name: string, before: ServiceSettings, request: SettingsRequest): ServiceSettings {
  const { select = before.select, check = before.check, intervalMs = before.intervalMs } = request
  const ports = request.ports?.map((each) => parseServicePort(portText(each))) ?? before.ports
  const publish = request.publish?.map(parsePortMapping) ?? before.publish
  const settings = { ports, select, ...(check !== undefined && { check }), intervalMs, publish }
  parseSelector(select)
  const fault = portsFault(ports) ?? checkFault(settings) ?? publishFault(settings)
  if (fault) throw serviceInvalid(`service ${name}`, ...fault)
  return settings
}

function portText(port: NonNullable<SettingsRequest["ports"]>[number]): string {
  return typeof port === "object" ? `${port.port}:${port.target ?? port.port}/${port.protocol ?? "tcp"}` : `${port}`
}

/** Errors: service_invalid (usage). */
function parseServicePort(text: string): ServicePort {
  const match = /^(\d{1,5})(?::(\d{1,5}))?(?:\/(tcp|udp))?$/.exec(text.toLowerCase())
  const hint = { correction: "write PORT[:TARGET][/udp], such as 80, 80:8080 or 53/udp" }
  if (!match) throw serviceInvalid(`port ${JSON.stringify(text)}`, "malformed", hint)
  const [port, target] = [Number(match[1]), Number(match[2] ?? match[1])]
  if (Math.min(port, target) < 1 || Math.max(port, target) > PORT_MAX)
    throw serviceInvalid(`port ${text}`, `ports are from 1 to ${PORT_MAX}`, hint)
  return { port, target, protocol: match[3] === "udp" ? "udp" : "tcp" }
}

export function formatServicePort({ port, target, protocol }: ServicePort): string {
  return `${port}${target === port ? "" : `:${target}`}/${protocol}`
}

/** The service's port that has this number and protocol. */
export function findPort(
  { ports }: Pick<ServiceSettings, "ports">,
  { port, protocol }: Pick<ServicePort, "port" | "protocol">,
): ServicePort | undefined {
  return ports.find((each) => each.port === port && each.protocol === protocol)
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
  const twice = ports.find((each) => findPort({ ports }, each) !== each)
  return twice && [`port ${twice.port}/${twice.protocol} is given twice`, "a port has one target"]
}

function checkFault({ check, ports, intervalMs }: ServiceSettings): Fault {
  if (intervalMs < CHECK_INTERVAL_MIN_MS || intervalMs > CHECK_INTERVAL_MAX_MS)
    return [`the interval ${intervalMs}ms is out of range`, "choose one from 100ms to 1h"]
  if (check === undefined || check === "none") return undefined
  // The path becomes part of a request line.
  if (!/^(tcp|http:\/(?!\/)[!-~]*)$/.test(check) || check.length > CHECK_PATH_MAX_CHARS)
    return [
      `check ${JSON.stringify(check)}: malformed`,
      { correction: "write tcp, none, or http:/PATH such as http:/healthz" },
    ]
  return checkOf({ check, ports }) ? undefined : [`check ${check} needs a TCP port`, "add one, or use --check none"]
}

function publishFault(settings: ServiceSettings): Fault {
  const { ports, publish } = settings
  if (publish.length > SERVICE_PORTS_MAX) return [`more than ${SERVICE_PORTS_MAX} published ports`, "publish fewer"]
  for (const [at, mapping] of publish.entries()) {
    const what = `published port ${formatPortMapping(mapping)}`
    if (mapping.count > 1) return [`${what} is a range`, "give each port its own -p"]
    if (mappingsOverlap(mapping, TUNNEL_PORTS)) return [`${what} is a port of the tunnel`, "publish another one"]
    if (!findPort(settings, mapping))
      return [`${what} leads to no port of the service`, `its ports are ${ports.map(formatServicePort).join(", ")}`]
    if (publish.slice(0, at).some((other) => mappingsOverlap(other, mapping)))
      return [`${what} overlaps an earlier one`, "publish each port of the node once"]
  }
  return undefined
}

export function serviceInvalid(what: string, why: string, hint: Hint): OvlError {
  return new SubjectError("service_invalid", what, why, { hint })
}
