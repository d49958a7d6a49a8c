/** Follows a packet through the hooks of a ruleset, without sending it. Pure. */
import { familyOf } from "../../model/addresses/ip.ts"
import { afterTranslation, type SoughtPacket } from "../../model/diagnostics/sought-packet.ts"
import type { PacketFields } from "./nft-matches.ts"
import type { Chain, ChangingRule, Drop, Dropper, Ruleset } from "./nft-verdict.ts"
import { IP_PRIORITY } from "../../netlink/nft-changes.ts"

const HOOKS = {
  input: ["ingress", "prerouting", "input"],
  forward: ["ingress", "prerouting", "forward", "postrouting", "egress"],
  output: ["output", "postrouting", "egress"],
}
const HEADERS = ["ip", "ip6", "tcp", "udp", "icmp", "icmpv6", "igmp", "sctp", "esp", "ah", "arp"]
/** The highest priority of a chain that runs before conntrack (NF_IP_PRI_CONNTRACK is -200). */
const CONNTRACK_PRIORITY = -201

export interface FollowedPacket {
  /** The packet. An unspecified address, such as `0.0.0.0`, stands for a destination that is not known. */
  packet: SoughtPacket
  way: keyof typeof HOOKS
  /** The names of the devices at which the packet arrives and leaves; null if unknown. */
  arrival: string | null
  exit: string | null
  /** Set if a rule has switched off connection tracking for the packet. */
  isUntracked?: boolean
}

export interface Stop extends Drop {
  /** The packet as the chain sees it. */
  packet: SoughtPacket
  /** True if the rule translates the packet's destination, and false if it drops the packet. */
  isNat: boolean
}

/** Returns the rule or policy that is certain to drop the packet, or another program's rule that diverts it. */
export function stopOf(ruleset: Ruleset, followed: FollowedPacket): Stop | null {
  return stopsOf(ruleset, followed).next().value ?? null
}

/** Yields what stops the packet in each base chain. An accept in one base chain does not override a drop in another. */
export function* stopsOf(ruleset: Ruleset, followed: FollowedPacket): Generator<Stop, undefined> {
  for (const { chain, packet, fields } of chainsOnWay(ruleset, followed)) {
    const drop = ruleset.dropperIn(chain, fields)
    if (drop) yield { ...drop, packet, isNat: chain.type === "nat" }
  }
}

/** Returns the rules that may change the packet, in their order. */
export function changesOf(ruleset: Ruleset, followed: FollowedPacket): ChangingRule[] {
  const changes = [...chainsOnWay(ruleset, followed)].flatMap(({ chain, fields }) => ruleset.changesIn(chain, fields))
  // A packet that conntrack has seen keeps its connection and its zone.
  const isBeforeTracking = ({ hook = "", prio = 0 }: Chain) =>
    hook === "ingress" || (["prerouting", "output"].includes(hook) && prio <= CONNTRACK_PRIORITY)
  return changes.filter(({ kind, chain }) => !["untracked", "zone"].includes(kind) || isBeforeTracking(chain))
}

/** Returns the rule or policy that is certain to drop the request for a neighbour's MAC, or the neighbour's answer. */
export function neighbourStopOf(ruleset: Ruleset, neighbour: string, device: string): Dropper | null {
  const isArp = familyOf(neighbour) === 4
  for (const way of ["output", "input"] as const) {
    const isAnswer = way === "input"
    const packet = { protocol: "icmp", from: isAnswer ? neighbour : null, to: "::" } as const
    const followed = { packet, way, arrival: device, exit: device }
    const ofArp = {
      ...Object.fromEntries(HEADERS.filter((each) => each !== "arp").map((each) => [each, null])),
      ...(isAnswer ? { iif: device, iifname: device } : { oif: device, oifname: device }),
      protocol: "arp",
      l4proto: null,
      "arp operation": isAnswer ? "reply" : "request",
      [isAnswer ? "arp saddr ip" : "arp daddr ip"]: neighbour,
    }
    // conntrack does not track neighbour discovery.
    const ofDiscovery = { "icmpv6 type": `nd-neighbor-${isAnswer ? "advert" : "solicit"}`, "ct state": "untracked" }
    for (const chain of HOOKS[way].flatMap((hook) => ruleset.baseChains(hook, isArp ? "arp" : 6, device))) {
      if (chain.type === "nat") continue
      const dropper = ruleset.dropperIn(chain, isArp ? ofArp : { ...fieldsOf(followed, chain, false), ...ofDiscovery })
      if (dropper) return dropper
    }
  }
  return null
}

