/**
 * Reads the rows of a disk image without starting the store: Raft numbers, log entries, and the state, which must equal the
 * result of the entries up to the applied one.
 */
import { silentLog } from "../../src/base/log.ts"
import type { Entry } from "../../src/raft/types.ts"
import { openLmdbBackend } from "../../src/store/tables/lmdb-backend.ts"
import {
  decodeLogRow,
  decodeMembers,
  decodeNumbers,
  logKey,
  MEMBERS_KEY,
  type Numbers,
  NUMBERS_KEY,
} from "../../src/store/replicated/raft-rows.ts"
import { WriteAheadLog } from "../../src/store/replicated/write-ahead-log.ts"
import { type DurableTables, type MemoryTables, memoryTables } from "../../src/store/tables/tables.ts"
import { applyEntries, copyOfState, digestOfState, type ReferenceLog } from "./reference-log.ts"

export interface DiskImage {
  problems: string[]
  /** Null for a server that has neither log nor state yet. */
  numbers: Numbers | null
  /** The state with all further entries of the log applied. */
  full: MemoryTables
  /** The server is the only voter and the log has no member change: it commits on its own. */
  alone: boolean
  /** Entries that only the write-ahead file has, and whether it ends with a torn record. */
  writeAhead: { entries: number; isTorn: boolean }
}

/** The final log of the cluster, for comparison. */
export interface Expected {
  reference: ReferenceLog
  /** Last entry to compare: a store that was opened from an image may have committed others after it. */
  last: number
}

/** `dir` is a data directory. Throws what opening it throws, and `data_corrupt` where a row is damaged. */
export async function readImage(dir: string, outcome: Expected): Promise<DiskImage> {
  const backend = openLmdbBackend(dir, silentLog)
  try {
    const writeAhead = new WriteAheadLog(backend.writeAhead)
    const image = readTables(backend.tables, writeAhead, outcome)
    return { ...image, writeAhead: { entries: writeAhead.rows.size, isTorn: writeAhead.hadTornTail } }
  } finally {
    await backend.close()
  }
}

function readTables(
  tables: DurableTables,
  writeAhead: WriteAheadLog,
  outcome: Expected,
): Omit<DiskImage, "writeAhead"> {
  const full = copyOfState(tables)
  const numbersRow = tables.raft.get(NUMBERS_KEY)
  const membersRow = tables.raft.get(MEMBERS_KEY)
  if (numbersRow === undefined || membersRow === undefined) {
    const isEmpty =
      digestOfState(full) === digestOfState(memoryTables()) && tables.log.pageKeys("", null, 1).length === 0
    // A joining server has a term before it gets log, state and members.
    const isWaiting = membersRow === undefined && (!numbersRow || decodeNumbers(numbersRow).lastIndex === 0)
    const problems = isEmpty && isWaiting ? [] : ["some of the Raft rows are missing"]
    return { problems, numbers: null, full, alone: false }
  }
  const numbers = writeAhead.recover(decodeNumbers(numbersRow))
  const { voters, learners } = decodeMembers(membersRow)
  const alone = voters.length === 1 && learners.length === 0
  const problems = numberProblems(numbers)
  const log = problems.length > 0 ? null : readLog(tables, writeAhead, numbers)
  if (log === null) return { problems: [...problems, "the log has missing or additional rows"], numbers, full, alone }
  problems.push(...logProblems(log, numbers), ...departures(log, numbers, outcome))
  if (problems.length > 0) return { problems, numbers, full, alone }
  if (digestOfState(stateByLog(log, numbers, outcome)) !== digestOfState(full))
    problems.push(`the state differs from the log up to ${numbers.applied.index}`)
  const rest = log.filter(({ index }) => index > numbers.applied.index)
  applyEntries(full, rest)
  return { problems, numbers, full, alone: alone && rest.every(({ type }) => type === "command") }
}

/** The commit index on disk may be behind the applied index: it is written with the next batch. */
function numberProblems({ persistent, applied, base, lastIndex }: Numbers): string[] {
  const problems: string[] = []
  if (lastIndex < base.index) problems.push(`the log ends at ${lastIndex}, and begins behind ${base.index}`)
  if (persistent.commitIndex > lastIndex)
    problems.push(`commit ${persistent.commitIndex} is beyond the last entry, ${lastIndex}`)
  if (applied.index > lastIndex) problems.push(`applied ${applied.index} is beyond the last entry, ${lastIndex}`)
  if (applied.index < base.index) problems.push(`entries up to ${base.index} are gone, applied is ${applied.index}`)
  if (persistent.term < base.term) problems.push(`the term is ${persistent.term}, and the log begins with ${base.term}`)
  return problems
}

/** Null if rows are missing or additional. */
function readLog({ log }: DurableTables, { rows }: WriteAheadLog, { base, lastIndex }: Numbers): Entry[] | null {
  const indexes = Array.from({ length: lastIndex - base.index }, (_, i) => base.index + 1 + i)
  const keys = [...log.pageKeys("", null, indexes.length + 1), ...Array.from(rows.keys(), (index) => logKey(index))]
  if (keys.length !== indexes.length || indexes.some((index, i) => logKey(index) !== keys[i])) return null
  return indexes.map((index) => decodeLogRow(index, rows.get(index) ?? log.get(logKey(index))))
}

function logProblems(log: readonly Entry[], { persistent, applied, base, logBytes }: Numbers): string[] {
  const problems: string[] = []
  let before = base.term
  for (const { index, term } of log) {
    if (term < before) problems.push(`entry ${index} is of term ${term}, and the one before of ${before}`)
    if (index === applied.index && term !== applied.term)
      problems.push(`applied is of term ${applied.term}, not ${term}`)
    before = term
  }
  if (before > persistent.term) problems.push(`the last entry is of term ${before}, above ${persistent.term}`)
  const bytes = log.reduce((sum, { data }) => sum + data.length, 0)
  if (bytes !== logBytes) problems.push(`the log has ${bytes} bytes, and says ${logBytes}`)
  return problems
}

function entryOf({ reference, last }: Expected, index: number): Entry | undefined {
  return index <= last ? reference.entry(index) : undefined
}

/** Entries that differ from the final log although they were committed, or have the same term. */
function departures(log: readonly Entry[], { persistent, applied }: Numbers, outcome: Expected): string[] {
  const decided = Math.max(persistent.commitIndex, applied.index)
  return log.flatMap(({ index, term, data }) => {
    const finalEntry = entryOf(outcome, index)
    if (finalEntry?.term !== term)
      return finalEntry && index <= decided ? [`entry ${index} was decided, and is not what came of it`] : []
    return Buffer.compare(finalEntry.data, data) === 0 ? [] : [`entry ${index} of term ${term} has other data`]
  })
}

/** The expected state at the applied entry: from the reference as far as the logs are equal, then from the log itself. */
function stateByLog(log: readonly Entry[], { applied }: Numbers, outcome: Expected): MemoryTables {
  const own = log.filter(({ index, term }) => index <= applied.index && entryOf(outcome, index)?.term !== term)
  const state = outcome.reference.stateAfter((own[0]?.index ?? applied.index + 1) - 1)
  applyEntries(state, own)
  return state
}
