/** A table of nf_tables as a value. It is written whole in one transaction, and compared by its rules' comments. */
import { HOST_NAMESPACE, type NamespacePath } from "../../model/kernel/dataplane.ts"
import {
  attributesOf,
  DELETE_TABLE,
  FAMILY_BRIDGE,
  FAMILY_INET,
  FAMILY_IPV4,
  FAMILY_IPV6,
  GET_CHAIN,
  GET_RULE,
  NetfilterSocket,
  type NftChange,
  text,
  textOf,
} from "../../netlink/nfnetlink.ts"
import * as nft from "../../netlink/nft-rules.ts"
import { type FirewallRule, type TableFamily, toNetlink, toText } from "../firewall/rule.ts"

const FAMILIES = { inet: FAMILY_INET, ip: FAMILY_IPV4, ip6: FAMILY_IPV6, bridge: FAMILY_BRIDGE }

export interface RegularChain {
  name: string
  rules: readonly FirewallRule[]
}

export interface Chain extends nft.BaseChain, RegularChain {}

export interface Table {
  family: TableFamily
  name: string
  chains: readonly Chain[]
  sets?: Readonly<Record<string, nft.SetKey>>
  maps?: Readonly<Record<string, nft.MapType>>
  expiringSets?: Readonly<Record<string, nft.ExpiringSet>>
}

/** The changes that create the table. An owned one ends with the socket that commits them (Linux 5.12). */
export function creationOf(table: Table, isOwned = false): NftChange[] {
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

export function ruleCreations({ family, name }: Pick<Table, "family" | "name">, chain: RegularChain): NftChange[] {
  return chain.rules.map((rule) => nft.newRule(name, chain.name, toNetlink(rule, family), commentOf(rule)))
}

/** A table without chains is removed. `more` are further changes of the same transaction. Throws `LinuxError`. */
export function replaceTable(ns: NamespacePath, table: Table, more: readonly NftChange[] = []): void {
  NetfilterSocket.use(ns, (socket) => replace(socket, table, more))
}

function replace(socket: NetfilterSocket, table: Table, more: readonly NftChange[] = []): void {
  // A deletion waits for the kernel's readers, so it is only sent if the table exists.
  const deletion = hasTable(socket, table) ? [{ type: DELETE_TABLE, attributes: [text(1, table.name)] }] : []
  socket.commit([...deletion, ...(table.chains.length > 0 ? creationOf(table) : []), ...more], FAMILIES[table.family])
}

/** As `replaceTable`, but leaves a table that has these rules, with the elements of its sets. Does not block. */
export function ensureTable(ns: NamespacePath, table: Table): void {
  const socket = NetfilterSocket.open(ns)
  try {
    if (!isTableInstalled(socket, table)) replace(socket, table)
  } finally {
    socket.closeInBackground()
  }
}

/** Throws `LinuxError`. */
export function hasTables(ns: NamespacePath, tables: readonly Table[]): boolean {
  return NetfilterSocket.use(ns, (socket) => tables.every((table) => hasRules(socket, table)))
}

/** As `hasRules`. A table without chains must not exist. */
export function isTableInstalled(socket: NetfilterSocket, table: Table): boolean {
  return hasRules(socket, table) && hasTable(socket, table) === table.chains.length > 0
}

/** Chain and comment of each rule, with a space between them. */
export function ruleComments(socket: NetfilterSocket, { family, name }: Pick<Table, "family" | "name">): string[] {
  return socket.dump(GET_RULE, [text(1, name)], FAMILIES[family]).flatMap((object) => {
    const rule = attributesOf(object)
    // Older kernels list the whole family.
    return textOf(rule.get(1)) === name ? `${textOf(rule.get(2))} ${nft.commentText(rule.get(7))}` : []
  })
}

/** Compares the rules, not the elements of sets. */
export function hasRules(socket: NetfilterSocket, table: Table): boolean {
  return ruleComments(socket, table).join("\n") === wantedComments(table).join("\n")
}

/** What `ruleComments` returns once the table is installed. */
export function wantedComments({ chains }: { chains: readonly RegularChain[] }): string[] {
  return chains.flatMap((chain) => chain.rules.map((rule) => `${chain.name} ${commentOf(rule)}`))
}

/** Replaces a table of the host if it differs. Returns whether it did; null if the kernel lacks the family. */
export function applyHostTable(table: Table): boolean | null {
  return NetfilterSocket.useIfSupported(HOST_NAMESPACE, (socket) => {
    if (isTableInstalled(socket, table)) return false
    replaceTable(HOST_NAMESPACE, table)
    return true
  })
}

function commentOf(rule: FirewallRule): string {
  return rule.comment ?? toText(rule)
}

export function hasTable(socket: NetfilterSocket, { family, name }: Pick<Table, "family" | "name">): boolean {
  return socket.dump(GET_CHAIN, [], FAMILIES[family]).some((chain) => textOf(attributesOf(chain).get(1)) === name)
}
