/**
 * A host that is attached to networks: the names of its interfaces, and its exposed ports. This file avoids zod,
 * because the command line imports it.
 */
import { OvlError } from "../../base/errors.ts"
import { IFNAME_MAX_CHARS, PORT_MAX, VXLAN_PORT } from "../../base/limits.ts"
import { qualifiedName } from "../name-rule.ts"
import { isTransitDevice } from "../services/transit.ts"
import { HELLO_PORT, TUNNEL_PORT } from "../tunnel/addresses.ts"

/**
 * The name prefix of an attached host's interfaces. The host's firewall rules close every interface with this prefix,
 * even if its endpoint is gone.
 */
export const HOST_DEVICE_PREFIX = "ovlh-"
/** The most exposed ports and port ranges of one endpoint. Each becomes a firewall rule. */
export const EXPOSED_PORTS_MAX = 64

export interface ExposedPort {
  port: number
  /** The last port of a range. Absent for a single port. */
  last?: number
  protocol: "tcp" | "udp"
}

/**
 * Returns the name of the host's interface on a network, such as `ovlh-red` or `ovlh-red.acme`. A network name that is
 * too long is replaced by the first digits of the network's id.
 */
export function hostDeviceName(network: { name: string; id: string; tenant: string }): string {
  const name = qualifiedName(network)
  const room = IFNAME_MAX_CHARS - HOST_DEVICE_PREFIX.length
  return HOST_DEVICE_PREFIX + (name.length <= room ? name : network.id.slice(0, room))
}

export function isHostDevice(name: string | null | undefined): boolean {
  return name?.startsWith(HOST_DEVICE_PREFIX) ?? false
}

/**
 * Whether a host interface leads into an overlay. Such an interface is not an uplink, and its addresses are not the
 * node's.
 */
export function isOverlayDevice(name: string): boolean {
  return isHostDevice(name) || isTransitDevice(name)
}

/** The UDP ports that the nodes use among themselves, ascending. */
const NODE_PORTS = [
  [VXLAN_PORT, VXLAN_PORT],
  [TUNNEL_PORT, HELLO_PORT],
] as const

const ALL_PORTS: ExposedPort[] = [
  { port: 1, last: PORT_MAX, protocol: "tcp" },
  { port: 1, last: VXLAN_PORT - 1, protocol: "udp" },
  { port: VXLAN_PORT + 1, last: TUNNEL_PORT - 1, protocol: "udp" },
  { port: HELLO_PORT + 1, last: PORT_MAX, protocol: "udp" },
]

/** Parses `PORT[-LAST][/udp]` and `all`, and drops repetitions. Errors: expose_invalid (usage). */
export function parseExposedPorts(texts: readonly (string | number)[]): ExposedPort[] {
  const parsed = texts.flatMap((text) => (`${text}`.toLowerCase() === "all" ? ALL_PORTS : parseExposedPort(`${text}`)))
  const ports = new Map(parsed.map((each) => [formatExposedPort(each), each]))
  if (ports.size <= EXPOSED_PORTS_MAX) return [...ports.values()]
  throw invalid(`${ports.size} ports`, `at most ${EXPOSED_PORTS_MAX} can be exposed`, "use ranges such as 8000-8100")
}

function parseExposedPort(text: string): ExposedPort {
  const [, from, to = from, protocol] = /^(\d{1,5})(?:-(\d{1,5}))?(?:\/(tcp|udp))?$/.exec(text.toLowerCase()) ?? []
  const port = Number(from)
  const last = Number(to)
  const hint = "write PORT[-LAST][/udp] or all, such as 9100, 8000-8100 or 514/udp"
  if (!(port >= 1 && Math.max(port, last) <= PORT_MAX))
    throw invalid(JSON.stringify(text), `not a port from 1 to ${PORT_MAX}`, hint)
  if (port > last) throw invalid(text, "the range ends before it begins", hint)
  if (protocol === "udp" && NODE_PORTS.some(([first, end]) => port <= end && first <= last)) {
    const why = `the nodes use the UDP ports ${VXLAN_PORT} and ${TUNNEL_PORT}-${HELLO_PORT} among themselves`
    throw invalid(text, why, "leave these out, as `all` does")
  }
  return { port, ...(last > port && { last }), protocol: protocol === "udp" ? "udp" : "tcp" }
}

export function formatExposedPort({ port, last, protocol }: ExposedPort): string {
  return `${port}${last === undefined ? "" : `-${last}`}/${protocol}`
}

function invalid(what: string, why: string, hint: string): OvlError {
  return new OvlError("expose_invalid", `expose ${what}: ${why}`, { hint })
}
