/** A table of a network's namespace in `network inspect --kernel`, and in the report of a repair. */
import type { KernelRow } from "../../model/kernel/kernel-view.ts"

/** Chains and sets that the report of one repair names. */
const DIFFERENCES_NAMED_MAX = 5

/** `difference`: the parts that differ, or null for a missing table. `contents`: such as `3 rules`. */
export function tableRow(table: string, difference: string[] | null, contents?: string): KernelRow {
  const expected = contents ? `table ${table} with ${contents}` : `table ${table}`
  const row = { object: "nft", device: "lo", endpoint: null, expected } as const
  if (difference === null) return { ...row, state: "missing", found: null }
  if (difference.length === 0) return { ...row, state: "ok", found: expected }
  const named = difference.slice(0, DIFFERENCES_NAMED_MAX).join(", ")
  return { ...row, state: "differs", found: `table ${table} with other contents in ${named}` }
}
