/** Encodes the steps of an nf_tables transaction that create tables, sets, chains and rules, and the expressions of rules. */
import {
  type Attribute,
  bytes,
  FAMILY_IPV4,
  FAMILY_IPV6,
  nested,
  NEW_CHAIN,
  NEW_RULE,
  NEW_SET,
  NEW_TABLE,
  type NftChange,
  number,
  text,
} from "./nfnetlink.ts"

/** What a rule reads of a packet. */
export type Field =
  | { meta: "iifname" | "oifname" | "iifkind" | "protocol" | "nfproto" | "l4proto" | "mark" | "priority" }
  /** 0: as the connection's first packet, 1: a reply. A rule with it matches no packet without a tracked connection. */
  | { ct: "direction" }
  | { ct: "state" | "status" | "mark" | "protocol" }
  /** Of the connection's first packet, before NAT; with `isReply`, of its replies. */
  | { ct: `${"saddr" | "daddr"}${4 | 6}` | "sport" | "dport"; isReply?: true }
  | { base: "link" | "network" | "transport"; offset: number; bytes: number }

/** A base chain with the policy `accept`. */
export interface BaseChain {
  name: string
  /** Default: `filter`. */
  type?: "filter" | "nat" | "route"
  hook: keyof typeof HOOKS | keyof typeof DEVICE_HOOKS
  /** Required for `ingress` and `egress`. */
  device?: string
  priority: number
}

/** The hooks have the same numbers in all families (include/uapi/linux/netfilter.h, netfilter_bridge.h). */
export const HOOKS = { prerouting: 0, input: 1, forward: 2, output: 3, postrouting: 4 } as const
/** enum nf_dev_hooks: those of the family `netdev`. `egress` needs Linux 5.16. */
const DEVICE_HOOKS = { ingress: 0, egress: 1 } as const
/** enum nf_br_hook_priorities. */
export const PRIORITY_FILTER_BRIDGED = -200
/** enum nf_ip_hook_priorities. */
export const IP_PRIORITY = { raw: -300, mangle: -150, dnat: -100, filter: 0, snat: 100 } as const
export const NF_ACCEPT = 1
export const NF_DROP = 0
export const NFT_JUMP = -3
export const NFT_GOTO = -4
export const NFT_RETURN = -5
const NFT_PAYLOAD_L4CSUM_PSEUDOHDR = 1
const NFT_NAT_SNAT = 0
const NFT_NAT_DNAT = 1
const NF_NAT_RANGE_PROTO_RANDOM_FULLY = 0x10
const NFT_EXTHDR_OP_TCPOPT = 1
const TCPOPT_MSS = 2
const NFT_TABLE_F_OWNER = 2
const NFT_DYNSET_OP_UPDATE = 1
const NFT_FIB_RESULT_ADDRTYPE = 3
const FIB_FLAGS = { saddr: 1, daddr: 2 } as const
const RTN_LOCAL = 2
const NFT_SET_ANONYMOUS_CONSTANT = 0x3
const NFT_SET_MAP = 0x8
const NFT_SET_TIMEOUT = 0x10
const NFT_SET_EVAL = 0x20
/** enum nft_meta_keys and nft_payload_bases (include/uapi/linux/netfilter/nf_tables.h). */
export const META_KEYS = {
  protocol: 1,
  priority: 2,
  mark: 3,
  iif: 4,
  oif: 5,
  iifname: 6,
  oifname: 7,
  nfproto: 15,
  l4proto: 16,
  iifkind: 26,
} as const
const META_NFTRACE = 12
/** enum nft_ct_keys. */
const CT_TUPLE_KEYS = { sport: 11, dport: 12, saddr4: 19, daddr4: 20, saddr6: 21, daddr6: 22 } as const
const CT_KEYS = { state: 0, direction: 1, status: 2, mark: 3, protocol: 10, ...CT_TUPLE_KEYS } as const
/** enum nft_reject_types and nft_reject_inet_code. */
const REJECT = { tcpReset: 1, unreachable: 2, portUnreachable: 1, hostUnreachable: 2 } as const
/** enum nft_range_ops. */
const RANGE_NOT_EQUAL = 1
/** enum nft_cmp_ops. */
export const COMPARE = { equal: 0, notEqual: 1, atMost: 3, atLeast: 5 } as const
export const PAYLOAD_BASES = { link: 0, network: 1, transport: 2 } as const
/** The first register of four bytes; the parts of a key lie in consecutive registers. */
const REGISTER_0 = 8
const PORT_REGISTER = { 4: REGISTER_0 + 1, 6: REGISTER_0 + 4 } as const
const REGISTER_VERDICT = 0
export const LIST_ELEMENT = 1
const IFNAME_BYTES = 16
const NO_MARK_BITS = new Uint8Array(4)
/** libnftnl's form of a comment: kind 0, length, text. */
const COMMENT_KIND = 0
const COMMENT_HEADER_BYTES = 2

