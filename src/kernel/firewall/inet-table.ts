/** An nf_tables table of the family `inet` in the host's namespace, compared by its rules and replaced whole. */
import {
  attributesOf,
  DELETE_TABLE,
  FAMILY_INET,
  GET_CHAIN,
  GET_RULE,
  isUnsupported,
  NetfilterSocket,
  type NftChange,
  text,
  textOf,
} from "../../netlink/nfnetlink.ts"
import { commentText, newChain, newTable, type NftChain } from "../../netlink/nft-rules.ts"

/**
 * Replaces the table in one transaction, or removes it if `chains` is empty. Returns false if it already matched, null
 * if the kernel lacks the family.
 */
export function applyInetTable(table: string, chains: readonly NftChain[]): boolean | null {
  return withTables((socket) => {
    const exists = socket.dump(GET_CHAIN, [], FAMILY_INET).some((chain) => textOf(attributesOf(chain).get(1)) === table)
    if (matches(socket, table, chains) && exists === chains.length > 0) return false
    const changes: NftChange[] = exists ? [{ type: DELETE_TABLE, attributes: [text(1, table)] }] : []
    if (chains.length > 0) changes.push(newTable(table), ...chains.flatMap((chain) => newChain(table, chain)))
    socket.commit(changes, FAMILY_INET)
    return true
  })
}

/** Null on a kernel without the family. */
export function inetTableMatches(table: string, chains: readonly NftChain[]): boolean | null {
  return withTables((socket) => matches(socket, table, chains))
}

function matches(socket: NetfilterSocket, table: string, chains: readonly NftChain[]): boolean {
  const found = socket.dump(GET_RULE, [text(1, table)], FAMILY_INET).flatMap((object) => {
    const rule = attributesOf(object)
    return textOf(rule.get(1)) === table ? [commentText(rule.get(7))] : []
  })
  return found.join("\n") === chains.flatMap(({ rules }) => rules.map(({ line }) => line)).join("\n")
}

function withTables(run: (socket: NetfilterSocket) => boolean): boolean | null {
  try {
    return NetfilterSocket.use("", run)
  } catch (error) {
    if (isUnsupported(error)) return null
    throw error
  }
}
