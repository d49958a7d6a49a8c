/**
 * Policy routing rules, like `ip rule`: they select the routing table for a packet (include/uapi/linux/fib_rules.h).
 */
import { type Family, familyNumber } from "./addr.ts"
import { NLM_F_CREATE, NLM_F_EXCL } from "./constants.ts"
import { attributesAfter, type MessageWriter, type ReceivedMessage } from "./message.ts"
import type { QuerySocket, RequestTarget } from "./request.ts"
import { splitPrefix } from "./address-bytes.ts"
import { nullOnErrno } from "../linux/errno.ts"
import { putFamilyFilter } from "./route.ts"

const RTM_NEWRULE = 32
const RTM_DELRULE = 33
const RTM_GETRULE = 34
/** `struct fib_rule_hdr`. */
const FIB_RULE_HDR_BYTES = 12
const FR_ACT_TO_TBL = 1
const FR_ACT_UNREACHABLE = 7
/** As `table`: the packets are refused. */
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
const NO_SUPPRESSION = 0xffff_ffff
const IPPROTO_UDP = 17
/** Attributes that every rule has, or that do not restrict it: padding, suppression of results, the protocol. */
const UNRESTRICTING: ReadonlySet<number> = new Set([
  FRA_SRC,
  FRA_PRIORITY,
  FRA_TABLE,
  13,
  FRA_SUPPRESS_PREFIXLEN,
  18,
  FRA_PROTOCOL,
])

/** Packets with `mark` in the bits of `mask` use `table`; with `device`, only those that come in by it. */
export interface MarkRule {
  device?: string
  mark: number
  mask: number
  table: number
  priority: number
}

/** Packets to the prefix `dst` use `table`. */
export interface DestinationRule {
  dst: string
  table: number
  priority: number
}

/** All packets of a family, or those that come in by `device`, use `table`. */
export interface FamilyRule {
  family: Family
  device?: string
  table: number
  priority: number
}

/** UDP packets from these ports, both included, use `table`. */
export interface PortRule {
  udpSourcePorts: readonly [first: number, last: number]
  table: number
  priority: number
}

/** Packets from the prefix `source` use `table`; with `device`, only those that come in by it, or with `lo` from this host. */
export interface SourceRule {
  source: string
  device?: string
  table: number
  priority: number
}

interface RuleOptions {
  /** Results with a prefix of at most this length are ignored. */
  suppressPrefix?: number
  /** Who has added it. Left out: 0, as with `ip`. */
  protocol?: number
}

/** The default family is IPv4. */
export type RuleSpec = (MarkRule | DestinationRule | SourceRule | PortRule | FamilyRule) &
  RuleOptions & { family?: Family }

export interface Rule extends Omit<MarkRule, "device">, RuleOptions {
  /** The incoming interface; null: any. */
  device: string | null
  /** Source prefix; null: any. */
  source: string | null
  /** Destination prefix; left out: any. */
  dst?: string
  /** Its protocol is not read. */
  udpSourcePorts?: PortRule["udpSourcePorts"]
  /** The source is its only condition. */
  bySourceOnly: boolean
}

function put(target: RequestTarget, type: number, flags: number, spec: RuleSpec) {
  const { table, priority } = spec
  const dst = "dst" in spec ? splitPrefix(spec.dst) : null
  const source = "source" in spec ? splitPrefix(spec.source) : null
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
  if ("device" in spec && spec.device !== undefined) writer.attributeString(FRA_IIFNAME, spec.device)
  if ("mark" in spec) {
    writer.attributeU32(FRA_FWMARK, spec.mark)
    writer.attributeU32(FRA_FWMASK, spec.mask)
  }
  if ("udpSourcePorts" in spec) {
    const [first, last] = spec.udpSourcePorts
    writer.attributeU8(FRA_IP_PROTO, IPPROTO_UDP)
    // `struct fib_rule_port_range`, in little-endian.
    writer.attributeU32(FRA_SPORT_RANGE, last * 0x1_0000 + first)
  }
  if (spec.suppressPrefix !== undefined) writer.attributeU32(FRA_SUPPRESS_PREFIXLEN, spec.suppressPrefix)
  if (spec.protocol !== undefined) writer.attributeU8(FRA_PROTOCOL, spec.protocol)
  writer.attributeU32(FRA_TABLE, table)
  target.end()
}

/** EEXIST if there is an equal one. */
export function add(target: RequestTarget, spec: RuleSpec): void {
  put(target, RTM_NEWRULE, NLM_F_CREATE | NLM_F_EXCL, spec)
}

/** ENOENT if there is none. */
export function del(target: RequestTarget, spec: RuleSpec): void {
  put(target, RTM_DELRULE, 0, spec)
}

/** The rules that lead to a table or to `UNREACHABLE`, by priority. Empty on a kernel without CONFIG_IP_MULTIPLE_TABLES. */
export function list(socket: QuerySocket, family: Family): Rule[] {
  const build = (writer: MessageWriter) => putFamilyFilter(writer, family)
  return nullOnErrno(["EOPNOTSUPP", "EAFNOSUPPORT"], () => socket.dump(RTM_GETRULE, RTM_NEWRULE, build, decode)) ?? []
}

function decode(message: ReceivedMessage): Rule | null {
  const { view, start } = message
  const [targetLength, sourceLength, tos] = [1, 2, 3].map((at) => view.getUint8(start + at))
  const action = view.getUint8(start + 7)
  if (action !== FR_ACT_TO_TBL && action !== FR_ACT_UNREACHABLE) return null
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
    else if (attributes.type === FRA_PROTOCOL && attributes.u8() !== 0) rule.protocol = attributes.u8()
    else if (attributes.type === FRA_SUPPRESS_PREFIXLEN && attributes.u32() !== NO_SUPPRESSION)
      rule.suppressPrefix = attributes.u32()
    else if (attributes.type === FRA_TABLE) rule.table = attributes.u32()
  }
  rule.bySourceOnly &&= rule.source !== null
  return rule
}