/** Only the socket that creates an owned table can change it, and the table ends with it (Linux 5.12). */
export function newTable(table: string, isOwned: boolean): NftChange {
  return { type: NEW_TABLE, attributes: [text(1, table), ...(isOwned ? [number(2, NFT_TABLE_F_OWNER)] : [])] }
}

export function newChain(table: string, { name, type = "filter", hook, device, priority }: BaseChain): NftChange {
  const place = [number(1, { ...HOOKS, ...DEVICE_HOOKS }[hook]), number(2, priority)]
  const hookAttribute = nested(4, device === undefined ? place : [...place, text(3, device)])
  const attributes = [text(1, table), text(3, name), hookAttribute, number(5, NF_ACCEPT), text(7, type)]
  return { type: NEW_CHAIN, attributes }
}

export function newRule(table: string, chain: string, expressions: readonly Attribute[], comment?: string): NftChange {
  const attributes = [text(1, table), text(2, chain), nested(4, expressions)]
  if (comment === undefined) return { type: NEW_RULE, attributes }
  const userData = Buffer.allocUnsafe(COMMENT_HEADER_BYTES + Buffer.byteLength(comment) + 1).fill(0)
  userData[0] = COMMENT_KIND
  userData[1] = userData.write(comment, COMMENT_HEADER_BYTES) + 1
  return { type: NEW_RULE, attributes: [...attributes, bytes(7, userData)] }
}

/** The text of a rule's comment attribute. */
export function commentText(comment: Buffer | undefined): string {
  return comment?.subarray(COMMENT_HEADER_BYTES).toString("utf8").replace(/\0+$/, "") ?? ""
}

export function equals(field: Field, value: Iterable<number>, not = false): Attribute[] {
  return [load(field, REGISTER_0), compare(not ? COMPARE.notEqual : COMPARE.equal, value)]
}

/** Any of the bits, which have the field's length. */
export function hasBits(field: Field, bits: Uint8Array, not: boolean): Attribute[] {
  const zero = new Uint8Array(bits.length)
  return [load(field, REGISTER_0), bitwise(bits, zero), compare(not ? COMPARE.equal : COMPARE.notEqual, zero)]
}

/** The bits of `mask` are as in `value`. Both have the field's length. */
export function equalsMasked(field: Field, mask: Uint8Array, value: Uint8Array, not: boolean): Attribute[] {
  const masked = bitwise(mask, new Uint8Array(mask.length))
  return [load(field, REGISTER_0), masked, compare(not ? COMPARE.notEqual : COMPARE.equal, value)]
}

function bitwise(and: Uint8Array, xor: Iterable<number>): Attribute {
  const registers = [number(1, REGISTER_0), number(2, REGISTER_0), number(3, and.length)]
  return expression("bitwise", [...registers, data(4, and), data(5, xor)])
}

/** Both ends are included. */
export function inRange(field: Field, first: Iterable<number>, last: Iterable<number>, not: boolean): Attribute[] {
  const tests = not ? [notInRange(first, last)] : [compare(COMPARE.atLeast, first), compare(COMPARE.atMost, last)]
  return [load(field, REGISTER_0), ...tests]
}

/** Loads the field once for several tests. */
export function loadFor(field: Field, tests: Attribute): Attribute[] {
  return [load(field, REGISTER_0), tests]
}

/** A test for `loadFor`. Both ends are included. nft(8) prints a range of one value, but refuses to load it again. */
export function outsideRange(first: readonly number[], last: readonly number[]): Attribute {
  return first.every((byte, at) => byte === last[at]) ? compare(COMPARE.notEqual, first) : notInRange(first, last)
}

function notInRange(first: Iterable<number>, last: Iterable<number>): Attribute {
  return expression("range", [number(1, REGISTER_0), number(2, RANGE_NOT_EQUAL), data(3, first), data(4, last)])
}

