/** A site of a lab: a private subnet behind a router with NAT and a firewall. Pure. */
import * as z from "zod"
import { PORT_MAX } from "../../base/limits.ts"
import { nameSchema } from "../../model/names.ts"

/** A protocol, or a range of its destination ports. */
export const trafficSchema = z.strictObject({
  protocol: z.enum(["tcp", "udp", "icmp"]),
  ports: z.tuple([z.int(), z.int()]).nullable(),
})
export type Traffic = z.infer<typeof trafficSchema>

export const siteSchema = z.strictObject({
  /** The name of the site, and also of its router. */
  name: nameSchema,
  subnet: z.string(),
  /** The router's addresses in the site and on the underlay, with prefix length. */
  gateway: z.string(),
  address: z.string(),
  nat: z.enum(["keep-ports", "random-ports"]),
  /** The traffic that the router drops in both directions. */
  block: z.array(trafficSchema),
  /** The only connections that may leave; null for all. */
  allow: z.array(trafficSchema).nullable(),
  /** The site's hosts that run no daemon, with addresses in CIDR form. The key is left out if there are none. */
  hosts: z.array(z.strictObject({ name: nameSchema, address: z.string() })).optional(),
})
export type LabSite = z.infer<typeof siteSchema>

/** The hosts that run no daemon. */
export function plainHosts({ sites = [] }: { sites?: readonly LabSite[] }) {
  return sites.flatMap((site) => (site.hosts ?? []).map((host) => ({ ...host, site })))
}

/** The router's interface in its site. */
export const LAN_LINK = "lan"

// Each site has a bridge in the namespace of the switch, with a port for each of its hosts and one for its router.

export const SITE_BRIDGE_PREFIX = "s+"
export const ROUTER_PORT_PREFIX = "r+"

/** The site of a host; for a router, its own name. Hosts on the underlay have no entry. */
export type SiteOfHost = ReadonlyMap<string, string>

export const TRAFFIC_FORMS = ["udp", "tcp 443", "udp 4794-4795", "icmp"]

/** Parses a protocol with optional ports. Returns null if the text has none of `TRAFFIC_FORMS`. */
export function parseTraffic(text: string): Traffic | null {
  if (text === "tcp" || text === "udp" || text === "icmp") return { protocol: text, ports: null }
  const [, protocol, from, to = from] = /^(tcp|udp) +(\d+)(?:-(\d+))?$/.exec(text) ?? []
  const first = Number(from)
  const last = Number(to)
  const isRange = first >= 1 && first <= last && last <= PORT_MAX
  return isRange ? { protocol: protocol as "tcp" | "udp", ports: [first, last] } : null
}

export function overlaps(one: Traffic, other: Traffic): boolean {
  if (one.protocol !== other.protocol) return false
  return !one.ports || !other.ports || (one.ports[0] <= other.ports[1] && other.ports[0] <= one.ports[1])
}

export function onePort(protocol: "tcp" | "udp", port: number): Traffic {
  return { protocol, ports: [port, port] }
}
