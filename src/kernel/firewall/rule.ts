/**
 * The one model of a firewall rule, and its forms: nf_tables expressions, an iptables line, the text of nft(8).
 * `matches.ts` has the matches. Pure.
 */
import { assert } from "../../base/assert.ts"
import { type Family, familyOf, ipBytes } from "../../model/addresses/ip.ts"
import { FAMILY_IPV4, FAMILY_IPV6 } from "../../netlink/nfnetlink.ts"
import * as nft from "../../netlink/nft-rules.ts"
import { ETHERTYPE, IP_HEADER_BYTES, TCP_HEADER_BYTES, uint16 } from "../../packets/fields.ts"
import type { Attribute } from "../../netlink/nf-attributes.ts"

/** The families of nf_tables. */
export type TableFamily = "inet" | "ip" | "ip6" | "arp" | "bridge" | "netdev"
/** The protocol behind the Ethernet header. */
export type Network = keyof typeof ETHERTYPE

/** A condition of a rule. It needs a form only for the back ends that it is used with. */
export interface Match {
  /**
   * The match as text. Both `text` and `iptables` have two parts, between which a negation is inserted:
   * `ip saddr != 10.0.0.1`, `-m connmark ! --mark 0x0`.
   */
  text: [selector: string, value: string]
  iptables?: [module: string, option: string]
  netlink?: (not: boolean) => Attribute[]
  /** The match reads a header of this protocol. `toNetlink` tests for it first, as nft(8) does. */
  network?: Network
  not?: boolean
}

export interface Action {
  text: string
  iptables?: string
  netlink?: () => Attribute[]
  /** `network` means the same as in `Match`. */
  network?: Network
}

export interface FirewallRule {
  /** The conditions, which must all hold. They are tested in this order. */
  matches: readonly Match[]
  action: Action
  /** The comment that is installed with the rule. In nf_tables it identifies the rule, and defaults to `toText`. */
  comment?: string
}

/**
 * The frame's EtherType field. For a frame with a VLAN tag it holds the type of the tag, whereas `meta protocol` would
 * give the type of the packet behind the tag.
 */
export const ETHER_TYPE: nft.Field = { base: "link", offset: 12, bytes: 2 }

export const DESTINATION_PORT = { base: "transport", offset: 2, bytes: 2 } as const

export function rule(matches: readonly Match[], action: Action, comment?: string): FirewallRule {
  return { matches, action, comment }
}

export function toText({ matches, action }: FirewallRule): string {
  return words(...matches.map(({ text: [selector, value], not }) => words(selector, not && "!=", value)), action.text)
}

