/**
 * Checks one disk image as the next start of a server would find it: the rows as written, the opened store, and the rows after
 * that. It returns what each client would find; `guarantees.ts` compares that with what was acknowledged.
 */
import { silentLog } from "../../src/base/log.ts"
import type { Random } from "../../src/base/random.ts"
import { systemClock } from "../../src/linux/runtime/system-clock.ts"
import { openEmbeddedStore } from "../../src/store/open.ts"
import type { Store } from "../../src/store/store.ts"
import { StateReader } from "../../src/store/state/state-reader.ts"
import { NO_CYCLE, type Numbers } from "../../src/store/replicated/raft-rows.ts"
import { type DiskImage, readImage } from "./read-image.ts"
import type { ReferenceLog } from "./reference-log.ts"
import { clientTexts } from "./client-state.ts"

/** The server that the disk belongs to. */
export interface ImageOwner {
  /** Its node id. */
  self: string
  /** It had joined a cluster. */
  joined: boolean
}

export interface ImageReport {
  problems: string[]
  /** Content per client: the state with all entries of the log applied. */
  clients: Record<number, string>
  /** The last applied entry, and the last one in the log. */
  applied: number
  last: number
  writeAhead: DiskImage["writeAhead"]
}

const noRandom: Random = { bytes: (length) => new Uint8Array(length) }

/** `dir` is a data directory. Throws what opening the store throws. */
export async function checkImage(dir: string, owner: ImageOwner, reference: ReferenceLog): Promise<ImageReport> {
  const found = await readImage(dir, { reference, last: Number.POSITIVE_INFINITY })
  const opened = await open(dir, owner, found)
  const after = await readImage(dir, { reference, last: found.numbers?.lastIndex ?? 0 })
  const { numbers } = found
  const late = [...after.problems, ...regressions(numbers, after.numbers)]
  return {
    problems: [...found.problems, ...opened, ...late.map((problem) => `after it was opened: ${problem}`)],
    clients: clientTexts(new StateReader(found.full)),
    applied: numbers?.applied.index ?? 0,
    last: numbers?.lastIndex ?? 0,
    writeAhead: found.writeAhead,
  }
}

/** Opens the store as the daemon does. A single server must then show every entry of its log. */
async function open(dir: string, owner: ImageOwner, found: DiskImage): Promise<string[]> {
  const options = { dir, ...owner, clock: systemClock, random: noRandom, log: silentLog }
  const { store, replication } = await openEmbeddedStore(options)
  try {
    const { failure, applied, commit, lastIndex } = replication.status()
    if (failure) return [`the store failed after opening: ${failure.message}`]
    const problems: string[] = []
    if (applied > commit || commit > lastIndex) problems.push(`applied ${applied}, commit ${commit}, last ${lastIndex}`)
    if (found.alone && contentText(store) !== contentText(new StateReader(found.full)))
      problems.push("the opened store differs from its log")
    return problems
  } finally {
    await store.close()
  }
}

/** Every key and every session. */
function contentText(store: Store | StateReader): string {
  const entries = "range" in store ? store.range("", { limit: Number.MAX_SAFE_INTEGER }).entries : store.entries("")
  const parts: string[] = []
  for (const { key, value, modRevision, lease } of entries)
    parts.push(`${key} ${modRevision} ${lease} ${Bun.hash(value)}`)
  for (const { id, modRevision } of store.sessions()) parts.push(`${id} ${modRevision}`)
  return parts.join("\n")
}

function regressions(before: Numbers | null, after: Numbers | null): string[] {
  if (before === null) return []
  if (after === null) return ["the Raft rows are missing"]
  const problems: string[] = []
  if (after.cycle !== NO_CYCLE) problems.push("the data format is still 2")
  if (after.persistent.term < before.persistent.term) problems.push("the term went back")
  if (after.applied.index < before.applied.index) problems.push("the applied entry went back")
  if (after.lastIndex < before.lastIndex) problems.push("the log was truncated")
  const voted = before.persistent.votedFor !== 0 && before.persistent.term === after.persistent.term
  if (voted && after.persistent.votedFor !== before.persistent.votedFor) problems.push("the vote was changed")
  return problems
}
