/**
 * Rules of iptables-nft, read and deleted over netlink. Unlike iptables-save this works for every table, whatever rules
 * other programs have put into it.
 */
import { atOnce } from "../../base/steps.ts"
import { nullOnErrno } from "../../linux/errno.ts"
import type { Family } from "../../model/addresses/ip.ts"
import { CHAIN_PREFIX, TABLES, type TableName } from "../../model/kernel/firewall.ts"
import {
  attributeList,
  attributesOf,
  bytes,
  DELETE_CHAIN,
  DELETE_RULE,
  DELETE_TABLE,
  FAMILY_IPV4,
  FAMILY_IPV6,
  GET_CHAIN,
  GET_RULE,
  NetfilterSocket,
  type NftChange,
  text,
  textOf,
} from "../../netlink/nfnetlink.ts"
import { NF_ACCEPT } from "../../netlink/nft-rules.ts"
import {
  emptyTable,
  type InstalledJump,
  type InstalledTable,
  type InstalledTables,
  type RulesBackend,
} from "./installed-rules.ts"

/** enum nft_chain_attributes and nft_rule_attributes (include/uapi/linux/netfilter/nf_tables.h). */
export const CHAIN = { table: 1, name: 3, hook: 4, policy: 5 } as const
export const RULE = { table: 1, chain: 2, handle: 3, expressions: 4, comment: 7 } as const
export const EXPRESSION = { name: 1, data: 2 } as const
/** Of an `immediate` expression: its value, of which the verdict has the chain that the rule jumps to. */
const IMMEDIATE_DATA = 2
const DATA_VERDICT = 2
const VERDICT_CHAIN = 2

export const nftBackend: RulesBackend = {
  read: (family) => atOnce(() => withNfTables(family, readTables) ?? new Map()),

  remove(family, table, jumps, chains) {
    const changes: NftChange[] = jumps.map(({ chain, id }) => {
      const handle = bytes(RULE.handle, Buffer.from(id, "hex"))
      return { type: DELETE_RULE, attributes: [text(RULE.table, table), text(RULE.chain, chain), handle] }
    })
    // All chains are emptied before one is deleted, since they refer to each other.
    for (const chain of chains)
      changes.push({ type: DELETE_RULE, attributes: [text(RULE.table, table), text(RULE.chain, chain)] })
    for (const chain of chains)
      changes.push({ type: DELETE_CHAIN, attributes: [text(CHAIN.table, table), text(CHAIN.name, chain)] })
    return atOnce(() => {
      if (changes.length > 0) withNfTables(family, (socket, nfFamily) => socket.commit(changes, nfFamily))
    })
  },
}

/** Deletes an empty chain with the policy ACCEPT. */
export function deleteUnusedChain(family: Family, table: string, chain: string): void {
  deleteUnused(family, (socket, nfFamily) => {
    const found = socket.dump(GET_CHAIN, [], nfFamily).map(attributesOf)
    const own = found.find((each) => textOf(each.get(CHAIN.table)) === table && textOf(each.get(CHAIN.name)) === chain)
    // Another policy was set, which counts as a rule.
    if (own === undefined || (own.get(CHAIN.policy)?.readUInt32BE(0) ?? NF_ACCEPT) !== NF_ACCEPT) return null
    return { type: DELETE_CHAIN, attributes: [text(CHAIN.table, table), text(CHAIN.name, chain)] }
  })
}

/** Deletes a table without chains. */
export function deleteUnusedTable(family: Family, table: string): void {
  deleteUnused(family, () => ({ type: DELETE_TABLE, attributes: [text(1, table)] }))
}

function deleteUnused(family: Family, deletion: (socket: NetfilterSocket, nfFamily: number) => NftChange | null): void {
  // EBUSY: it is in use.
  nullOnErrno(["EBUSY", "ENOENT", "EINVAL"], () =>
    withNfTables(family, (socket, nfFamily) => {
      const change = deletion(socket, nfFamily)
      if (change !== null) socket.commit([{ ...change, onlyUnused: true }], nfFamily)
    }),
  )
}