/** Yields the base chains that the packet passes, each with the packet as that chain sees it. */
function* chainsOnWay(ruleset: Ruleset, followed: FollowedPacket) {
  const { packet, way, arrival, exit } = followed
  for (const hook of HOOKS[way])
    for (const chain of ruleset.baseChains(hook, familyOf(packet.to), hook === "ingress" ? arrival : exit)) {
      const isEarly = ["prerouting", "output"].includes(hook) && (chain.prio ?? 0) <= IP_PRIORITY.dnat
      // Only the first packet of a connection passes NAT chains, and only until one of them has translated it.
      if (chain.type === "nat" && (packet.isReply || (packet.translated && !isEarly))) continue
      const isTranslated = !isEarly && hook !== "ingress"
      const seen = isTranslated ? afterTranslation(packet) : packet
      yield { chain, packet: seen, fields: fieldsOf(followed, chain, isTranslated) }
    }
}

function fieldsOf(followed: FollowedPacket, chain: Chain, isTranslated: boolean): PacketFields {
  const { packet, way, arrival, exit, isUntracked } = followed
  const { from, to, port, sourcePort, isReply, translated } = isTranslated ? afterTranslation(packet) : packet
  const isIpv4 = familyOf(to) === 4
  const ip = isIpv4 ? "ip" : "ip6"
  const header = packet.protocol === "icmp" && !isIpv4 ? "icmpv6" : packet.protocol
  const l4proto = header === "icmpv6" ? "ipv6-icmp" : header
  const isRouted = !["ingress", "prerouting"].includes(chain.hook ?? "")
  const iif = way === "output" ? "" : (arrival ?? undefined)
  const oif = way === "input" || !isRouted ? "" : (exit ?? undefined)
  // The reader does not apply source NAT, so it does not know a forwarded packet's source behind it.
  const isAfterSnat = way === "forward" && chain.hook === "postrouting" && (chain.prio ?? 0) > IP_PRIORITY.snat
  const isForHost = way === "input" || (translated !== undefined && !isTranslated)
  const tracking = {
    "ct state": isUntracked ? "untracked" : isReply ? "established" : "new",
    "ct status": isReply ? undefined : translated && isTranslated ? "dnat" : null,
    "ct direction": isUntracked ? undefined : isReply ? "reply" : "original",
    "ct original proto-dst": isUntracked || isReply ? undefined : packet.port,
  }
  return {
    ...Object.fromEntries(HEADERS.filter((each) => each !== ip && each !== header).map((each) => [each, null])),
    iif,
    iifname: iif,
    oif,
    oifname: oif,
    // A device that is not known is still not the loopback device.
    "not iif": "lo",
    "not iifname": "lo",
    nfproto: isIpv4 ? "ipv4" : "ipv6",
    protocol: ip,
    l4proto,
    [isIpv4 ? "ip protocol" : "ip6 nexthdr"]: l4proto,
    [`${ip} saddr`]: isAfterSnat ? undefined : (from ?? undefined),
    [`${ip} daddr`]: ["0.0.0.0", "::"].includes(to) ? undefined : to,
    [`${header} dport`]: port,
    "th dport": port,
    [`${header} sport`]: sourcePort,
    "th sport": sourcePort,
    "tcp flags": isReply ? undefined : "syn",
    pkttype: way === "output" || packet.protocol === "icmp" ? undefined : "host",
    ...((chain.prio ?? 0) > IP_PRIORITY.raw || isRouted ? tracking : {}),
    "fib daddr type": way === "output" ? undefined : isForHost ? "local" : "unicast",
  }
}
