/**
 * The final log of the cluster from its first entry. It contains every committed entry of any image, and gives the state after
 * any of them.
 */
import { silentLog } from "../../src/base/log.ts"
import type { Entry } from "../../src/raft/types.ts"
import { StateMachine } from "../../src/store/state/state-machine.ts"
import { openLmdbBackend } from "../../src/store/tables/lmdb-backend.ts"
import { decodeCommand } from "../../src/store/state/command-codec.ts"
import { decodeLogRow, decodeNumbers, logKey, NUMBERS_KEY } from "../../src/store/replicated/raft-rows.ts"
import {
  type MemoryTables,
  memoryTables,
  type ReadTables,
  TABLE_NAMES,
  type Tables,
} from "../../src/store/tables/tables.ts"

/** Index that the first write of a cluster leaves: the log starts after it with an empty state. */
const BEGINNING = 1

export class ReferenceLog {
  /** Starts with the entry after `BEGINNING`. */
  readonly #entries: readonly Entry[]
  /** The state after `#applied`; images are checked roughly in order, so that few entries have to be applied to it. */
  #state = memoryTables()
  #applied = BEGINNING

  private constructor(entries: readonly Entry[]) {
    this.#entries = entries
  }

  /** Reads a data directory that no other process has open. Throws if its log was compacted. */
  static async load(dir: string): Promise<ReferenceLog> {
    const backend = openLmdbBackend(dir, silentLog)
    try {
      const { raft, log } = backend.tables
      const { base, lastIndex } = decodeNumbers(raft.get(NUMBERS_KEY)!)
      if (base.index !== BEGINNING) throw new Error(`the log was compacted to ${base.index}: the load is too large`)
      const indexes = Array.from({ length: lastIndex - BEGINNING }, (_, i) => BEGINNING + 1 + i)
      return new ReferenceLog(indexes.map((index) => decodeLogRow(index, log.get(logKey(index)))))
    } finally {
      await backend.close()
    }
  }

  /** Undefined outside of the log. */
  entry(index: number): Entry | undefined {
    return this.#entries[index - BEGINNING - 1]
  }

  /** The state after the entry `index`, which must exist. */
  stateAfter(index: number): MemoryTables {
    if (index < this.#applied) {
      this.#state = memoryTables()
      this.#applied = BEGINNING
    }
    applyEntries(this.#state, this.#entries.slice(this.#applied - BEGINNING, index - BEGINNING))
    this.#applied = index
    return copyOfState(this.#state)
  }
}

export function applyEntries(state: Tables, entries: readonly Entry[]): void {
  const machine = new StateMachine(state)
  for (const { type, data } of entries) if (type === "command" && data.length > 0) machine.apply(decodeCommand(data))
  machine.finish()
}

export function copyOfState(tables: ReadTables): MemoryTables {
  const copy = memoryTables()
  for (const { name, key, value } of rowsOf(tables)) copy[name].put(key, value)
  return copy
}

/** Equal where the states are equal, byte for byte. */
export function digestOfState(tables: ReadTables): string {
  const hash = new Bun.CryptoHasher("sha256")
  for (const { name, key, value } of rowsOf(tables))
    hash.update(JSON.stringify([name, key, value.length])).update(value)
  return hash.digest("hex")
}

function rowsOf(tables: ReadTables) {
  return TABLE_NAMES.flatMap((name) => tables[name].page("", null, 2 ** 30).map((row) => ({ name, ...row })))
}
