/**
 * Builds the table `inet ovl` of a network with services.
 *
 * The chain of a service's address only picks a member: it puts the member's number into the packet's mark, and one
 * shared rule translates by that number. If each chain had a map of its own, or used the shared map, the kernel would
 * search or validate all of them for every rule and element. Only a range whose ports stay the same is translated
 * in the chain, which saves an element for each of its ports.
 */
import { type Family, familyOf } from "../../../model/addresses/ip.ts"
import { bucketsOf } from "../../../model/services/affinity.ts"
import { lastPort, type ServicePort } from "../../../model/services/settings.ts"
import { isUnshiftedRange, type ServicesState, type VirtualAddress } from "../../../model/services/tables.ts"
import { jumpValue, keyPart, markPart, portValue } from "../../../netlink/nft-elements.ts"
import * as nft from "../../../netlink/nft-rules.ts"
import type { MapType, SetKey } from "../../../netlink/nft-sets.ts"
import { FAMILIES, PROTOCOL } from "../../../packets/fields.ts"
import { addressHex } from "../../firewall/conntrack.ts"
import {
  ADDRESS_FIELDS,
  CHECKSUM_OFFSETS,
  ctState,
  DESTINATION_PORT,
  dport,
  ICMP,
  icmpType,
  l4proto,
  memberOf,
} from "../../firewall/matches.ts"
import type { Chain, Table } from "../../tables/table.ts"
import {
  ACCEPT,
  type Action,
  REJECT_TCP,
  REJECT_UDP,
  type FirewallRule,
  rule,
  setMark,
  toNetlink,
  toText,
} from "../../firewall/rule.ts"
import { type Contents, newContents, setOf } from "../../tables/contents.ts"
import { clientHash } from "../client-hash.ts"
import { mayWritePayload } from "../../tables/payload-writes.ts"
import { IP_PRIORITY } from "../../../netlink/nft-changes.ts"

const CLEAR_MARK = setMark(0)
const RESERVED_PORT = 1_023
const COUNTER_RULES_KEPT_MAX = 1_024
const counterRules = new Map<string, FirewallRule>()

/** Returns the part of a network's table `inet ovl` that is the same whatever the services are. */
export function baseTable(): Table {
  const sets: Record<string, SetKey> = {}
  const maps: Record<string, MapType> = {}
  for (const family of FAMILIES) {
    const address = `ipv${family}_addr` as const
    sets[`vips${family}`] = [address]
    sets[`self${family}`] = [address, address]
    maps[`counters${family}`] = { key: [address], value: ["verdict"] }
    maps[`members${family}`] = { key: [address, "mark"], value: [address] }
    maps[`ports${family}`] = { key: [address, "inet_proto", "inet_service"], value: ["inet_service"] }
  }
  return { family: "inet", name: "ovl", sets, maps, chains: baseChains() }
}

function baseChains(): Chain[] {
  const { dnat, snat, filter } = IP_PRIORITY
  const balance = [
    ...FAMILIES.flatMap((family) => [rule([], count(family)), ...translations(family)]),
    // A packet that raced with a change of the members may have a number that is gone by now, so it falls back to
    // member 0.
    rule([], CLEAR_MARK),
    ...FAMILIES.flatMap(translations),
    ...(mayWritePayload() ? [] : [errorSourceByNat()]),
  ]
  const refuse = [
    // Nearly all packets match this first rule.
    rule([ctState("ESTABLISHED")], ACCEPT),
    // The mark is cleared, because it would choose the route of the outer VXLAN packet.
    rule([], CLEAR_MARK),
    ...FAMILIES.flatMap(refusals),
  ]
  return [
    { name: "balance", type: "nat", hook: "prerouting", priority: dnat, rules: balance },
    { name: "refuse", hook: "prerouting", priority: dnat + 10, rules: refuse },
    { name: "hairpin", type: "nat", hook: "postrouting", priority: snat, rules: FAMILIES.map(hairpin) },
    { name: "errors", hook: "output", priority: filter, rules: mayWritePayload() ? [errorSource()] : [] },
  ]
}

const ipOf = (family: Family) => (family === 4 ? "ip" : "ip6")

function count(family: Family): Action {
  const map = `counters${family}`
  const netlink = () => nft.verdictByMap([ADDRESS_FIELDS.daddr[family]], map)
  return { text: `${ipOf(family)} daddr vmap @${map}`, netlink, network: family }
}

/**
 * Returns the DNAT rules, one for TCP and one for UDP, because nft(8) loads a translation of the port only after a
 * match of the protocol.
 */
function translations(family: Family): FirewallRule[] {
  const ip = ipOf(family)
  const daddr = ADDRESS_FIELDS.daddr[family]
  const address = { map: `members${family}`, key: [daddr, { meta: "mark" }] } as const
  const port = { map: `ports${family}`, key: [daddr, { meta: "l4proto" }, DESTINATION_PORT] } as const
  const action = {
    text: `dnat ${ip} to ${ip} daddr . meta mark map @${address.map} : ${ip} daddr . meta l4proto . th dport map @${port.map}`,
    netlink: () => nft.dnatByMaps(address, port, family),
    network: family,
  }
  return [rule([l4proto("tcp")], action), rule([l4proto("udp")], action)]
}

/** Rejects packets to a service's address that were not translated. Such a packet leaves no tracked connection. */
function refusals(family: Family): FirewallRule[] {
  const toService = { ...memberOf(`vips${family}`, ADDRESS_FIELDS.daddr[family]), network: family }
  return [rule([l4proto("tcp"), toService], REJECT_TCP), rule([l4proto("udp"), toService], REJECT_UDP)]
}

