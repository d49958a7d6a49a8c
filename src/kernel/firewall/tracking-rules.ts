/**
 * Decides whether other programs' rules need connection tracking for ovl's VXLAN packets. An untracked packet has no
 * state NEW or ESTABLISHED, and passes no NAT. A rule that is not known to be stateless counts as needing tracking.
 */
import { familyOf, ipBytes } from "../../model/addresses/ip.ts"
import { CHAIN_PREFIX } from "../../model/kernel/firewall.ts"
import {
  FAMILY_BRIDGE,
  FAMILY_INET,
  FAMILY_IPV4,
  FAMILY_IPV6,
  GET_CHAIN,
  GET_RULE,
  type NetfilterSocket,
} from "../../netlink/nfnetlink.ts"
import { COMPARE, type Field, META_KEYS, PAYLOAD_BASES } from "../../netlink/nft-rules.ts"
import { PROTOCOL, uint16 } from "../../packets/fields.ts"
import { ADDRESS_FIELDS, DESTINATION_PORT } from "./matches.ts"
import { CHAIN, EXPRESSION, type Expression, expressionsOf, RULE, targetOf } from "./nft-backend.ts"
import { attributesOf, text, readString } from "../../netlink/nf-attributes.ts"
import { HOOKS } from "../../netlink/nft-changes.ts"

/** The maximum number of rules to read. A larger rule set counts as needing connection tracking. */
const RULES_READ_MAX = 500

/** Expressions of nf_tables, and matches and targets of iptables, that neither read nor need a tracked connection. */
const STATELESS = new Set([
  ...["bitwise", "byteorder", "cmp", "counter", "exthdr", "fib", "immediate", "last", "limit", "log", "lookup"],
  ...["meta", "notrack", "payload", "quota", "range", "reject", "rt"],
  ...["addrtype", "comment", "icmp", "icmp6", "iprange", "length", "mac", "mark", "multiport", "owner", "pkttype"],
  ...["rpfilter", "set", "tcp", "udp", "CHECKSUM", "LOG", "MARK", "NFLOG", "REJECT", "TCPMSS", "TRACE"],
])
const OWN_TABLE = /^ovl($|[-_])/

/** Attributes of a chain's hook and of expressions (include/uapi/linux/netfilter/nf_tables.h). */
const HOOK_NUMBER = 1
const XTABLES_NAME = 1
const LOOKUP_DESTINATION = 3
const META_KEY = 2
const PAYLOAD = { base: 2, offset: 3, length: 4 } as const
const BITWISE = { mask: 4, xor: 5 } as const
const CMP = { operator: 2, data: 3 } as const
const VERDICT_REGISTER = 0
const NOTHING = Buffer.alloc(0)

/** The hooks, metadata and header fields that all packets of one kind have in common. */
interface Packet {
  hooks: readonly number[]
  meta: ReadonlyMap<number, number>
  headers: readonly (readonly [Extract<Field, { base: string }>, Uint8Array])[]
}

/**
 * Returns true if a stateful rule of another program may see ovl's VXLAN packets. `local` is this node's VTEP. Only
 * nf_tables rules are read, which include those of iptables-nft.
 */
export function needsTracking(socket: NetfilterSocket, local: string, port: number): boolean {
  const family = familyOf(local) === 4 ? FAMILY_IPV4 : FAMILY_IPV6
  const packets = packetsOf(local, port)
  return [family, FAMILY_INET, FAMILY_BRIDGE].some((each) => {
    const rules = new RuleReader(socket, each)
    return packets.some((packet) => reachesStatefulRule(rules, packet))
  })
}

/**
 * Describes the packets to check: VXLAN in both directions, and ICMP errors about it, which are RELATED only if the
 * VXLAN is tracked.
 */
function packetsOf(local: string, port: number): Packet[] {
  const family = familyOf(local)
  const packet = (isIncoming: boolean, protocol: number): Packet => ({
    hooks: isIncoming ? [HOOKS.prerouting, HOOKS.input] : [HOOKS.output, HOOKS.postrouting],
    meta: new Map([
      [META_KEYS.nfproto, family === 4 ? FAMILY_IPV4 : FAMILY_IPV6],
      [META_KEYS.l4proto, protocol],
    ]),
    headers: [
      [ADDRESS_FIELDS[isIncoming ? "daddr" : "saddr"][family], ipBytes(local)],
      [{ base: "network", offset: family === 4 ? 9 : 6, bytes: 1 }, Uint8Array.of(protocol)],
      ...(protocol === PROTOCOL.udp ? [[DESTINATION_PORT, Uint8Array.from(uint16(port))] as const] : []),
    ],
  })
  return [
    packet(true, PROTOCOL.udp),
    packet(false, PROTOCOL.udp),
    packet(true, PROTOCOL[family === 4 ? "icmp" : "icmp6"]),
  ]
}

