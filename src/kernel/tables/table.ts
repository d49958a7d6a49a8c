/** A table of nf_tables as a value. Its rules are recognised by their comments. */
import {
  attributeOf,
  DELETE_TABLE,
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
  text,
  textOf,
} from "../../netlink/nfnetlink.ts"
import * as nft from "../../netlink/nft-rules.ts"
import { type FirewallRule, type TableFamily, toNetlink, toText } from "../firewall/rule.ts"

export const FAMILY_NUMBERS = {
  inet: FAMILY_INET,
  ip: FAMILY_IPV4,
  ip6: FAMILY_IPV6,
  bridge: FAMILY_BRIDGE,
  netdev: FAMILY_NETDEV,
}

const NFT_SET_ANONYMOUS = 1

export interface RegularChain {
  name: string
  rules: readonly FirewallRule[]
}

export interface Chain extends nft.BaseChain, RegularChain {}

export interface TableId {
  family: TableFamily
  name: string
}

export interface Table extends TableId {
  chains: readonly Chain[]
  sets?: Readonly<Record<string, nft.SetKey>>
  maps?: Readonly<Record<string, nft.MapType>>
  expiringSets?: Readonly<Record<string, nft.ExpiringSet>>
  /** The elements of its sets are no part of a comparison. Those of expiring sets never are. */
  ignoresElements?: true
  /** It belongs to a socket of its `TableContext`, and ends with it. No other program can change it (Linux 5.12). */
  endsWithProcess?: true
}

/** The changes that create the table. An owned one ends with the socket that commits them (Linux 5.12). */
export function creationOf(table: Table, isOwned = table.endsWithProcess ?? false): NftChange[] {
  const { name, chains, sets = {}, maps = {}, expiringSets = {} } = table
  let id = 0
  return [
    nft.newTable(name, isOwned),
    ...Object.entries(sets).map(([set, key]) => nft.newSet(name, set, key, ++id)),
    ...Object.entries(maps).map(([map, type]) => nft.newMap(name, map, type, ++id)),
    ...Object.entries(expiringSets).map(([set, type]) => nft.newExpiringSet(name, set, type, ++id)),
    ...chains.flatMap((chain) => [nft.newChain(name, chain), ...ruleCreations(table, chain)]),
  ]
}

export function ruleCreations({ family, name }: TableId, chain: RegularChain): NftChange[] {
  return chain.rules.map((rule) => nft.newRule(name, chain.name, toNetlink(rule, family), commentOf(rule)))
}

export function deletionOf({ name }: TableId): NftChange {
  return { type: DELETE_TABLE, attributes: [text(1, name)] }
}

export function hasTable(socket: NetfilterSocket, { family, name }: TableId): boolean {
  return socket.dump(GET_TABLE, [], FAMILY_NUMBERS[family]).some((table) => textOf(attributeOf(table, 1)) === name)
}

/** Those of all families, as nft(8) names them. */
export function tableNames(socket: NetfilterSocket): string[] {
  const families = new Map(Object.entries(FAMILY_NUMBERS).map(([name, number]) => [number, name]))
  const names: string[] = []
  socket.list(nftType(GET_TABLE), 0, [], ({ family, attributes }) =>
    names.push(`${families.get(family) ?? "arp"} ${textOf(attributeOf(attributes, 1))}`),
  )
  return names
}

/** False also for a chain without rules. */
export function hasChain(socket: NetfilterSocket, { family, name }: TableId, chain: string): boolean {
  return socket.dump(GET_RULE, [text(1, name), text(2, chain)], FAMILY_NUMBERS[family]).length > 0
}

/** Chain and comment of each rule, with a space between them. With `chain`, only of its rules. */
export function ruleComments(socket: NetfilterSocket, { family, name }: TableId, chain?: string): string[] {
  const filter = chain === undefined ? [text(1, name)] : [text(1, name), text(2, chain)]
  return socket.dump(GET_RULE, filter, FAMILY_NUMBERS[family]).flatMap((rule) => {
    const [itsTable, itsChain] = [textOf(attributeOf(rule, 1)), textOf(attributeOf(rule, 2))]
    // Older kernels list the whole family.
    if (itsTable !== name || itsChain !== (chain ?? itsChain)) return []
    return `${itsChain} ${nft.commentText(attributeOf(rule, 7))}`
  })
}

/** By name: NFTA_CHAIN_USE, the number of the chain's rules and of the jumps to it. Empty if the table is missing. */
export function installedChains(socket: NetfilterSocket, { family, name }: TableId): Map<string, number> {
  const all = socket.dump(GET_CHAIN, [], FAMILY_NUMBERS[family])
  const own = all.filter((chain) => textOf(attributeOf(chain, 1)) === name)
  return new Map(own.map((chain) => [textOf(attributeOf(chain, 3)), attributeOf(chain, 6)?.readUInt32BE(0) ?? 0]))
}

/** The names of the sets and maps, without those that belong to a rule and go with it. */
export function installedSets(socket: NetfilterSocket, { family, name }: TableId): string[] {
  const isNamed = (set: Buffer) => ((attributeOf(set, 3)?.readUInt32BE(0) ?? 0) & NFT_SET_ANONYMOUS) === 0
  const sets = socket.dump(GET_SET, [text(1, name)], FAMILY_NUMBERS[family])
  return sets.filter(isNamed).map((set) => textOf(attributeOf(set, 2)))
}

/** What `ruleComments` returns once the table is installed. */
export function wantedComments({ chains }: { chains: readonly RegularChain[] }): string[] {
  return chains.flatMap((chain) => chain.rules.map((rule) => `${chain.name} ${commentOf(rule)}`))
}

function commentOf(rule: FirewallRule): string {
  return rule.comment ?? toText(rule)
}
