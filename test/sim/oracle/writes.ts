/**
 * Checks each disk write right before and after it is applied (invariants I8, I10 and I13 to I16 in
 * docs/development/simulation.md).
 */
import { StateReader } from "../../../src/store/state/state-reader.ts"
import type { WriteBatch } from "../../../src/store/replicated/raft-disk.ts"
import type { ReadTables } from "../../../src/store/tables/tables.ts"
import { SimStage } from "../disk.ts"
import { violated } from "../violation.ts"
import { membersText, sameMembers } from "./configurations.ts"
import type { Oracle } from "./oracle.ts"
import type { ObservedServer } from "./observed-server.ts"

export function checkWrite(oracle: Oracle, server: ObservedServer, batch: WriteBatch): void {
  checkInstall(oracle, server, batch)
  checkEntries(oracle, server, batch)
  checkPersistent(oracle, server, batch)
  checkApplied(oracle, server, batch)
}

/** After a write the tables have the revision of the applied entry. */
export function checkWritten(oracle: Oracle, { id, disk }: ObservedServer): void {
  const revision = revisionOf(disk.tables)
  const expected = oracle.committedLog.revision(disk.applied.index)
  if (revision !== expected) {
    violated("I14", `the disk of ${id} has revision ${revision}, at entry ${disk.applied.index} it is ${expected}`)
  }
}

export function revisionOf(tables: ReadTables): number {
  return new StateReader(tables).header().revision
}

/** I16: an installed snapshot is committed and newer than the state that it replaces. */
function checkInstall(
  { committedLog }: Oracle,
  { id, disk }: ObservedServer,
  { installState, applied }: WriteBatch,
): void {
  if (installState === null) return
  if (!(installState instanceof SimStage) || applied === undefined) violated("I16", `${id} installs no whole snapshot`)
  if (applied.index !== installState.applied.index || applied.term !== installState.applied.term) {
    violated("I16", `${id} installs the state of ${installState.applied.index} as that of ${applied.index}`)
  }
  if (applied.index <= disk.applied.index) {
    violated("I16", `${id} goes from ${disk.applied.index} back to the snapshot at ${applied.index}`)
  }
  if (applied.index > committedLog.index || committedLog.term(applied.index) !== applied.term) {
    violated("I16", `${id} installs the snapshot at ${applied.term}/${applied.index}, which is not committed`)
  }
}

/** I3 for logs on disk; I10, I13: committed entries are never truncated. */
function checkEntries(
  { terms, committedLog, situations }: Oracle,
  { id, disk }: ObservedServer,
  batch: WriteBatch,
): void {
  const { entries, resetLogTo } = batch
  const [first] = entries
  if (first === undefined) return
  const base = resetLogTo ?? disk.base
  const last = resetLogTo?.index ?? disk.lastIndex()
  if (first.index <= base.index || first.index > last + 1) {
    violated("I10", `${id} writes entries from ${first.index} on, its disk has up to ${last}`)
  }
  if (first.index <= last) {
    situations.add("conflicting entries truncated")
    if (first.index <= disk.applied.index) violated("I10", `${id} overwrites ${first.index}, which is applied`)
    for (let at = first.index; at <= Math.min(last, committedLog.index); at++) {
      const term = committedLog.term(at)
      if (disk.term(at) === term && entries[at - first.index]?.term !== term) {
        violated("I13", `${id} truncates ${term}/${at}, which is committed`)
      }
    }
  }
  let previous = first.index - 1 === base.index ? base.term : disk.term(first.index - 1)!
  for (const entry of entries) {
    terms.checkEntry(entry, previous, `the disk of ${id}`)
    previous = entry.term
  }
}

/** I8, I11: term and vote never regress, and the commit index is within the log. */
function checkPersistent({ terms }: Oracle, { id, disk }: ObservedServer, batch: WriteBatch): void {
  const { persistent, entries, resetLogTo } = batch
  if (persistent === undefined) return
  const before = disk.persistent
  if (persistent.term < before.term) {
    violated("I10", `${id} writes term ${persistent.term} over ${before.term}`)
  }
  if (persistent.commitIndex < before.commitIndex) {
    violated("I10", `${id} writes ${persistent.commitIndex} as committed over ${before.commitIndex}`)
  }
  if (persistent.votedFor !== 0) terms.recordVote(id, persistent.term, persistent.votedFor)
  const last = entries.at(-1)?.index ?? resetLogTo?.index ?? disk.lastIndex()
  if (persistent.commitIndex > last)
    violated("I8", `${id} writes ${persistent.commitIndex} as committed, its log ends at ${last}`)
}

/** I14: state, applied index and configuration are written together. */
function checkApplied({ committedLog }: Oracle, { id, disk }: ObservedServer, batch: WriteBatch): void {
  const { flush, largeCommand, applied, members = disk.members, compactTo } = batch
  if (applied === undefined) {
    if (flush !== null || largeCommand !== null) violated("I14", `${id} writes state without an applied index`)
  } else {
    if (applied.index < disk.applied.index) {
      violated("I10", `${id} writes ${applied.index} as applied over ${disk.applied.index}`)
    }
    if (applied.index > committedLog.index)
      violated("I14", `${id} has applied ${applied.index}, which is not committed`)
  }
  const index = applied?.index ?? disk.applied.index
  if (!sameMembers(committedLog.configurations.at(index), members) && index > 0) {
    const actual = JSON.stringify(members)
    violated("I14", `${id} stores ${actual} at ${index}, it is ${membersText(committedLog.configurations.at(index))}`)
  }
  if (compactTo > index) violated("I10", `${id} drops its log up to ${compactTo}, applied is ${index}`)
}
