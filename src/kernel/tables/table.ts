/** A table of nf_tables as a value. Its rules are recognised by their comments. */
import {
  DELETE_TABLE,
  FAMILY_ARP,
  FAMILY_BRIDGE,
  FAMILY_INET,
  FAMILY_IPV4,
  FAMILY_IPV6,
  FAMILY_NETDEV,
  GET_CHAIN,
  GET_RULE,
  GET_SET,
  GET_TABLE,
  type NetfilterSocket,
  type NftChange,
  nftType,
} from "../../netlink/nfnetlink.ts"
import { type ExpiringSet, type MapType, type SetKey, newExpiringSet, newMap, newSet } from "../../netlink/nft-sets.ts"
import { type FirewallRule, type TableFamily, toNetlink, toText } from "../firewall/rule.ts"
import { attributeOf, attributesOf, readString, text } from "../../netlink/nf-attributes.ts"
import { type BaseChain, newTable, newChain, newRule, commentText } from "../../netlink/nft-changes.ts"

export const FAMILY_NUMBERS = {
  inet: FAMILY_INET,
  ip: FAMILY_IPV4,
  ip6: FAMILY_IPV6,
  arp: FAMILY_ARP,
  bridge: FAMILY_BRIDGE,
  netdev: FAMILY_NETDEV,
}

const NFT_SET_ANONYMOUS = 1
/** nft(8) refuses a saved rule set in which a comment is longer. */
const COMMENT_MAX_CHARS = 128
const COMMENT_HASH_CHARS = 16

export interface RegularChain {
  name: string
  rules: readonly FirewallRule[]
}

export interface Chain extends BaseChain, RegularChain {}

export interface TableId {
  family: TableFamily
  name: string
}

export interface Table extends TableId {
  chains: readonly Chain[]
  sets?: Readonly<Record<string, SetKey>>
  maps?: Readonly<Record<string, MapType>>
  expiringSets?: Readonly<Record<string, ExpiringSet>>
  /** If set, the elements of the table's sets are not compared. The elements of expiring sets are never compared. */
  ignoresElements?: true
  /**
   * If set, the table belongs to a socket of its `TableContext` and is removed when that socket closes. No other
   * program can change such a table (Linux 5.12).
   */
  endsWithProcess?: true
}

/** A base chain that has the name of its hook. */
export function chainAt(hook: Chain["hook"], priority: number, rules: readonly FirewallRule[]): Chain {
  return { name: hook, hook, priority, rules }
}

/**
 * Returns the changes that create the table. An owned table is removed when the socket that commits them closes (Linux
 * 5.12).
 */
export function creationOf(table: Table, isOwned = table.endsWithProcess ?? false): NftChange[] {
  const { name, chains, sets = {}, maps = {}, expiringSets = {} } = table
  let id = 0
  return [
    newTable(name, isOwned),
    ...Object.entries(sets).map(([set, key]) => newSet(name, set, key, ++id)),
    ...Object.entries(maps).map(([map, type]) => newMap(name, map, type, ++id)),
    ...Object.entries(expiringSets).map(([set, type]) => newExpiringSet(name, set, type, ++id)),
    ...chains.flatMap((chain) => [newChain(name, chain), ...ruleCreations(table, chain)]),
  ]
}

export function ruleCreations({ family, name }: TableId, chain: RegularChain): NftChange[] {
  return chain.rules.map((rule) => newRule(name, chain.name, toNetlink(rule, family), commentOf(rule)))
}

export function deletionOf({ name }: Pick<TableId, "name">): NftChange {
  return { type: DELETE_TABLE, attributes: [text(1, name)] }
}

/** The deletion of the table if it exists, and no change otherwise. */
export function deletionIfExists(socket: NetfilterSocket, table: TableId): NftChange[] {
  return hasTable(socket, table) ? [deletionOf(table)] : []
}

export function hasTable(socket: NetfilterSocket, { family, name }: TableId): boolean {
  return socket.dump(GET_TABLE, [], FAMILY_NUMBERS[family]).some((table) => readString(attributeOf(table, 1)) === name)
}

