/**
 * Policy routing rules, like `ip rule`: they select the routing table for a packet (include/uapi/linux/fib_rules.h).
 */
import { type Family, familyNumber } from "./addr.ts"
import { NLM_F_CREATE, NLM_F_EXCL } from "./constants.ts"
import { attributesAfter, type ReceivedMessage } from "./message.ts"
import type { QuerySocket, RequestTarget } from "./request.ts"
import { splitPrefix } from "./address-bytes.ts"
import { nullOnErrno } from "../linux/errno.ts"
import { putFamilyFilter } from "./route.ts"

const RTM_NEWRULE = 32
const RTM_DELRULE = 33
const RTM_GETRULE = 34
/** The size of `struct fib_rule_hdr`. */
const FIB_RULE_HDR_BYTES = 12
const FR_ACT_TO_TBL = 1
const FR_ACT_UNREACHABLE = 7
/** The value of a rule's `table` that refuses the packets as unreachable. */
export const UNREACHABLE = 0
const FRA_DST = 1
const FRA_SRC = 2
const FRA_IIFNAME = 3
const FRA_PRIORITY = 6
const FRA_FWMARK = 10
const FRA_SUPPRESS_PREFIXLEN = 14
const FRA_TABLE = 15
const FRA_FWMASK = 16
const FRA_PROTOCOL = 21
const FRA_IP_PROTO = 22
const FRA_SPORT_RANGE = 23
const FRA_DPORT_RANGE = 24
const NO_SUPPRESSION = 0xffff_ffff
const IPPROTO_UDP = 17
/**
 * The attributes that a rule may have and still match by source only: source, priority, table, padding, suppression of
 * results and protocol.
 */
const UNRESTRICTING: ReadonlySet<number> = new Set([
  FRA_SRC,
  FRA_PRIORITY,
  FRA_TABLE,
  13,
  FRA_SUPPRESS_PREFIXLEN,
  18,
  FRA_PROTOCOL,
])

/** A range of ports that includes both ends. */
type PortRange = readonly [first: number, last: number]

/** A routing rule to add or delete. Packets that meet all its conditions use `table`. */
export interface RuleSpec {
  table: number
  priority: number
  /** The default is IPv4. */
  family?: Family
  /** The incoming interface; `lo` means packets from this host. */
  device?: string
  /** The prefixes of the source and the destination. */
  source?: string
  dst?: string
  /** The packet's mark must equal `mark` in the bits of `mask`. */
  mark?: number
  mask?: number
  /** Only UDP packets with these ports match. The decoder does not check that the rule's IP protocol is UDP. */
  udpSourcePorts?: PortRange
  udpDestinationPorts?: PortRange
  /** Results with a prefix of at most this length are ignored. */
  suppressPrefix?: number
  /** The number that identifies which program added the rule. The default is 0, as with `ip`. */
  protocol?: number
}

export interface Rule extends Omit<RuleSpec, "family" | "device" | "source"> {
  /** The incoming interface that the rule matches, or null for any. */
  device: string | null
  /** The source prefix that the rule matches, or null for any. */
  source: string | null
  mark: number
  mask: number
  /** True if the source prefix is the rule's only condition. */
  bySourceOnly: boolean
}

function put(target: RequestTarget, type: number, flags: number, spec: RuleSpec) {
  const { table, priority } = spec
  const dst = spec.dst ? splitPrefix(spec.dst) : null
  const source = spec.source ? splitPrefix(spec.source) : null
  const writer = target.begin(type, flags)
  for (const byte of [
    familyNumber(spec.family ?? 4),
    dst?.length ?? 0,
    source?.length ?? 0,
    0,
    table < 256 ? table : 0,
    0,
    0,
    table === UNREACHABLE ? FR_ACT_UNREACHABLE : FR_ACT_TO_TBL,
  ])
    writer.u8(byte)
  writer.u32(0)
  writer.attributeU32(FRA_PRIORITY, priority)
  if (dst) writer.attributeAddress(FRA_DST, dst.address)
  if (source) writer.attributeAddress(FRA_SRC, source.address)
  writer.attributeString(FRA_IIFNAME, spec.device)
  writer.attributeU32(FRA_FWMARK, spec.mark)
  writer.attributeU32(FRA_FWMASK, spec.mask)
  if (spec.udpSourcePorts || spec.udpDestinationPorts) writer.attributeU8(FRA_IP_PROTO, IPPROTO_UDP)
  // The two ports form a `struct fib_rule_port_range`, in little-endian order.
  const rangeOf = ([first, last]: PortRange) => last * 0x1_0000 + first
  if (spec.udpSourcePorts) writer.attributeU32(FRA_SPORT_RANGE, rangeOf(spec.udpSourcePorts))
  if (spec.udpDestinationPorts) writer.attributeU32(FRA_DPORT_RANGE, rangeOf(spec.udpDestinationPorts))
  writer.attributeU32(FRA_SUPPRESS_PREFIXLEN, spec.suppressPrefix)
  writer.attributeU8(FRA_PROTOCOL, spec.protocol)
  writer.attributeU32(FRA_TABLE, table)
  target.end()
}

/** Adds a routing rule. Fails with EEXIST if an equal rule exists. */
export function add(target: RequestTarget, spec: RuleSpec): void {
  put(target, RTM_NEWRULE, NLM_F_CREATE | NLM_F_EXCL, spec)
}

