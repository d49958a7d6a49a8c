/**
 * Builds the chains of a closed network that do not depend on its rules, without I/O. They decide whether a packet is
 * checked as a request or as a reply, and remember the verdict in the connection's mark.
 *
 * The mark is the table's epoch, an even number. A connection with another epoch is checked again, so a new epoch ends
 * the connections that no rule allows any more. The lowest bit is set if the kernel has taken the server for the
 * client, as it does when the first packet that it sees of a connection is the server's.
 */
import type { Family } from "../../model/addresses/ip.ts"
import * as nft from "../../netlink/nft-rules.ts"
import { FAMILIES } from "../../packets/fields.ts"
import {
  CLIENT_PORTS,
  LOW_PORTS,
  ADDRESS_FIELDS,
  CHECKSUM_OFFSETS,
  ctMark,
  ctMarkBits,
  ctState,
  DESTINATION_PORT,
  dport,
  ICMP,
  IS_REPLY,
  icmpType,
  l4proto,
  metaMark,
  network,
  not,
  sport,
  TCP_ANSWER,
} from "../firewall/matches.ts"
import { chainAt, type Table } from "../tables/table.ts"
import {
  ACCEPT,
  DROP,
  goto,
  jump,
  type Match,
  REJECT_TCP,
  type FirewallRule,
  rule,
  sequence,
  setConnectionMark,
  setMark,
} from "../firewall/rule.ts"
import { ALLOWED_MARK, REFUSAL_PRIORITY, REFUSED_MARK } from "./marks.ts"
import { mayWritePayload } from "../tables/payload-writes.ts"
import { IP_PRIORITY } from "../../netlink/nft-changes.ts"

/**
 * The names of each direction's chains: `rules` has the network's rules, which go to `allowed` for a packet that they
 * allow.
 */
export const DIRECTIONS = {
  request: { rules: "requests", allowed: "request-allowed" },
  reply: { rules: "replies", allowed: "reply-allowed" },
} as const
export type Direction = keyof typeof DIRECTIONS

/** The name of each family's set that pairs a selector's tag with each address that the selector matches. */
export const SELECTED = { 4: "selected4", 6: "selected6" } as const

const SWAPPED = 1
export const IS_SWAPPED = ctMarkBits(SWAPPED)

/** The mark of a connection that `resetChains` is to reset. Epochs are higher. */
export const ENDED = 2
const RESET_CHAIN = { name: "reset", hook: "prerouting", priority: IP_PRIORITY.mangle, rules: [] } as const

const PASS = sequence(setMark(ALLOWED_MARK), ACCEPT)
const AS_REQUEST = goto(DIRECTIONS.request.rules)
const TRY_AS_REPLY = jump(DIRECTIONS.reply.rules)

/**
 * Returns the table `inet ovl_rules` with empty base chains, which get their rules from `epochChains` and
 * `refusalChain`.
 */
export function baseTable(): Table {
  const chains = [
    chainAt("forward", IP_PRIORITY.filter, []),
    { name: "refuse", hook: "forward", priority: REFUSAL_PRIORITY, rules: [] },
    ...(mayWritePayload() ? [] : [RESET_CHAIN]),
  ] as const
  const sets = { [SELECTED[4]]: ["mark", "ipv4_addr"], [SELECTED[6]]: ["mark", "ipv6_addr"] } as const
  return { family: "inet", name: "ovl_rules", chains, sets }
}

/**
 * Returns the chain that drops packets which the rules have not allowed, and resets TCP connections that were allowed
 * before. The table `bridge ovl_gate` drops the same packets, so that either table alone closes the network.
 */
export function refusalChain(): [string, FirewallRule[]] {
  const hasEnded = [metaMark(REFUSED_MARK), not(ctMark(0)), TCP_ANSWER]
  const forServices = mayWritePayload()
    ? FAMILIES.map((family) => restoreDestination(family, hasEnded))
    : [rule([...hasEnded, not(IS_REPLY), ctState("DNAT")], sequence(setConnectionMark(ENDED), DROP))]
  const rules = [rule([metaMark(ALLOWED_MARK)], ACCEPT), ...forServices, rule(hasEnded, REJECT_TCP), rule([], DROP)]
  return ["refuse", rules]
}

/**
 * Undoes the destination NAT of a packet before it is rejected, because the client of a service accepts a reset only
 * from the service's address and port.
 */
