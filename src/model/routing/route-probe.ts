/** The targets of a route's probes, and what the connections through a router show of the route's destination. */
import * as z from "zod"
import { PORT_MAX } from "../../base/limits.ts"
import { firstHostIp, formatIp, lastHostIp, parseIp, parseSubnet, subnetContains } from "../addresses/ip.ts"
import { ipSchema } from "../field-schemas.ts"

/** These addresses stand for the internet in route lookups and probes. No packet to them leaves the host. */
export const PUBLIC_ADDRESSES = { 4: "128.0.0.1", 6: "2000::1" } as const
/** The TCP ports that a selective firewall is most likely to admit. */
const COMMON_PORTS = [443, 80, 22]
/** A destination counts as silent only if nothing in it has answered for this long. */
const SILENT_AFTER_MS = 5_000
/** This many silent addresses show a failed path. Fewer do so only if a LAN has no others that ever answered. */
const SILENT_ADDRESSES_MIN = 3

export const routeTargetSchema = z.object({
  to: ipSchema,
  protocol: z.enum(["tcp", "udp"]),
  port: z.int().min(0).max(PORT_MAX),
})
export type RouteTarget = z.infer<typeof routeTargetSchema>

/** A server in a route's destination that has answered a workload. */
export interface Contact extends RouteTarget {
  answeredAgoMs: number
  /** The time since the last attempt to open a TCP connection to the server; null if there was none lately. */
  askedAgoMs: number | null
}

export function isIn(prefix: string, { to }: Pick<RouteTarget, "to">): boolean {
  const ip = parseIp(to)
  return ip !== null && subnetContains(parseSubnet(prefix), ip)
}

/** Returns targets at both ends of the prefix, for a route whose servers are not known. */
export function guessedTargets(prefix: string): RouteTarget[] {
  const subnet = parseSubnet(prefix)
  const { family } = subnet
  const first = firstHostIp(subnet)
  const last = lastHostIp(subnet)
  const values = [last - 1n, last, first].filter((value) => value >= first && value <= last)
  const inside = (values.length > 0 ? values : [subnet.address]).map((value) => formatIp({ family, value }))
  const addresses = subnet.prefix <= 1 ? [PUBLIC_ADDRESSES[family], ...inside] : inside
  const usable = [...new Set(addresses)]
    .filter((to) => isIn(prefix, { to }))
    .slice(0, subnet.prefix <= 1 ? 1 : undefined)
  return COMMON_PORTS.flatMap((port) => usable.map((to): RouteTarget => ({ to, protocol: "tcp", port })))
}

/**
 * Returns the servers that have answered before and have ignored an attempt within the last `withinMs`, if that points
 * to the path and not to single servers. `contacts` must all be in `prefix`.
 */
export function silentContacts(prefix: string, contacts: readonly Contact[], withinMs: number): Contact[] {
  const answeredAgoMs = Math.min(...contacts.map((each) => each.answeredAgoMs))
  if (answeredAgoMs < SILENT_AFTER_MS) return []
  const silent = contacts.filter(
    ({ askedAgoMs }) => askedAgoMs !== null && askedAgoMs < Math.min(withinMs, answeredAgoMs),
  )
  const addressCount = (some: readonly Contact[]) => new Set(some.map(({ to }) => to)).size
  const isWholeLan = parseSubnet(prefix).prefix > 1 && addressCount(silent) === addressCount(contacts)
  return isWholeLan || addressCount(silent) >= SILENT_ADDRESSES_MIN ? silent : []
}
