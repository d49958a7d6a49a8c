/**
 * Reads and changes the host's rules in nf_tables over netlink, including the rules of iptables-nft. Unlike
 * iptables-save this works for every table, whatever rules other programs have put into it.
 */
import { OvlError } from "../../base/errors.ts"
import { atOnce } from "../../base/steps.ts"
import { LinuxError, nullOnErrno } from "../../linux/errno.ts"
import type { Family } from "../../model/addresses/ip.ts"
import { DOCKER_USER_CHAIN, CHAIN_PREFIX, TABLES, USER_CHAIN } from "../../model/kernel/firewall.ts"
import {
  DELETE_CHAIN,
  DELETE_RULE,
  DELETE_SET,
  FAMILY_IPV4,
  FAMILY_IPV6,
  GET_CHAIN,
  GET_TABLE,
  NetfilterSocket,
  type NftChange,
} from "../../netlink/nfnetlink.ts"
import { NF_ACCEPT, NF_DROP } from "../../netlink/nft-rules.ts"
import { changeOfChain, changeOfSet } from "../tables/contents.ts"
import { deletionOf, dumpRules } from "../tables/table.ts"
import {
  emptyTable,
  type FamilyChange,
  type InstalledJump,
  type InstalledTable,
  type InstalledTables,
  type RulesPlace,
} from "./installed-rules.ts"
import { BRIDGES_SET } from "./matches.ts"
import { nativeChanges } from "./native-rules.ts"
import { GUARD_CHAIN } from "./rules.ts"
import { attributeList, attributesOf, bytes, text, readString } from "../../netlink/nf-attributes.ts"

/**
 * The attribute numbers of enum nft_table_attributes, nft_chain_attributes and nft_rule_attributes
 * (include/uapi/linux/netfilter/nf_tables.h).
 */
const TABLE = { name: 1, handle: 4 } as const
export const CHAIN = { table: 1, name: 3, hook: 4, policy: 5 } as const
export const RULE = { table: 1, chain: 2, handle: 3, expressions: 4, comment: 7 } as const
export const EXPRESSION = { name: 1, data: 2 } as const
/**
 * The nested attributes of an `immediate` expression: its data, the verdict in the data, and the verdict's code and
 * target chain.
 */
const IMMEDIATE_DATA = 2
const DATA_VERDICT = 2
const VERDICT_CODE = 1
const VERDICT_CHAIN = 2
/** NFTA_TARGET_NAME (include/uapi/linux/netfilter/nf_tables_compat.h). */
const TARGET_NAME = 1

/**
 * Returns access to the tables named `prefix` plus an iptables table name. Tables with a non-empty prefix are ovl's
 * own, and are deleted with their last rule.
 */
export function nftPlace(prefix: string): RulesPlace {
  const read = (family: Family): InstalledTables =>
    withNfTables(family, (socket, nfFamily) => readTables(socket, nfFamily, prefix)) ?? new Map()
  return {
    name: prefix === "" ? "iptables-nft" : `the tables ${prefix}*`,
    read: (family) => atOnce(() => read(family)),
    remove: (family, role, jumps, chains) =>
      atOnce(() => {
        const table = prefix + role
        const own = chains.filter((chain) => chain !== USER_CHAIN)
        commit(family, removals(table, jumps, own))
        if (chains.includes(USER_CHAIN)) deleteUnusedChain(family, table, USER_CHAIN)
        if (chains.includes(GUARD_CHAIN))
          deleteUnused(family, () => changeOfSet(DELETE_SET, { name: table }, BRIDGES_SET))
        const left = prefix === "" ? undefined : read(family).get(role)
        if (left?.chains.size === 0 && !left.hasOthers) commit(family, [deletionOf({ name: table })])
      }),
  }
}

function removals(table: string, jumps: readonly InstalledJump[], chains: readonly string[]): NftChange[] {
  return [
    ...jumps.map(({ chain, id }) => {
      const handle = bytes(RULE.handle, Buffer.from(id, "hex"))
      return { type: DELETE_RULE, attributes: [text(RULE.table, table), text(RULE.chain, chain), handle] }
    }),
    // All chains are emptied before one is deleted, since they refer to each other.
    ...chains.map((chain) => changeOfChain(DELETE_RULE, { name: table }, chain)),
    ...chains.map((chain) => changeOfChain(DELETE_CHAIN, { name: table }, chain)),
  ]
}

function commit(family: Family, changes: readonly NftChange[]): void {
  if (changes.length > 0) NetfilterSocket.use("", (socket) => socket.commit(changes, nfFamilyOf(family)))
}

/** Implements `RulesBackend.write` with one nf_tables transaction. Errors: firewall_refused. */
export function writeNatively(family: Family, prefix: string, { installed, wanted, changes }: FamilyChange): void {
  const transaction = TABLES.flatMap((role) => {
    const write = { wanted: wanted[role], installed: installed.get(role) ?? emptyTable(), change: changes.get(role)! }
    return nativeChanges({ family, role, name: prefix + role }, write)
  })
  try {
    commit(family, transaction)
  } catch (error) {
    if (!(error instanceof LinuxError)) throw error
    const message = `firewall: iptables is missing or unusable, and the kernel refuses native rules: ${error.message}`
    throw new OvlError("firewall_refused", message, { hint: "`ovl doctor` names missing kernel modules", cause: error })
  }
}