/**
 * Gives a member's connection to itself the service's address as source, since the member would drop a packet from its
 * own address.
 */
function hairpin(family: Family): FirewallRule {
  const toItself = memberOf(`self${family}`, ADDRESS_FIELDS.saddr[family], ADDRESS_FIELDS.daddr[family])
  const text = `snat ${ipOf(family)} to ct original ${ipOf(family)} daddr`
  return rule([{ ...toItself, network: family }], {
    text,
    netlink: () => nft.snatToField({ ct: `daddr${family}` }, family),
  })
}

/**
 * Gives ICMP errors about a service the service's address as source. On a network without a gateway, the refusal of a
 * datagram would otherwise have a source that the client's reverse path filter drops.
 */
function errorSource(): FirewallRule {
  // The kernel attaches an ICMP error to the connection of the packet that caused it.
  const vip = { ct: "daddr4" } as const
  const netlink = () => nft.setPayload(ADDRESS_FIELDS.saddr[4], vip, { checksum: CHECKSUM_OFFSETS.ipv4 })
  const action = { text: "ip saddr set ct original ip daddr", netlink }
  return rule([icmpType(4, ICMP[4].unreachable), memberOf("vips4", vip)], action)
}

/**
 * Stands in for `errorSource` by translating the port of a datagram that will be refused. The kernel gives an error
 * about a translated packet its original destination as source (nf_nat_icmp_reply_translation).
 */
function errorSourceByNat(): FirewallRule {
  const daddr = ADDRESS_FIELDS.daddr[4]
  const action = {
    text: `dnat ip to ip daddr : ${RESERVED_PORT}`,
    netlink: () => nft.dnat(daddr, RESERVED_PORT),
  }
  return rule([l4proto("udp"), { ...memberOf("vips4", daddr), network: 4 }], action)
}

/** Returns the chains and elements of the table that depend on the services. */
export function contentsOf({ addresses, members }: ServicesState): Contents {
  const contents = newContents()
  for (const address of addresses) addAddress(contents, address)
  for (const { ip, isLocal } of members)
    if (isLocal) setOf(contents, `self${familyOf(ip)}`).set(addressHex(ip).repeat(2), "")
  return contents
}

function addAddress(contents: Contents, { vip, ports, members, hasAffinity }: VirtualAddress): void {
  const key = addressHex(vip)
  const family = familyOf(vip)
  setOf(contents, `vips${family}`).set(key, "")
  const targetPorts = setOf(contents, `ports${family}`)
  for (const { protocol, port, target, count = 1 } of ports.filter((each) => !isUnshiftedRange(each))) {
    const prefix = key + keyPart(PROTOCOL[protocol], 1)
    for (let at = 0; at < count; at++) targetPorts.set(prefix + keyPart(port + at, 2), portValue(target + at))
  }
  const passing = members.flatMap(({ ip, health }) => (health === "passing" ? ip : []))
  const targets = hasAffinity && passing.length > 1 ? bucketsOf(passing, (address) => address) : passing
  const numbered = setOf(contents, `members${family}`)
  const hexOf = new Map(passing.map((ip) => [ip, addressHex(ip)]))
  for (const [at, ip] of targets.entries()) numbered.set(key + markPart(at), hexOf.get(ip)!)
  const next = hasAffinity ? markByClient(family) : markInTurn(targets.length)
  const rules = [
    // Each port has its own counter, or clients that alternate between two ports would always get the same members.
    ...(targets.length > 1 ? ports.map((port) => counterRule(port, next)) : []),
    ...(targets.length > 0 ? ports.filter(isUnshiftedRange).flatMap((range) => rangeRules(range, family)) : []),
  ]
  if (rules.length === 0) return
  contents.chains.set(chainOf(vip), rules)
  setOf(contents, `counters${family}`).set(key, jumpValue(chainOf(vip)))
}

/** Returns the rules that translate only the address, with the same fallback to member 0 as the chain `balance`. */
function rangeRules(range: ServicePort, family: Family): FirewallRule[] {
  const ip = ipOf(family)
  const map = `members${family}`
  const netlink = () => nft.dnatByMaps({ map, key: [ADDRESS_FIELDS.daddr[family], { meta: "mark" }] }, null, family)
  const translate = { text: `dnat ${ip} to ${ip} daddr . meta mark map @${map}`, netlink, network: family }
  const inRange = dport(range.protocol, range.port, lastPort(range))
  return [translate, CLEAR_MARK, translate].map((action) => rule([inRange], action))
}

/**
 * Returns the rule that picks a member for a port. It is encoded once for all services with this port and as many
 * members, since encoding is most of the work of a large table.
 */
function counterRule({ protocol, port, count = 1 }: ServicePort, next: Action): FirewallRule {
  if (counterRules.size >= COUNTER_RULES_KEPT_MAX) counterRules.clear()
  return counterRules.getOrInsertComputed(`${protocol} ${port} ${count} ${next.text}`, () => {
    const whole = rule([dport(protocol, port, port + count - 1)], next)
    const expressions = toNetlink(whole, "inet")
    return rule([], { text: toText(whole), netlink: () => expressions })
  })
}

export function chainOf(vip: string): string {
  return `vip-${vip.replaceAll(":", "-")}`
}

function markInTurn(count: number): Action {
  return { text: `meta mark set numgen inc mod ${count}`, netlink: () => nft.markInTurn(count) }
}

function markByClient(family: Family): Action {
  const { hash, text } = clientHash(family)
  return { text: `meta mark set ${text}`, netlink: () => nft.markByHash(hash), network: family }
}
