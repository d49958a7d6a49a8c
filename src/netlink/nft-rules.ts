/** Describes nf_tables chains and rules as data, and encodes the transaction steps that create them. */
import {
  type Attribute,
  bytes,
  DELETE_TABLE,
  FAMILY_IPV4,
  FAMILY_IPV6,
  NEW_CHAIN,
  NEW_RULE,
  NEW_TABLE,
  type NftChange,
  nested,
  number,
  text,
} from "./nfnetlink.ts"

type NftMeta = "protocol" | "iifname" | "oifname" | "nfproto" | "l4proto"

/** What a rule reads of a packet. */
export type NftField =
  | { meta: NftMeta }
  /** 0: as the connection's first packet, 1: a reply. A rule with it matches no packet without a tracked connection. */
  | { ct: "direction" }
  | { base: "link" | "network" | "transport"; offset: number; bytes: number }

export type NftMatch =
  | { field: NftField; is: boolean; value: Uint8Array }
  /** The field is in this range, both ends included. */
  | { field: NftField; first: Uint8Array; last: Uint8Array }
  /** The concatenated fields form a key that must be in the set, or must not. */
  | { fields: readonly NftField[]; in: boolean; set: string }

export interface NftRule {
  /** The rule as `nft` would show it. The kernel keeps it as the rule's comment, and it identifies the rule. */
  line: string
  matches: readonly NftMatch[]
  /** `dnat` is an address. Translations need a chain of type `nat`. `trace` is `meta nftrace set 1`. */
  verdict: "accept" | "drop" | "trace" | "masquerade" | { dnat: Uint8Array; port?: number }
}

/** A base chain with the policy `accept`. */
export interface NftChain {
  name: string
  /** Default: `filter`. */
  type?: "filter" | "nat"
  hook: "prerouting" | "input" | "forward" | "output" | "postrouting"
  /** Default: that of filter chains in the family `bridge`. */
  priority?: number
  rules: readonly NftRule[]
}

/** The hooks have the same numbers in all families (include/uapi/linux/netfilter.h, netfilter_bridge.h). */
export const HOOKS = { prerouting: 0, input: 1, forward: 2, output: 3, postrouting: 4 } as const
/** enum nf_br_hook_priorities. */
const PRIORITY_FILTER_BRIDGED = -200
/** enum nf_ip_hook_priorities. */
export const IP_PRIORITY = { raw: -300, dnat: -100, filter: 0, snat: 100 } as const
export const NF_ACCEPT = 1
const NF_DROP = 0
const NFT_NAT_DNAT = 1
const NFT_TABLE_F_OWNER = 2
/** enum nft_meta_keys and nft_payload_bases (include/uapi/linux/netfilter/nf_tables.h). */
export const META_KEYS = { protocol: 1, iif: 4, oif: 5, iifname: 6, oifname: 7, nfproto: 15, l4proto: 16 } as const
const META_NFTRACE = 12
/** enum nft_ct_keys. */
const CT_DIRECTION = 1
/** enum nft_cmp_ops. */
export const COMPARE = { equal: 0, notEqual: 1, atMost: 3, atLeast: 5 } as const
const PAYLOAD_BASES = { link: 0, network: 1, transport: 2 } as const
/** The first register of four bytes; the parts of a key lie in consecutive registers. */
const REGISTER_0 = 8
export const LIST_ELEMENT = 1
const IFNAME_BYTES = 16
/** libnftnl's form of a comment: kind 0, length, text. */
const COMMENT_KIND = 0
const COMMENT_HEADER_BYTES = 2

export function newTable(table: string): NftChange {
  return { type: NEW_TABLE, attributes: [text(1, table)] }
}

/** A table that only its socket can change, and that ends with it (Linux 5.12). See `commitOwned`. */
export function newOwnedTable(table: string): NftChange {
  return { type: NEW_TABLE, attributes: [text(1, table), number(2, NFT_TABLE_F_OWNER)] }
}

/** The changes that replace a table. It is created first, since deleting a missing one would fail the transaction. */
export function replaceTable(table: string, chains: readonly NftChain[]): NftChange[] {
  const deletion = { type: DELETE_TABLE, attributes: [text(1, table)] }
  return [newTable(table), deletion, newTable(table), ...chains.flatMap((chain) => newChain(table, chain))]
}