/**
 * The key is a constant of the type `mark`, and the field. The constant replaces all bits of the packet's mark in the register:
 * nft(8) can neither print nor load a key with an immediate value.
 */
export function inTaggedSet(tag: number, field: Field, set: string): Attribute[] {
  const constant = [load({ meta: "mark" }, REGISTER_0), bitwise(NO_MARK_BITS, hostOrder(tag))]
  return [...constant, load(field, REGISTER_0 + 1), expression("lookup", [text(1, set), number(2, REGISTER_0)])]
}

/** The concatenated fields form the key. */
export function inSet(fields: readonly Field[], set: string, not: boolean): Attribute[] {
  return [...loadKey(fields), expression("lookup", [text(1, set), number(2, REGISTER_0), number(5, not ? 1 : 0)])]
}

/** Translates to the address and port that the map has for the concatenated fields. */
export function dnatByMap(fields: readonly Field[], map: string, family: 4 | 6): Attribute[] {
  return [...lookUp({ map, key: fields }, REGISTER_0), nat(NFT_NAT_DNAT, family, true)]
}

/** As `dnatByMap`, with the keys `offset`, ... `offset` + `count` - 1 in turn. */
export function dnatInTurn(turns: { map: string; count: number; offset: number }, family: 4 | 6): Attribute[] {
  const next = [number(1, REGISTER_0), number(2, turns.count), number(3, 0), number(4, turns.offset)]
  return [expression("numgen", next), ...dnatByMap([], turns.map, family)]
}

/** A number from `offset` to `offset` + `count` - 1 that depends only on the field and the seed. */
export interface Hash {
  field: Field
  count: number
  offset: number
  seed: number
}

/** As `dnatByMap`, with the hash as the key. */
export function dnatByHash(hash: Hash, map: string, family: 4 | 6): Attribute[] {
  return [...jhash(hash), ...dnatByMap([], map, family)]
}

export function markByHash(hash: Hash): Attribute[] {
  return [...jhash(hash), storeMark()]
}

function jhash({ field, count, offset, seed }: Hash): Attribute[] {
  const registers = [number(1, REGISTER_0), number(2, REGISTER_0), number(3, widthOf(field))]
  return [
    load(field, REGISTER_0),
    expression("hash", [...registers, number(4, count), number(5, seed), number(6, offset)]),
  ]
}

/** To the address in the first register. With `hasPort`, to the port in the one behind it. */
function nat(type: number, family: 4 | 6, hasPort = false): Attribute {
  const address = [number(1, type), number(2, family === 4 ? FAMILY_IPV4 : FAMILY_IPV6), number(3, REGISTER_0)]
  return expression("nat", hasPort ? [...address, number(5, PORT_REGISTER[family])] : address)
}

export interface MapLookup {
  map: string
  key: readonly Field[]
}

/** As `dnatByMap`, with a map for the address and one for the port. */
export function dnatByMaps(address: MapLookup, port: MapLookup, family: 4 | 6): Attribute[] {
  return [...lookUp(address, REGISTER_0), ...lookUp(port, PORT_REGISTER[family]), nat(NFT_NAT_DNAT, family, true)]
}

export function verdictByMap(key: readonly Field[], map: string): Attribute[] {
  return lookUp({ map, key }, REGISTER_0, REGISTER_VERDICT)
}

/** In a table of the family `netdev`: sends the frame out of the device with this index. */
export function forward(index: number): Attribute[] {
  return [immediate(REGISTER_0, hostOrder(index)), expression("fwd", [number(1, REGISTER_0)])]
}

/** As `forward`, with the index from a map. */
export function forwardByMap(lookup: MapLookup): Attribute[] {
  return [...lookUp(lookup, REGISTER_0), expression("fwd", [number(1, REGISTER_0)])]
}

function lookUp({ map, key }: MapLookup, register: number, result = register): Attribute[] {
  return [...loadKey(key, register), expression("lookup", [text(1, map), number(2, register), number(3, result)])]
}

function loadKey(fields: readonly Field[], first = REGISTER_0): Attribute[] {
  const loads: Attribute[] = []
  let register = first
  for (const field of fields) {
    loads.push(load(field, register))
    register += Math.ceil(widthOf(field) / 4)
  }
  return loads
}

/** `fib daddr type local`. The type is in host byte order. */
export function isLocalAddress(which: "saddr" | "daddr", not: boolean): Attribute[] {
  const fib = [number(1, REGISTER_0), number(2, NFT_FIB_RESULT_ADDRTYPE), number(3, FIB_FLAGS[which])]
  return [expression("fib", fib), compare(not ? COMPARE.notEqual : COMPARE.equal, [RTN_LOCAL, 0, 0, 0])]
}

