/** The host itself as a member of networks: the names of its interfaces, and its open ports. Without zod, for the command line. */
import { OvlError } from "../base/errors.ts"
import { IFNAME_MAX_CHARS, PORT_MAX, VXLAN_PORT } from "../base/limits.ts"
import { qualifiedName } from "./name-rule.ts"
import { isTransitDevice } from "./services/transit.ts"
import { HELLO_PORT, TUNNEL_PORT } from "./tunnel/addresses.ts"

/** The guard closes every interface with this prefix, also one whose endpoint is gone. */
export const MEMBER_DEVICE_PREFIX = "ovlh-"
/** Of one endpoint. Each is a rule. */
export const EXPOSED_PORTS_MAX = 64

export interface ExposedPort {
  port: number
  protocol: "tcp" | "udp"
}

/** `ovlh-red`, `ovlh-red.acme`. A network with a long name is named by the first digits of its id. */
export function memberDevice(network: { name: string; id: string; tenant: string }): string {
  const name = qualifiedName(network)
  const room = IFNAME_MAX_CHARS - MEMBER_DEVICE_PREFIX.length
  return MEMBER_DEVICE_PREFIX + (name.length <= room ? name : network.id.slice(0, room))
}

export function isMemberDevice(name: string | null | undefined): boolean {
  return name?.startsWith(MEMBER_DEVICE_PREFIX) ?? false
}

/** An interface of the host that leads into an overlay: it is no uplink, and its addresses are not the node's. */
export function isOverlayDevice(name: string): boolean {
  return isMemberDevice(name) || isTransitDevice(name)
}

/** Parses `PORT[/udp]`, and drops repetitions. Errors: expose_invalid (usage). */
export function parseExposedPorts(texts: readonly (string | number)[]): ExposedPort[] {
  const ports = new Map(texts.map((text) => parseExposedPort(`${text}`)).map((each) => [formatExposedPort(each), each]))
  if (ports.size <= EXPOSED_PORTS_MAX) return [...ports.values()]
  throw invalid(`${ports.size} ports`, `at most ${EXPOSED_PORTS_MAX} can be exposed`, "expose fewer")
}

function parseExposedPort(text: string): ExposedPort {
  const [, digits, protocol = "tcp"] = /^(\d{1,5})(?:\/(tcp|udp))?$/.exec(text.toLowerCase()) ?? []
  const port = Number(digits)
  if (!(port >= 1 && port <= PORT_MAX))
    throw invalid(JSON.stringify(text), `not a port from 1 to ${PORT_MAX}`, "write PORT[/udp], such as 9100 or 514/udp")
  if (protocol === "udp" && (port === VXLAN_PORT || (port >= TUNNEL_PORT && port <= HELLO_PORT)))
    throw invalid(text, "the nodes use this port among themselves", "choose another port")
  return { port, protocol: protocol === "udp" ? "udp" : "tcp" }
}

export function formatExposedPort({ port, protocol }: ExposedPort): string {
  return `${port}/${protocol}`
}

function invalid(what: string, why: string, hint: string): OvlError {
  return new OvlError("expose_invalid", `expose ${what}: ${why}`, { hint })
}
