/**
 * Published ports as elements of maps in the table `inet ovl`. A connection's first packet costs the same lookups
 * whatever their number, and a port is published by adding an element. Pure.
 */
import { type Family, ipBytes } from "../../model/addresses/ip.ts"
import { type FirewallState, portsOfFamily, type PublishedPort } from "../../model/kernel/firewall.ts"
import { HELLO_PORT, TUNNEL_PORT } from "../../model/tunnel/addresses.ts"
import { keyPart, type MapElements } from "../../netlink/nft-elements.ts"
import { dnatByMap } from "../../netlink/nft-rules.ts"
import type { MapType } from "../../netlink/nft-sets.ts"
import { PROTOCOL } from "../../packets/fields.ts"
import { ADDRESS_FIELDS, DESTINATION_PORT, daddr, dport, not, TO_THIS_HOST } from "./matches.ts"
import type { Chain } from "../tables/table.ts"
import { ACCEPT, type FirewallRule, rule } from "./rule.ts"
import { IP_PRIORITY } from "../../netlink/nft-changes.ts"

/**
 * Each port of a range is an element of the nf_tables maps. A longer range than this becomes one iptables rule, unless
 * it is shifted, which would take a rule for each port there.
 */
export const MAPPED_RANGE_MAX_PORTS = 256
/**
 * The chains run before the table `nat` of iptables, so that rules appended there cannot take over a published port.
 */
const PRIORITY = IP_PRIORITY.dnat - 1

export function isMappable({ count, hostPort, port }: PublishedPort): boolean {
  return count <= MAPPED_RANGE_MAX_PORTS || hostPort !== port
}

/** The families in which this host translates ports. */
export function portFamilies({ egress }: Pick<FirewallState, "egress">): Family[] {
  if (egress === null || egress.published.length === 0) return []
  return egress.ipv6 ? [4, 6] : [4]
}

export function mapName(family: Family, byAddress: boolean): string {
  return `${byAddress ? "address-ports" : "ports"}${family}`
}

export function portMaps(families: readonly Family[]): Record<string, MapType> {
  const maps: Record<string, MapType> = {}
  for (const family of families) {
    const value = [`ipv${family}_addr`, "inet_service"] as const
    maps[mapName(family, true)] = { key: [`ipv${family}_addr`, "inet_proto", "inet_service"], value }
    maps[mapName(family, false)] = { key: ["inet_proto", "inet_service"], value }
  }
  return maps
}

export function portMapChains(families: readonly Family[], hasTunnel: boolean): Chain[] {
  if (families.length === 0) return []
  const rules = [
    rule([not(TO_THIS_HOST)], ACCEPT),
    ...(hasTunnel ? [rule([dport("udp", TUNNEL_PORT, HELLO_PORT)], ACCEPT)] : []),
    // Connections to ::1 are not translated, because the kernel would drop their replies.
    ...(families.includes(6) ? [rule([daddr("::1")], ACCEPT)] : []),
    ...families.flatMap((family) => [lookUp(family, true), lookUp(family, false)]),
  ]
  const hooks = ["prerouting", "output"] as const
  return hooks.map((hook) => ({ name: `ports-${hook}`, type: "nat", hook, priority: PRIORITY, rules }))
}

function lookUp(family: Family, byAddress: boolean): FirewallRule {
  const map = mapName(family, byAddress)
  const ip = family === 4 ? "ip" : "ip6"
  const key = [...(byAddress ? [ADDRESS_FIELDS.daddr[family]] : []), { meta: "l4proto" } as const, DESTINATION_PORT]
  const text = `dnat ${ip} to ${byAddress ? `${ip} daddr . ` : ""}meta l4proto . th dport map @${map}`
  return rule([], { text, netlink: () => dnatByMap(key, map, family), network: family })
}

/**
 * Returns the elements of every map of published ports in these families, including empty maps. Where two ports
 * overlap, the first applies.
 */
export function portElements(families: readonly Family[], published: readonly PublishedPort[]): MapElements {
  const maps: MapElements = new Map(Object.keys(portMaps(families)).map((name) => [name, new Map()]))
  const hexOf = new Map<string, string>()
  const addressHex = (address: string) => hexOf.getOrInsertComputed(address, () => ipBytes(address).toHex())
  for (const family of families) {
    const onAll = maps.get(mapName(family, false))!
    const byAddress = maps.get(mapName(family, true))!
    for (const { protocol, address, hostPort, port, count, to } of portsOfFamily(
      published.filter(isMappable),
      family,
    )) {
      const elements = address === null ? onAll : byAddress
      const prefix = `${address === null ? "" : addressHex(address)}${keyPart(PROTOCOL[protocol], 1)}`
      for (let at = 0; at < count; at++)
        elements.getOrInsert(prefix + keyPart(hostPort + at, 2), addressHex(to) + keyPart(port + at, 2))
    }
  }
  return maps
}