function restoreDestination(family: Family, matches: readonly Match[]): FirewallRule {
  const checksum = family === 4 ? CHECKSUM_OFFSETS.ipv4 : undefined
  const netlink = () => [
    ...nft.setPayload(ADDRESS_FIELDS.daddr[family], { ct: `daddr${family}` }, { checksum, isInPseudoHeader: true }),
    ...nft.setPayload(DESTINATION_PORT, { ct: "dport" }, { checksum: CHECKSUM_OFFSETS.tcp }),
  ]
  return rule([network(family), ...matches, not(IS_REPLY)], { text: "restore the destination", netlink })
}

/**
 * Returns the chain that stands in for `restoreDestination` where the kernel refuses that rule. The refused segment is
 * dropped, and this chain rejects its retransmission before the destination NAT.
 */
export function resetChains(): [string, FirewallRule[]][] {
  return mayWritePayload() ? [] : [[RESET_CHAIN.name, [rule([ctMark(ENDED), not(IS_REPLY), TCP_ANSWER], REJECT_TCP)]]]
}

/** Returns the chains that decide whether a packet is checked as a request or as a reply, and jump to those rules. */
export function directionChains(): [string, FirewallRule[]][] {
  // A server's UDP packet is also tried as a request, since an earlier flow in the other direction may have the same
  // ports.
  const fromServer = [rule([], TRY_AS_REPLY), rule([l4proto("udp")], AS_REQUEST)]
  // The rules have not seen this connection's handshake, so the ports tell which end is the client. Such a segment
  // opens no connection.
  const midstream = [
    rule([sport("tcp", ...CLIENT_PORTS), dport("tcp", ...LOW_PORTS)], AS_REQUEST),
    rule([], TRY_AS_REPLY),
    rule([sport("tcp", ...LOW_PORTS), dport("tcp", ...CLIENT_PORTS)], ACCEPT),
    rule([], AS_REQUEST),
  ]
  return [
    ["from-server", fromServer],
    ["midstream", midstream],
  ]
}

/**
 * Returns the chains whose rules contain the epoch. The rules' comments omit it, so that tables of different epochs
 * compare as equal.
 */
export function epochChains(epoch: number): Record<"allowed" | "forward", [string, FirewallRule[]][]> {
  const remember = (isSwapped: Match) => [
    rule([isSwapped], sequence(setConnectionMark(epoch + SWAPPED), PASS), "remember as swapped"),
    rule([], sequence(setConnectionMark(epoch), PASS), "remember"),
  ]
  return {
    allowed: [
      [DIRECTIONS.request.allowed, remember(IS_REPLY)],
      [DIRECTIONS.reply.allowed, remember(not(IS_REPLY))],
    ],
    forward: [["forward", forward(epoch)]],
  }
}

function forward(epoch: number): FirewallRule[] {
  return [
    // Nearly all packets match this first rule.
    rule([ctMark(epoch)], PASS, "allowed in this epoch"),
    rule([], setMark(REFUSED_MARK)),
    // A SYN is checked as a request before the next rule can pass it: a server must not open a connection to its
    // client.
    rule([not(TCP_ANSWER)], AS_REQUEST),
    rule([ctMark(epoch + SWAPPED)], PASS, "allowed in this epoch, swapped"),
    rule([icmpType(6, ICMP[6].neighbourSolicit)], PASS),
    rule([icmpType(6, ICMP[6].neighbourAdvert)], PASS),
    // Related ICMP errors skip the rules. A rule for ICMP would otherwise allow the connection that the error is about.
    rule([ctState("RELATED")], ACCEPT),
    rule([l4proto("tcp"), ctMark(0)], goto("midstream")),
    rule([l4proto("tcp"), ctState("INVALID")], goto("midstream")),
    // This matches a UDP flow that began before the network was closed. Both ends have sent, and conntrack may have
    // seen the server's datagram first.
    rule([sport("udp", ...LOW_PORTS), dport("udp", ...CLIENT_PORTS), ctMark(0), ctState("ESTABLISHED")], TRY_AS_REPLY),
    rule([not(IS_SWAPPED), IS_REPLY], goto("from-server")),
    rule([IS_SWAPPED, not(IS_REPLY)], goto("from-server")),
    rule([], AS_REQUEST),
  ]
}