/** Adds the concatenated fields to a set of `newExpiringSet`, or restarts the timeout of that element. */
export function updateSet(key: readonly Field[], set: string, hasCounter = false): Attribute[] {
  const update = [text(1, set), number(3, NFT_DYNSET_OP_UPDATE), number(4, REGISTER_0)]
  // Linux 5.10 does not give a counter in the set's definition to the elements that packets add.
  if (hasCounter) update.push(nested(7, [text(1, "counter"), nested(2, [])]))
  return [...loadKey(key), expression("dynset", update)]
}

/** NFT_JUMP and NFT_GOTO need a chain. */
export function verdict(code: number, chain?: string): Attribute[] {
  const parts = [number(1, code), ...(chain === undefined ? [] : [text(2, chain)])]
  return [expression("immediate", [number(1, REGISTER_VERDICT), nested(2, [nested(2, parts)])])]
}

export function masquerade(hasRandomPorts = false): Attribute[] {
  return [expression("masq", hasRandomPorts ? [number(1, NF_NAT_RANGE_PROTO_RANDOM_FULLY)] : [])]
}

export function snat(address: Uint8Array): Attribute[] {
  return [immediate(REGISTER_0, address), nat(NFT_NAT_SNAT, address.length === 4 ? 4 : 6)]
}

export function snatToField(field: Field, family: 4 | 6): Attribute[] {
  return [load(field, REGISTER_0), nat(NFT_NAT_SNAT, family)]
}

/** Writes `from` XOR `mask` to a field of the link header, which has no checksum. */
export function copyXor(from: Field, to: { offset: number; bytes: number }, mask: Iterable<number>): Attribute[] {
  const place = [number(2, PAYLOAD_BASES.link), number(3, to.offset), number(4, to.bytes), number(5, REGISTER_0)]
  return [load(from, REGISTER_0), bitwise(new Uint8Array(to.bytes).fill(0xff), mask), expression("payload", place)]
}

/** In a table of the family `inet`. */
export function reject(as: "tcp" | "udp" | "host"): Attribute[] {
  const code = as === "host" ? REJECT.hostUnreachable : REJECT.portUnreachable
  const unreachable = [number(1, REJECT.unreachable), bytes(2, Uint8Array.of(code))]
  return [expression("reject", as === "tcp" ? [number(1, REJECT.tcpReset)] : unreachable)]
}

/** As the kernel holds marks and the bits of a connection: little-endian, as `message.ts` asserts. */
export function hostOrder(value: number): Uint8Array {
  return Uint8Array.of(value, value >> 8, value >> 16, value >> 24)
}

export function setMark(mark: number): Attribute[] {
  return [immediate(REGISTER_0, hostOrder(mark)), storeMark()]
}

/** Does nothing to a packet without a tracked connection. */
export function setConnectionMark(mark: number): Attribute[] {
  return [immediate(REGISTER_0, hostOrder(mark)), expression("ct", [number(2, CT_KEYS.mark), number(4, REGISTER_0)])]
}

/** Replaces the bits of `mask`, and keeps the others. */
export function setConnectionMarkBits(mark: number, mask: number): Attribute[] {
  const store = expression("ct", [number(2, CT_KEYS.mark), number(4, REGISTER_0)])
  return [load({ ct: "mark" }, REGISTER_0), bitwise(hostOrder(~mask), hostOrder(mark)), store]
}

/** The packet's mark becomes these bits of the connection's. */
export function markFromConnection(mask: number): Attribute[] {
  return [load({ ct: "mark" }, REGISTER_0), bitwise(hostOrder(mask), NO_MARK_BITS), storeMark()]
}

export function setPriority(priority: number): Attribute[] {
  return [immediate(REGISTER_0, hostOrder(priority)), storePriority()]
}

export function setPriorityBits(bits: number): Attribute[] {
  return [load({ meta: "priority" }, REGISTER_0), bitwise(hostOrder(~bits), hostOrder(bits)), storePriority()]
}

function storePriority(): Attribute {
  return expression("meta", [number(2, META_KEYS.priority), number(3, REGISTER_0)])
}

/** Sets the packet's mark to 0, 1, ... `count` - 1, and begins again. */
export function markInTurn(count: number): Attribute[] {
  return [expression("numgen", [number(1, REGISTER_0), number(2, count), number(3, 0)]), storeMark()]
}