/** Returns the rule as a line for iptables-restore, without `-A <chain>`. */
export function toIptables({ matches, action, comment }: FirewallRule): string {
  assert(!/['"\\]/.test(comment ?? ""), `a quote in the comment ${comment}`)
  assert(action.iptables !== undefined, `no iptables form: ${action.text}`)
  const options = matches.map(({ text, iptables, not }) => {
    assert(iptables !== undefined, `no iptables form: ${text[0]}`)
    return words(iptables[0], not && "!", iptables[1])
  })
  return words(...options, comment && `-m comment --comment "ovl: ${comment}"`, action.iptables)
}

/** The expressions of the rule in a table of this family. */
export function toNetlink({ matches, action }: FirewallRule, family: TableFamily): Attribute[] {
  const parts: readonly (Match | Action)[] = [...matches, action]
  return parts.flatMap((part, at) => {
    const { text, network } = part
    assert(part.netlink !== undefined, `no nf_tables form: ${text}`)
    const isFirst = network !== undefined && parts.findIndex((each) => each.network === network) === at
    const match = matches[at]
    const own = match ? match.netlink!(match.not ?? false) : action.netlink!()
    return [...(isFirst ? networkTest(network, family) : []), ...own]
  })
}

function networkTest(network: Network, family: TableFamily): Attribute[] {
  if (family === "bridge" || family === "netdev") return nft.equals(ETHER_TYPE, uint16(ETHERTYPE[network]))
  if (family === (network === 4 ? "ip" : "ip6") && network !== "arp") return []
  assert(family === "inet" && network !== "arp", `a table of family ${family} sees no packets of protocol ${network}`)
  return nft.equals({ meta: "nfproto" }, [network === 4 ? FAMILY_IPV4 : FAMILY_IPV6])
}

function words(...parts: (string | false | undefined)[]): string {
  return parts.filter(Boolean).join(" ")
}

export const ACCEPT: Action = { text: "accept", iptables: "-j ACCEPT", netlink: () => nft.verdict(nft.NF_ACCEPT) }
export const DROP: Action = { text: "drop", iptables: "-j DROP", netlink: () => nft.verdict(nft.NF_DROP) }
export const RETURN: Action = { text: "return", iptables: "-j RETURN", netlink: () => nft.verdict(nft.NFT_RETURN) }
export const REJECT_TCP: Action = { text: "reject with tcp reset", netlink: () => nft.reject("tcp") }
export const REJECT_UDP: Action = { text: "reject", netlink: () => nft.reject("udp") }
export const REJECT_UNREACHABLE: Action = {
  text: "reject with icmpx host-unreachable",
  netlink: () => nft.reject("host"),
}
export const TRACE: Action = { text: "meta nftrace set 1", netlink: nft.setTrace }
export const NOTRACK: Action = { text: "notrack", netlink: nft.notrack }
/** Masquerades the packet. Like all NAT actions, it needs a chain of type `nat`. */
export const MASQUERADE: Action = { text: "masquerade", iptables: "-j MASQUERADE", netlink: () => nft.masquerade() }
export const MASQUERADE_RANDOM: Action = { text: "masquerade fully-random", netlink: () => nft.masquerade(true) }

export function jump(chain: string): Action {
  return { text: `jump ${chain}`, iptables: `-j ${chain}`, netlink: () => nft.verdict(nft.NFT_JUMP, chain) }
}

/** Jumps to the chain that the verdict map has for the concatenated fields, if the map has that key. */
export function jumpBy(map: string, family: Family, key: readonly nft.Field[]): Action {
  return { text: `vmap @${map}`, netlink: () => nft.verdictByMap(key, map), network: family }
}

/** Continues in `chain`. Unlike after a jump, a RETURN there also leaves the calling chain. */
export function goto(chain: string): Action {
  return { text: `goto ${chain}`, iptables: `-g ${chain}`, netlink: () => nft.verdict(nft.NFT_GOTO, chain) }
}

/** Combines several actions in one rule. The result has no iptables form. */
export function sequence(...actions: Action[]): Action {
  return { text: words(...actions.map(({ text }) => text)), netlink: () => actions.flatMap((each) => each.netlink!()) }
}

export function snat(address: string): Action {
  const netlink = () => nft.snat(ipBytes(address))
  return { text: `snat to ${address}`, iptables: `-j SNAT --to-source ${address}`, netlink }
}

/** Translates the destination address, and also the port if `port` is given. */
export function dnat(address: string, port?: number): Action {
  const to = port === undefined ? address : `${bracketed(address)}:${port}`
  const netlink = () => nft.dnat(ipBytes(address), port)
  return { text: `dnat to ${to}`, iptables: `-j DNAT --to-destination ${to}`, netlink, network: familyOf(address) }
}

function bracketed(address: string): string {
  return address.includes(":") ? `[${address}]` : address
}

/** Lowers TCP's MSS option to fit `mtu`. The kernel never raises the option (net/netfilter/nft_exthdr.c). */
export function clampMss(mtu: number, family: Family): Action {
  const bytes = mtu - IP_HEADER_BYTES[family] - TCP_HEADER_BYTES
  return { text: `tcp option maxseg size set ${bytes}`, netlink: () => nft.setMss(bytes) }
}

export const CLAMP_MSS_TO_ROUTE: Action = {
  text: "tcp option maxseg size set rt mtu",
  netlink: () => nft.setMss("route"),
}

export function setMark(mark: number): Action {
  return { text: `meta mark set ${mark}`, netlink: () => nft.setMark(mark) }
}

export function setMarkBits(mark: number, mask: number): Action {
  return {
    text: `meta mark set meta mark & ${hex(~mask >>> 0)} | ${hex(mark)}`,
    iptables: `-j MARK --set-xmark ${hex(mark)}/${hex(mask)}`,
    netlink: () => nft.setMarkBits(mark, mask),
  }
}

export function setPriority(priority: number): Action {
  return { text: `meta priority set ${priorityText(priority)}`, netlink: () => nft.setPriority(priority) }
}

/** Formats a packet priority as tc(8) writes a class: `major:minor`. */
export function priorityText(priority: number): string {
  return `${(priority >>> 16).toString(16)}:${(priority & 0xffff).toString(16)}`
}

/** Adds the key to the set, or renews its timeout. If the set is full, the rest of the rule is skipped. */
export function update(set: string, key: readonly nft.Field[], hasCounter = false): Action {
  return {
    text: `update @${set}`,
    netlink: () => nft.updateSet(key, set, hasCounter ? nft.ELEMENT_COUNTER : undefined),
  }
}

/** Sets the connection mark. The action has an iptables form only if `mask` is given. */
export function setConnectionMark(mark: number, mask?: number): Action {
  if (mask === undefined) return { text: `ct mark set ${hex(mark)}`, netlink: () => nft.setConnectionMark(mark) }
  return {
    text: `ct mark set ${hex(mark)}/${hex(mask)}`,
    iptables: `-j CONNMARK --set-xmark ${hex(mark)}/${hex(mask)}`,
    netlink: () => nft.setConnectionMarkBits(mark, mask),
  }
}

/**
 * Copies the masked bits of the connection mark to the packet mark. nf_tables clears the packet mark's other bits,
 * because it cannot combine two values.
 */
export function restoreMark(mask: number): Action {
  const iptables = `-j CONNMARK --restore-mark --nfmask ${hex(mask)} --ctmask ${hex(mask)}`
  return { text: `meta mark set ct mark & ${hex(mask)}`, iptables, netlink: () => nft.markFromConnection(mask) }
}

export function hex(value: number): string {
  return `0x${value.toString(16)}`
}
