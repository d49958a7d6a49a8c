/** The marks of connections that came in by an uplink with a routing table of its own. Pure. */
import type { ReplyTable } from "../../model/dataplane.ts"

/** Bits that no common program uses: kube-proxy has 14 and 15, Tailscale 16 to 23. */
export const REPLY_MARK_MASK = 0xf0000000
const REPLY_MARK_UNIT = 0x10000000
/** Limited by the number of available marks. */
const REPLY_TABLES_MAX = 15

/** The mark of each address. Addresses with the same table have the same. */
export function replyMarks(replies: readonly ReplyTable[]): { address: string; table: number; mark: number }[] {
  const tables = [...new Set(replies.map(({ table }) => table))].sort((a, b) => a - b).slice(0, REPLY_TABLES_MAX)
  return replies.flatMap(({ address, table }) => {
    const index = tables.indexOf(table)
    return index < 0 ? [] : [{ address, table, mark: (index + 1) * REPLY_MARK_UNIT }]
  })
}