function storeMark(): Attribute {
  return expression("meta", [number(2, META_KEYS.mark), number(3, REGISTER_0)])
}

/** `checksum`: the offset of the one in the field's header. `isInPseudoHeader`: corrects that of TCP or UDP too. */
export function setPayload(
  { base, offset, bytes }: Extract<Field, { base: unknown }>,
  value: Field,
  { checksum, isInPseudoHeader }: { checksum?: number; isInPseudoHeader?: true },
): Attribute[] {
  const place = [number(2, PAYLOAD_BASES[base]), number(3, offset), number(4, bytes), number(5, REGISTER_0)]
  if (checksum !== undefined) place.push(number(6, 1), number(7, checksum))
  if (isInPseudoHeader) place.push(number(8, NFT_PAYLOAD_L4CSUM_PSEUDOHDR))
  return [load(value, REGISTER_0), expression("payload", place)]
}

export function notrack(): Attribute[] {
  return [expression("notrack", [])]
}

export function setTrace(): Attribute[] {
  return [immediate(REGISTER_0, [1]), expression("meta", [number(2, META_NFTRACE), number(3, REGISTER_0)])]
}

export function setMss(mss: number): Attribute[] {
  const option = [bytes(2, Uint8Array.of(TCPOPT_MSS)), number(3, 2), number(4, 2), number(6, NFT_EXTHDR_OP_TCPOPT)]
  return [immediate(REGISTER_0, [mss >> 8, mss & 0xff]), expression("exthdr", [...option, number(7, REGISTER_0)])]
}

export function dnat(address: Uint8Array, port?: number): Attribute[] {
  const family = address.length === 4 ? 4 : 6
  const toPort = port === undefined ? [] : [immediate(PORT_REGISTER[family], [port >> 8, port & 0xff])]
  return [immediate(REGISTER_0, address), ...toPort, nat(NFT_NAT_DNAT, family, port !== undefined)]
}

/** As `dnat`, to the port that the map of `newPortMap` with this id has for the field. */
export function dnatByPortMap(address: Uint8Array, port: Field, id: number): Attribute[] {
  const family = address.length === 4 ? 4 : 6
  const register = PORT_REGISTER[family]
  const lookup = expression("lookup", [text(1, ANONYMOUS_MAP), number(2, register), number(3, register), number(4, id)])
  return [immediate(REGISTER_0, address), load(port, register), lookup, nat(NFT_NAT_DNAT, family, true)]
}

function expression(name: string, attributes: readonly Attribute[]): Attribute {
  return nested(LIST_ELEMENT, [text(1, name), nested(2, attributes)])
}

function data(type: number, value: Iterable<number>): Attribute {
  return nested(type, [bytes(1, value instanceof Uint8Array ? value : new Uint8Array(value))])
}

function immediate(register: number, value: Iterable<number>): Attribute {
  return expression("immediate", [number(1, register), data(2, value)])
}

function compare(operator: number, value: Iterable<number>): Attribute {
  return expression("cmp", [number(1, REGISTER_0), number(2, operator), data(3, value)])
}

function widthOf(field: Field): number {
  if ("base" in field) return field.bytes
  if ("ct" in field) return field.ct.endsWith("addr6") ? 16 : 4
  return field.meta === "iifname" || field.meta === "oifname" ? IFNAME_BYTES : 4
}