/** Deletes a routing rule. Fails with ENOENT if it does not exist. */
export function del(target: RequestTarget, spec: RuleSpec): void {
  put(target, RTM_DELRULE, 0, spec)
}

/**
 * The rules that lead to a table or to `UNREACHABLE`, by priority. Empty on a kernel without CONFIG_IP_MULTIPLE_TABLES.
 */
export function list(socket: QuerySocket, family: Family): Rule[] {
  return dump(socket, family, decode) ?? []
}

/** Null if the kernel has no routing rules for the family. */
function dump<T>(socket: QuerySocket, family: Family, read: (message: ReceivedMessage) => T | null): T[] | null {
  return nullOnErrno(["EOPNOTSUPP", "EAFNOSUPPORT"], () =>
    socket.dump(RTM_GETRULE, RTM_NEWRULE, (writer) => putFamilyFilter(writer, family), read),
  )
}

/** A routing rule of any program, with all that decides whether it selects a packet. */
export interface AnyRule extends Rule {
  action: (typeof ACTIONS)[number]
  /** The priority at which the action `goto` continues. */
  target: number
  isInverted: boolean
  /** True if the rule selects only packets with a TOS, a tunnel id, a bound device, a VRF or a user other than root. */
  isForOthers: boolean
  ipProtocol?: number
}

/** The actions of rules, by their numbers FR_ACT_*. */
const ACTIONS = ["nop", "lookup", "goto", "nop", "nop", "nop", "blackhole", "unreachable", "prohibit"] as const
const FIB_RULE_INVERT = 2
const SELECTORS = { goto: 4, tunnelId: 12, oifname: 17, l3mdev: 19, uidRange: 20 } as const

/** All rules of a family, by priority. A kernel without rules looks up the tables `local` and `main`. */
export function listAll(socket: QuerySocket, family: Family): AnyRule[] {
  const all = { device: null, source: null, mark: 0, mask: 0, priority: 0, target: 0, action: "lookup" } as const
  const flags = { bySourceOnly: false, isInverted: false, isForOthers: false }
  return dump(socket, family, decodeAny) ?? [255, 254].map((table) => ({ ...all, ...flags, table }))
}

function decodeAny(message: ReceivedMessage): AnyRule {
  const { view, start } = message
  const rule: AnyRule = {
    ...decodeSelectors(message),
    action: ACTIONS[view.getUint8(start + 7)] ?? "nop",
    target: 0,
    isInverted: (view.getUint32(start + 8, true) & FIB_RULE_INVERT) !== 0,
    isForOthers: view.getUint8(start + 3) !== 0,
  }
  const attributes = attributesAfter(message, FIB_RULE_HDR_BYTES)
  while (attributes.next()) {
    const { type } = attributes
    if (type === SELECTORS.goto) rule.target = attributes.u32()
    else if (type === FRA_IP_PROTO) rule.ipProtocol = attributes.u8()
    else if (type === SELECTORS.uidRange) rule.isForOthers ||= view.getUint32(attributes.start, true) !== 0
    else if (type === SELECTORS.tunnelId || type === SELECTORS.oifname || type === SELECTORS.l3mdev)
      rule.isForOthers = true
  }
  return rule
}

function decode(message: ReceivedMessage): Rule | null {
  const action = message.view.getUint8(message.start + 7)
  return action === FR_ACT_TO_TBL || action === FR_ACT_UNREACHABLE ? decodeSelectors(message) : null
}

function decodeSelectors(message: ReceivedMessage): Rule {
  const { view, start } = message
  const [targetLength, sourceLength, tos] = [1, 2, 3].map((at) => view.getUint8(start + at))
  const action = view.getUint8(start + 7)
  const rule: Rule = {
    device: null,
    source: null,
    mark: 0,
    mask: 0,
    table: view.getUint8(start + 4),
    priority: 0,
    bySourceOnly: targetLength === 0 && tos === 0 && action === FR_ACT_TO_TBL,
  }
  const attributes = attributesAfter(message, FIB_RULE_HDR_BYTES)
  while (attributes.next()) {
    if (!UNRESTRICTING.has(attributes.type)) rule.bySourceOnly = false
    if (attributes.type === FRA_SRC) rule.source = `${attributes.address()}/${sourceLength}`
    else if (attributes.type === FRA_DST) rule.dst = `${attributes.address()}/${targetLength}`
    else if (attributes.type === FRA_IIFNAME) rule.device = attributes.string()
    else if (attributes.type === FRA_PRIORITY) rule.priority = attributes.u32()
    else if (attributes.type === FRA_FWMARK) rule.mark = attributes.u32()
    else if (attributes.type === FRA_FWMASK) rule.mask = attributes.u32()
    else if (attributes.type === FRA_SPORT_RANGE)
      rule.udpSourcePorts = [attributes.u32() & 0xffff, attributes.u32() >>> 16]
    else if (attributes.type === FRA_DPORT_RANGE)
      rule.udpDestinationPorts = [attributes.u32() & 0xffff, attributes.u32() >>> 16]
    else if (attributes.type === FRA_PROTOCOL && attributes.u8() !== 0) rule.protocol = attributes.u8()
    else if (attributes.type === FRA_SUPPRESS_PREFIXLEN && attributes.u32() !== NO_SUPPRESSION)
      rule.suppressPrefix = attributes.u32()
    else if (attributes.type === FRA_TABLE) rule.table = attributes.u32()
  }
  rule.bySourceOnly &&= rule.source !== null
  return rule
}