/** Null on a kernel without nf_tables. */
function withNfTables<T>(family: Family, run: (socket: NetfilterSocket, nfFamily: number) => T): T | null {
  return NetfilterSocket.useIfSupported("", (socket) => run(socket, family === 4 ? FAMILY_IPV4 : FAMILY_IPV6))
}

function readTables(socket: NetfilterSocket, nfFamily: number): InstalledTables {
  const tables: InstalledTables = new Map()
  for (const object of socket.dump(GET_CHAIN, [], nfFamily)) {
    const chain = attributesOf(object)
    const table = textOf(chain.get(CHAIN.table)) as TableName
    if (!TABLES.includes(table)) continue
    const found = tables.get(table) ?? emptyTable()
    tables.set(table, found)
    const name = textOf(chain.get(CHAIN.name))
    if (name.startsWith(CHAIN_PREFIX)) found.chains.set(name, [])
    else found.otherChains.add(name)
  }
  for (const [table, found] of tables) {
    const rules = socket.dump(GET_RULE, [text(RULE.table, table)], nfFamily).map(attributesOf)
    // Older kernels ignore the table in the request.
    readRules(
      rules.filter((rule) => textOf(rule.get(RULE.table)) === table),
      found,
    )
  }
  return tables
}

function readRules(rules: readonly Map<number, Buffer>[], found: InstalledTable): void {
  for (const [chain, members] of Map.groupBy(rules, (rule) => textOf(rule.get(RULE.chain)))) {
    const own = found.chains.get(chain)
    for (const [at, rule] of members.entries()) {
      if (own !== undefined) own.push(fingerprint(rule, expressionsOf(rule)))
      else found.jumps.push(...jumpOf(rule, { chain, isFirst: at === 0, isLast: at === members.length - 1 }))
    }
  }
}

export type Expression = Map<number, Buffer>

export function expressionsOf(rule: Map<number, Buffer>): Expression[] {
  return attributeList(rule.get(RULE.expressions) ?? Buffer.alloc(0)).map(([, each]) => attributesOf(each))
}

function jumpOf(
  rule: Map<number, Buffer>,
  place: Pick<InstalledJump, "chain" | "isFirst" | "isLast">,
): InstalledJump[] {
  const expressions = expressionsOf(rule)
  const target = expressions.map(targetOf).find((each) => each.startsWith(CHAIN_PREFIX))
  if (target === undefined) return []
  const id = rule.get(RULE.handle)?.toString("hex") ?? ""
  return [{ ...place, target, fingerprint: fingerprint(rule, expressions), id }]
}

/** The chain that an expression jumps to; empty if it does not. */
export function targetOf(expression: Expression): string {
  return textOf(verdictOf(expression).get(VERDICT_CHAIN))
}

/** The attributes of the verdict that an expression gives; none if it gives none. */
export function verdictOf(expression: Expression): Map<number, Buffer> {
  let value = textOf(expression.get(EXPRESSION.name)) === "immediate" ? expression.get(EXPRESSION.data) : undefined
  for (const part of [IMMEDIATE_DATA, DATA_VERDICT]) value = value && attributesOf(value).get(part)
  return attributesOf(value ?? Buffer.alloc(0))
}

/** All of a rule except its handle and its counters, which change. */
function fingerprint(rule: Map<number, Buffer>, expressions: readonly Expression[]): string {
  const parts = expressions.map((expression) => {
    const name = textOf(expression.get(EXPRESSION.name))
    return name === "counter" ? name : `${name} ${expression.get(EXPRESSION.data)?.toString("hex") ?? ""}`
  })
  return Bun.hash([...parts, rule.get(RULE.comment)?.toString("hex") ?? ""].join("\n")).toString(36)
}