/** Returns the tables of all families as nft(8) names them, such as `inet ovl`. */
export function tableNames(socket: NetfilterSocket): string[] {
  const families = new Map(Object.entries(FAMILY_NUMBERS).map(([name, number]) => [number, name]))
  const names: string[] = []
  socket.list(nftType(GET_TABLE), 0, [], ({ family, attributes }) =>
    names.push(`${families.get(family) ?? family} ${readString(attributeOf(attributes, 1))}`),
  )
  return names
}

/** Returns true if the chain exists and has at least one rule. */
export function hasChain(socket: NetfilterSocket, { family, name }: TableId, chain: string): boolean {
  return socket.dump(GET_RULE, [text(1, name), text(2, chain)], FAMILY_NUMBERS[family]).length > 0
}

/** Returns `<chain> <comment>` for each rule of the table, or only for the rules of `chain` if it is given. */
export function ruleComments(socket: NetfilterSocket, { family, name }: TableId, chain?: string): string[] {
  const filter = chain === undefined ? [text(1, name)] : [text(1, name), text(2, chain)]
  return socket.dump(GET_RULE, filter, FAMILY_NUMBERS[family]).flatMap((rule) => {
    const itsTable = readString(attributeOf(rule, 1))
    const itsChain = readString(attributeOf(rule, 2))
    // The rules are filtered again, because older kernels list the whole family.
    if (itsTable !== name || itsChain !== (chain ?? itsChain)) return []
    return `${itsChain} ${commentText(attributeOf(rule, 7))}`
  })
}

/** The attributes of a table's rules, or of one chain's. An old kernel ignores the filter of the request. */
export function dumpRules(
  socket: NetfilterSocket,
  family: number,
  table: string,
  chain?: string,
): Map<number, Buffer>[] {
  const filter = chain === undefined ? [text(1, table)] : [text(1, table), text(2, chain)]
  const rules = socket.dump(GET_RULE, filter, family).map(attributesOf)
  return rules.filter(
    (rule) => readString(rule.get(1)) === table && (chain === undefined || readString(rule.get(2)) === chain),
  )
}

/**
 * Returns each chain's NFTA_CHAIN_USE by name: the number of its rules plus the jumps to it. The map is empty if the
 * table is missing.
 */
export function installedChains(socket: NetfilterSocket, { family, name }: TableId): Map<string, number> {
  const all = socket.dump(GET_CHAIN, [], FAMILY_NUMBERS[family])
  const own = all.filter((chain) => readString(attributeOf(chain, 1)) === name)
  return new Map(own.map((chain) => [readString(attributeOf(chain, 3)), attributeOf(chain, 6)?.readUInt32BE(0) ?? 0]))
}

/** Returns the names of the table's sets and maps, except anonymous sets, which belong to a rule. */
export function installedSets(socket: NetfilterSocket, { family, name }: TableId): string[] {
  const isNamed = (set: Buffer) => ((attributeOf(set, 3)?.readUInt32BE(0) ?? 0) & NFT_SET_ANONYMOUS) === 0
  const sets = socket.dump(GET_SET, [text(1, name)], FAMILY_NUMBERS[family])
  return sets.filter(isNamed).map((set) => readString(attributeOf(set, 2)))
}

/** What `ruleComments` returns once the table is installed. */
export function wantedComments({ chains }: { chains: readonly RegularChain[] }): string[] {
  return chains.flatMap((chain) => chain.rules.map((rule) => `${chain.name} ${commentOf(rule)}`))
}

/** Returns the comment that identifies an installed rule. A text that is too long ends in its hash. */
export function commentOf(rule: FirewallRule): string {
  const comment = rule.comment ?? toText(rule)
  if (comment.length <= COMMENT_MAX_CHARS) return comment
  const hash = ` ${Bun.SHA256.hash(comment, "hex").slice(0, COMMENT_HASH_CHARS)}`
  return comment.slice(0, COMMENT_MAX_CHARS - hash.length) + hash
}
