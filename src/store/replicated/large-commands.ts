/**
 * Distinguishes commands that change few rows, which are applied at once in memory, from those that may change very
 * many, which the disk applies in slices. Servers may decide differently: the result is the same.
 */
import { DELETE_SLICE_KEYS } from "../limits.ts"
import type { Command } from "../state/commands.ts"
import type { StateReader } from "../state/state-reader.ts"

export function fitsInMemory(command: Command, reader: StateReader): boolean {
  switch (command.type) {
    case "transaction":
      for (const operation of command.operations)
        if (operation.op === "deletePrefix" && !isFew(reader.entries(operation.prefix))) return false
      return true
    case "kv":
      for (const verb of command.verbs)
        if (verb.verb === "delete-tree" && !isFew(reader.entries(verb.key))) return false
      return true
    case "grant":
    case "open":
    case "piece":
    case "discard":
      return true
    case "revoke":
      return holdFewKeys(reader, [command.lease])
    case "end":
      return holdFewKeys(reader, [command.session])
    case "expire":
      return holdFewKeys(
        reader,
        command.leases.map(({ id }) => id),
      )
    case "invalidate":
      return holdFewKeys(
        reader,
        Array.from(reader.sessions()).flatMap(({ id, node }) => (node === command.node ? [id] : [])),
      )
    case "restore":
      return false
  }
}

/** Whether these leases and sessions hold few keys together. */
function holdFewKeys(reader: StateReader, leases: string[]): boolean {
  return isFew(
    (function* () {
      for (const lease of leases) yield* reader.heldBy(lease)
    })(),
  )
}

function isFew(rows: Iterable<unknown>): boolean {
  let count = 0
  for (const _ of rows) if (++count >= DELETE_SLICE_KEYS) return false
  return true
}