/** Deletes a chain if it is empty and has the policy ACCEPT. */
export function deleteUnusedChain(family: Family, table: string, chain: string): void {
  deleteUnused(family, (socket, nfFamily) => {
    const found = socket.dump(GET_CHAIN, [], nfFamily).map(attributesOf)
    const own = found.find(
      (each) => readString(each.get(CHAIN.table)) === table && readString(each.get(CHAIN.name)) === chain,
    )
    // A chain whose policy was changed from ACCEPT counts as in use.
    if (own === undefined || dropsByPolicy(own)) return null
    return changeOfChain(DELETE_CHAIN, { name: table }, chain)
  })
}

/** Deletes a table if it has no chains. */
export function deleteUnusedTable(family: Family, table: string): void {
  deleteUnused(family, () => deletionOf({ name: table }))
}

function deleteUnused(family: Family, deletion: (socket: NetfilterSocket, nfFamily: number) => NftChange | null): void {
  // EBUSY means that the object is still in use.
  nullOnErrno(["EBUSY", "ENOENT", "EINVAL"], () =>
    withNfTables(family, (socket, nfFamily) => {
      const change = deletion(socket, nfFamily)
      if (change !== null) socket.commit([{ ...change, onlyUnused: true }], nfFamily)
    }),
  )
}

/** Calls `run` with a netfilter socket. Returns null on a kernel without nf_tables. */
function withNfTables<T>(family: Family, run: (socket: NetfilterSocket, nfFamily: number) => T): T | null {
  return NetfilterSocket.useIfSupported("", (socket) => run(socket, nfFamilyOf(family)))
}

export function nfFamilyOf(family: Family): number {
  return family === 4 ? FAMILY_IPV4 : FAMILY_IPV6
}

function readTables(socket: NetfilterSocket, nfFamily: number, prefix: string): InstalledTables {
  const tables: InstalledTables = new Map()
  for (const object of socket.dump(GET_CHAIN, [], nfFamily)) {
    const chain = attributesOf(object)
    const role = TABLES.find((each) => prefix + each === readString(chain.get(CHAIN.table)))
    if (role === undefined) continue
    const found = tables.getOrInsertComputed(role, emptyTable)
    const name = readString(chain.get(CHAIN.name))
    if (name.startsWith(CHAIN_PREFIX)) found.chains.set(name, [])
    else found.otherChains.add(name)
    if (!dropsByPolicy(chain)) continue
    found.hasOthers = true
    if (name === "FORWARD") found.dropsForwarded = true
  }
  const filter = tables.get("filter")
  if (filter) filter.handle = handleOfTable(socket, nfFamily, `${prefix}filter`)
  for (const [role, found] of tables) readRules(dumpRules(socket, nfFamily, prefix + role), found)
  return tables
}

function handleOfTable(socket: NetfilterSocket, nfFamily: number, name: string): string | undefined {
  const tables = socket.dump(GET_TABLE, [], nfFamily).map(attributesOf)
  const table = tables.find((each) => readString(each.get(TABLE.name)) === name)
  return table?.get(TABLE.handle)?.toHex()
}

function dropsByPolicy(chain: Map<number, Buffer>): boolean {
  return (chain.get(CHAIN.policy)?.readUInt32BE(0) ?? NF_ACCEPT) !== NF_ACCEPT
}

function readRules(rules: readonly Map<number, Buffer>[], found: InstalledTable): void {
  for (const [chain, members] of Map.groupBy(rules, (rule) => readString(rule.get(RULE.chain)))) {
    const own = found.chains.get(chain)
    for (const [at, rule] of members.entries()) {
      const jumps = own ? [] : jumpOf(rule, { chain, isFirst: at === 0, isLast: at === members.length - 1 })
      own?.push(fingerprint(rule, expressionsOf(rule)))
      found.jumps.push(...jumps)
      if (chain === DOCKER_USER_CHAIN && jumps.length === 0 && expressionsOf(rule).some(mayDrop))
        found.hasDockerFilters = true
      if (own ? chain === USER_CHAIN : jumps.length === 0) found.hasOthers = true
    }
  }
}

/** Whether the expression drops, rejects or jumps. iptables-nft writes REJECT as a `target` with the extension's name. */
function mayDrop(expression: Expression): boolean {
  if (targetOf(expression) !== "") return true
  const name = readString(expression.get(EXPRESSION.name))
  if (name === "target") return readString(attributesOf(expression.get(EXPRESSION.data)!).get(TARGET_NAME)) === "REJECT"
  return name === "reject" || verdictOf(expression).get(VERDICT_CODE)?.readInt32BE(0) === NF_DROP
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
  return readString(verdictOf(expression).get(VERDICT_CHAIN))
}

/** Returns the attributes of an expression's verdict, or an empty map if the expression has no verdict. */
export function verdictOf(expression: Expression): Map<number, Buffer> {
  let value = readString(expression.get(EXPRESSION.name)) === "immediate" ? expression.get(EXPRESSION.data) : undefined
  for (const part of [IMMEDIATE_DATA, DATA_VERDICT]) value = value && attributesOf(value).get(part)
  return attributesOf(value ?? Buffer.alloc(0))
}

/** Hashes all of a rule except its handle and its counters, which change. */
function fingerprint(rule: Map<number, Buffer>, expressions: readonly Expression[]): string {
  const parts = expressions.map((expression) => {
    const name = readString(expression.get(EXPRESSION.name))
    return name === "counter" ? name : `${name} ${expression.get(EXPRESSION.data)?.toString("hex") ?? ""}`
  })
  return Bun.hash([...parts, rule.get(RULE.comment)?.toString("hex") ?? ""].join("\n")).toString(36)
}