function load(field: Field, register: number): Attribute {
  if ("meta" in field) return expression("meta", [number(1, register), number(2, META_KEYS[field.meta])])
  if ("ct" in field) {
    const direction = field.ct in CT_TUPLE_KEYS ? [bytes(3, Uint8Array.of("isReply" in field ? 1 : 0))] : []
    return expression("ct", [number(1, register), number(2, CT_KEYS[field.ct]), ...direction])
  }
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

/** `id`: enum datatypes of nft (include/datatype.h). Each part of a key is padded to a multiple of four bytes. */
const KEY_TYPES = {
  ipv4_addr: { id: 7, paddedBytes: 4 },
  ipv6_addr: { id: 8, paddedBytes: 16 },
  ether_addr: { id: 9, paddedBytes: 8 },
  /** Only by itself. */
  ether_type: { id: 10, paddedBytes: 2 },
  inet_proto: { id: 12, paddedBytes: 4 },
  inet_service: { id: 13, paddedBytes: 4 },
  mark: { id: 19, paddedBytes: 4 },
  iface_index: { id: 20, paddedBytes: 4 },
  ifname: { id: 41, paddedBytes: 16 },
  /** NFT_DATA_VERDICT; only by itself, as the value of a map. */
  verdict: { id: 0xffffff00, paddedBytes: 0 },
} as const
/** The type of a concatenation has this many bits for each part. */
const TYPE_BITS = 6
/** libnftnl's user data: NFTNL_UDATA_SET_KEYBYTEORDER, length, BYTEORDER_HOST_ENDIAN. */
const HOST_BYTE_ORDER = Uint8Array.of(0, 4, 1, 0, 0, 0)
/** The same for the values of a map: NFTNL_UDATA_SET_DATABYTEORDER. */
const VALUES_IN_HOST_BYTE_ORDER = Uint8Array.of(1, 4, 1, 0, 0, 0)

/** The parts of a concatenation. */
export type SetKey = readonly (keyof typeof KEY_TYPES)[]

/** `id` must be unique in the transaction. The kernel uses only a key's length; `nft` needs its type to print it. */
export function newSet(table: string, name: string, key: SetKey, id: number): NftChange {
  const { type, length } = concatenation(key)
  const attributes = [text(1, table), text(2, name), number(3, 0), number(4, type), number(5, length), number(10, id)]
  // Without its byte order, nft prints a lone name as an empty string.
  if (key.join() === "ifname") attributes.push(bytes(13, HOST_BYTE_ORDER))
  return { type: NEW_SET, attributes }
}

function concatenation(parts: SetKey): { type: number; length: number } {
  return {
    type: parts.reduce((sum, part) => (sum << TYPE_BITS) | KEY_TYPES[part].id, 0),
    length: parts.reduce((sum, part) => sum + KEY_TYPES[part].paddedBytes, 0),
  }
}

export interface MapType {
  key: SetKey
  value: SetKey
}

export function newMap(table: string, name: string, type: MapType, id: number): NftChange {
  const [key, value] = [concatenation(type.key), concatenation(type.value)]
  // By itself a port is not padded; nft would print another number.
  if (type.value.join() === "inet_service") value.length = 2
  const types = [number(4, key.type), number(5, key.length), number(6, value.type), number(7, value.length)]
  const byteOrder = type.key.join() === "mark" ? [bytes(13, HOST_BYTE_ORDER)] : []
  if (type.value.join() === "iface_index") byteOrder.push(bytes(13, VALUES_IN_HOST_BYTE_ORDER))
  return {
    type: NEW_SET,
    attributes: [text(1, table), text(2, name), number(3, NFT_SET_MAP), ...types, number(10, id), ...byteOrder],
  }
}

/** The kernel puts a number in the place of `%d`. Within its transaction, the map is known by its id. */
export const ANONYMOUS_MAP = "__map%d"

/** A map from port to port that belongs to one rule, and ends with it. */
export function newPortMap(table: string, id: number): NftChange {
  const { id: type } = KEY_TYPES.inet_service
  const types = [number(4, type), number(5, 2), number(6, type), number(7, 2)]
  const flags = number(3, NFT_SET_ANONYMOUS_CONSTANT | NFT_SET_MAP)
  return { type: NEW_SET, attributes: [text(1, table), text(2, ANONYMOUS_MAP), flags, ...types, number(10, id)] }
}

/** Expired elements match nothing, so freeing them can wait. The default is a second. */
const GC_INTERVAL_MS = 600_000

/** A set that rules update, and whose elements expire. */
export interface ExpiringSet {
  key: SetKey
  timeoutMs: number
  /** The most elements. */
  size?: number
  gcIntervalMs?: number
}

export function newExpiringSet(table: string, name: string, set: ExpiringSet, id: number): NftChange {
  const timeout = Buffer.alloc(8)
  timeout.writeBigUInt64BE(BigInt(set.timeoutMs))
  const { type, length } = concatenation(set.key)
  const key = [number(4, type), number(5, length), ...(set.size ? [nested(9, [number(1, set.size)])] : [])]
  const interval = number(12, set.gcIntervalMs ?? GC_INTERVAL_MS)
  const expiry = [number(3, NFT_SET_TIMEOUT | NFT_SET_EVAL), bytes(11, timeout), interval]
  return { type: NEW_SET, attributes: [text(1, table), text(2, name), ...key, number(10, id), ...expiry] }
}