/** The changes that make a chain with its rules. */
export function newChain(table: string, { name, type = "filter", hook, rules, priority }: NftChain): NftChange[] {
  const hookAttribute = nested(4, [number(1, HOOKS[hook]), number(2, priority ?? PRIORITY_FILTER_BRIDGED)])
  const attributes = [text(1, table), text(3, name), hookAttribute, number(5, NF_ACCEPT), text(7, type)]
  return [{ type: NEW_CHAIN, attributes }, ...rules.map((rule) => newRule(table, name, rule))]
}

function newRule(table: string, chain: string, { line, matches, verdict }: NftRule): NftChange {
  const expressions = [...matches.flatMap(matchExpressions), ...verdictExpressions(verdict)]
  const comment = Buffer.concat([Buffer.from([COMMENT_KIND, line.length + 1]), Buffer.from(`${line}\0`)])
  return { type: NEW_RULE, attributes: [text(1, table), text(2, chain), nested(4, expressions), bytes(7, comment)] }
}

function verdictExpressions(verdict: NftRule["verdict"]): Attribute[] {
  const immediate = (register: number, data: Attribute) =>
    expression("immediate", [number(1, register), nested(2, [data])])
  if (verdict === "masquerade") return [expression("masq", [])]
  if (verdict === "trace")
    return [
      immediate(REGISTER_0, bytes(1, Uint8Array.of(1))),
      expression("meta", [number(2, META_NFTRACE), number(3, REGISTER_0)]),
    ]
  if (typeof verdict === "string")
    return [immediate(0, nested(2, [number(1, verdict === "drop" ? NF_DROP : NF_ACCEPT)]))]
  const { dnat, port } = verdict
  const address = immediate(REGISTER_0, bytes(1, dnat))
  const nat = [number(1, NFT_NAT_DNAT), number(2, dnat.length === 4 ? FAMILY_IPV4 : FAMILY_IPV6), number(3, REGISTER_0)]
  if (port === undefined) return [address, expression("nat", nat)]
  const portRegister = REGISTER_0 + dnat.length / 4
  return [
    address,
    immediate(portRegister, bytes(1, Uint8Array.of(port >> 8, port & 0xff))),
    expression("nat", [...nat, number(5, portRegister)]),
  ]
}

export function metaIs(meta: NftMeta, value: Iterable<number>): NftMatch {
  return { field: { meta }, is: true, value: Uint8Array.from(value) }
}

/** The text of a rule's comment attribute. */
export function commentText(comment: Buffer | undefined): string {
  return comment?.subarray(COMMENT_HEADER_BYTES).toString("utf8").replace(/\0+$/, "") ?? ""
}

function expression(name: string, attributes: readonly Attribute[]): Attribute {
  return nested(LIST_ELEMENT, [text(1, name), nested(2, attributes)])
}

function matchExpressions(match: NftMatch): Attribute[] {
  if ("value" in match) {
    return [load(match.field, REGISTER_0), compare(match.is ? COMPARE.equal : COMPARE.notEqual, match.value)]
  }
  if ("first" in match) {
    const { field, first, last } = match
    return [load(field, REGISTER_0), compare(COMPARE.atLeast, first), compare(COMPARE.atMost, last)]
  }
  const loads: Attribute[] = []
  let register = REGISTER_0
  for (const field of match.fields) {
    loads.push(load(field, register))
    register += Math.ceil(widthOf(field) / 4)
  }
  const lookup = [text(1, match.set), number(2, REGISTER_0), number(5, match.in ? 0 : 1)]
  return [...loads, expression("lookup", lookup)]
}

function compare(operator: number, value: Uint8Array): Attribute {
  return expression("cmp", [number(1, REGISTER_0), number(2, operator), nested(3, [bytes(1, value)])])
}

function widthOf(field: NftField): number {
  if ("base" in field) return field.bytes
  if ("ct" in field) return 1
  return field.meta === "iifname" || field.meta === "oifname" ? IFNAME_BYTES : 4
}

function load(field: NftField, register: number): Attribute {
  if ("meta" in field) return expression("meta", [number(1, register), number(2, META_KEYS[field.meta])])
  if ("ct" in field) return expression("ct", [number(1, register), number(2, CT_DIRECTION)])
  const { base, offset, bytes: length } = field
  return expression("payload", [
    number(1, register),
    number(2, PAYLOAD_BASES[base]),
    number(3, offset),
    number(4, length),
  ])
}

/** A device's name as the kernel holds it. */
export function deviceNameBytes(device: string): Buffer {
  const padded = Buffer.alloc(IFNAME_BYTES)
  padded.write(device, "latin1")
  return padded
}