function reachesStatefulRule(rules: RuleReader, packet: Packet): boolean {
  for (const [table, chains] of rules.baseChains(packet.hooks)) {
    // The loop also visits the chains that it adds.
    for (const chain of chains) {
      const found = rules.of(table, chain)
      if (found === null) return true
      for (const rule of found.filter((each) => mayMatch(each, packet))) {
        if (!rule.every(isStateless)) return true
        for (const target of rule.map(targetOf)) if (target && !target.startsWith(CHAIN_PREFIX)) chains.add(target)
      }
    }
  }
  return false
}

function isStateless(expression: Expression): boolean {
  const [name, data] = partsOf(expression)
  // A lookup in a verdict map counts as stateful, because it may lead to any chain.
  if (name === "lookup") return data.get(LOOKUP_DESTINATION)?.readUInt32BE(0) !== VERDICT_REGISTER
  return STATELESS.has(name === "match" || name === "target" ? readString(data.get(XTABLES_NAME)) : name)
}

/**
 * Returns false if the rule cannot match the packet, because it compares a known field with another value. Such a
 * comparison is a load, an optional mask, and a `cmp`.
 */
function mayMatch(rule: readonly Expression[], packet: Packet): boolean {
  let loaded: Uint8Array | null = null
  for (const [name, data] of rule.map(partsOf)) {
    if (name === "cmp" && loaded !== null && fails(data, loaded)) return false
    loaded = name === "bitwise" ? masked(data, loaded) : load(name, data, packet)
  }
  return true
}

function load(name: string, data: Expression, { meta, headers }: Packet): Uint8Array | null {
  const numberAt = (attribute: number) => data.get(attribute)?.readUInt32BE(0) ?? -1
  const known = name === "meta" ? meta.get(numberAt(META_KEY)) : undefined
  if (known !== undefined) return Uint8Array.of(known)
  if (name !== "payload") return null
  for (const [{ base, offset }, value] of headers) {
    const from = numberAt(PAYLOAD.offset) - offset
    const to = from + numberAt(PAYLOAD.length)
    if (PAYLOAD_BASES[base] === numberAt(PAYLOAD.base) && from >= 0 && to <= value.length) return value.slice(from, to)
  }
  return null
}

function masked(data: Expression, value: Uint8Array | null): Uint8Array | null {
  const mask = bytesOf(data.get(BITWISE.mask))
  const xor = bytesOf(data.get(BITWISE.xor))
  return value?.length === mask.length ? value.map((byte, at) => (byte & mask[at]!) ^ xor[at]!) : null
}

function fails(comparison: Expression, loaded: Uint8Array): boolean {
  const operator = comparison.get(CMP.operator)?.readUInt32BE(0)
  const value = bytesOf(comparison.get(CMP.data))
  return value.length === loaded.length && operator === (value.equals(loaded) ? COMPARE.notEqual : COMPARE.equal)
}

function partsOf(expression: Expression): [name: string, data: Expression] {
  return [readString(expression.get(EXPRESSION.name)), attributesOf(expression.get(EXPRESSION.data) ?? NOTHING)]
}

/** Returns the bytes of the nested attribute NFTA_DATA_VALUE. */
function bytesOf(data: Buffer | undefined): Buffer {
  return attributesOf(data ?? NOTHING).get(1) ?? NOTHING
}

/** Reads each chain of other programs in one family at most once. */
class RuleReader {
  private readonly chains: Expression[]
  private readonly rules = new Map<string, Expression[][]>()
  private count = 0

  constructor(
    private readonly socket: NetfilterSocket,
    private readonly family: number,
  ) {
    this.chains = socket.dump(GET_CHAIN, [], family).map(attributesOf)
  }

  /** Returns the names of other programs' base chains at these hooks, by table. */
  baseChains(hooks: readonly number[]): Map<string, Set<string>> {
    const found = new Map<string, Set<string>>()
    for (const chain of this.chains) {
      const table = readString(chain.get(CHAIN.table))
      const hook = attributesOf(chain.get(CHAIN.hook) ?? NOTHING).get(HOOK_NUMBER)
      if (hook && hooks.includes(hook.readUInt32BE(0)) && !OWN_TABLE.test(table))
        found.getOrInsert(table, new Set()).add(readString(chain.get(CHAIN.name)))
    }
    return found
  }

  /** Returns the rules of a chain, or null once more than RULES_READ_MAX rules have been read in total. */
  of(table: string, chain: string): Expression[][] | null {
    const rules = this.rules.getOrInsertComputed(`${table} ${chain}`, () => {
      const listed = this.socket.dump(GET_RULE, [text(RULE.table, table), text(RULE.chain, chain)], this.family)
      this.count += listed.length
      return this.count > RULES_READ_MAX ? [] : listed.map((rule) => expressionsOf(attributesOf(rule)))
    })
    return this.count > RULES_READ_MAX ? null : rules
  }
}
