/**
 * The applied state of one server: the tables on disk, and in memtables over them the changes since the last flush.
 * Committed entries are applied in log order, each once.
 */
import { assert } from "../../base/assert.ts"
import type { Entry, EntryId } from "../../raft/types.ts"
import { APPLY_MAX_BYTES, DELETE_SLICE_KEYS, MEMTABLE_MAX_ROWS } from "../limits.ts"
import type { AppliedCommand } from "../state/applied-command.ts"
import type { Command } from "../state/commands.ts"
import { StateMachine, type StateMachineOptions } from "../state/state-machine.ts"
import { Memtables } from "../tables/memtables.ts"
import type { Tables } from "../tables/tables.ts"
import { decodeCommand } from "../state/command-codec.ts"
import type { DurableRaft, WriteBatch, Members, RaftDisk } from "./raft-disk.ts"
import { decodeMemberChange, membersAfter } from "./member-changes.ts"
import { sliceCounter } from "../state/slices.ts"
import type { StateReader } from "../state/state-reader.ts"
import type { Entry as StoreEntry } from "../store.ts"

export interface AppliedEntry {
  entry: EntryId
  /** The result of the entry's command; null for an entry that holds no command. */
  result: AppliedCommand | null
}

type StateFlush = Pick<WriteBatch, "flush" | "applied" | "members">
type AppliedDisk = Pick<RaftDisk, "tables" | "pin" | "entry"> & { load(): Pick<DurableRaft, "applied" | "members"> }

/** A flush is due at this number of unflushed log entries, or at this size of unflushed rows. */
const MEMTABLE_MAX_ENTRIES = 4_096
const MEMTABLE_MAX_BYTES = 1_048_576

export class AppliedState {
  readonly memtables: Memtables
  /** The cached state machine that applies commands. It is reused as long as nothing else writes to the tables. */
  #machine: StateMachine | null = null
  applied: EntryId
  members: Members
  /**
   * The next entry to apply, if it is committed and its command is too large to apply in memory. A write batch applies
   * such an entry on disk.
   */
  largeEntry: Entry | null = null
  /** The last entry whose effects are on disk. */
  #flushedEntry: EntryId
  #membersChanged = false
  /** The flush that is being written. */
  #flush: StateFlush | null = null

  constructor(
    private readonly disk: AppliedDisk,
    private readonly options: StateMachineOptions,
  ) {
    const { applied, members } = disk.load()
    this.memtables = new Memtables(disk)
    this.applied = applied
    this.#flushedEntry = applied
    this.members = members
  }

  get flushedEntry(): EntryId {
    return this.#flushedEntry
  }

  /** Whether applied changes are not on disk yet. */
  get hasUnflushed(): boolean {
    return this.applied.index > this.#flushedEntry.index || this.#flush !== null
  }

  /** Whether the changes that are only in memory have reached a limit, so that a flush should not wait. */
  get hasMuchUnflushed(): boolean {
    const { rows, bytes } = this.memtables
    const entries = this.applied.index - this.#flushedEntry.index
    return rows >= MEMTABLE_MAX_ROWS || bytes >= MEMTABLE_MAX_BYTES || entries >= MEMTABLE_MAX_ENTRIES
  }

  /** Whether a flush is being written. */
  get isFlushing(): boolean {
    return this.#flush !== null
  }

  /**
   * Applies the next entries of the log on disk, at most up to `last`; some may be left for a further call. Stops at a
   * `largeEntry`. Throws if an entry cannot be read.
   */
  apply(last: number, memberChanges: "apply" | "skip"): AppliedEntry[] {
    const done: AppliedEntry[] = []
    if (this.largeEntry || this.applied.index >= last) return done
    this.#machine ??= new StateMachine(this.memtables.tables, this.options)
    const machine = this.#machine
    for (let bytes = 0; this.applied.index < last && bytes < APPLY_MAX_BYTES;) {
      const entry = this.disk.entry(this.applied.index + 1)
      const command = entry.type === "command" && entry.data.length > 0 ? decodeCommand(entry.data) : null
      if (command && !fitsInMemory(command, machine)) {
        this.largeEntry = entry
        break
      }
      if (entry.type === "memberChange" && memberChanges === "apply") {
        this.members = membersAfter(this.members, decodeMemberChange(entry))
        this.#membersChanged = true
      }
      done.push({ entry, result: command && machine.apply(command) })
      this.applied = { index: entry.index, term: entry.term }
      bytes += entry.data.length
    }
    machine.finish()
    return done
  }

  /**
   * Returns the function that applies a large command to the tables on disk. All earlier changes must be flushed first.
   */
  largeCommand(entry: Entry, onDone: (applied: AppliedCommand) => void): (tables: Tables) => Generator<void, void> {
    const command: Command = decodeCommand(entry.data)
    const options = this.options
    return function* (tables) {
      const machine = new StateMachine(tables, options)
      const applied = yield* machine.steps(command)
      machine.finish()
      onDone(applied)
    }
  }

  /**
   * Starts a flush: returns what to write to bring the disk up to `applied`. End it with `flushed` or `flushFailed`.
   */
  beginFlush(): StateFlush {
    assert(this.#flush === null, "a flush is already being written")
    this.#flush = {
      flush: this.memtables.hasUnflushed ? this.memtables.freeze() : null,
      applied: this.applied,
      members: this.#membersChanged ? this.members : undefined,
    }
    this.#membersChanged = false
    return this.#flush
  }

  /**
   * Records that nothing of the current flush reached the disk. The next flush includes later changes, so that a
   * deletion cancels the value for which the disk had no space. Does nothing if no flush is in progress.
   */
  flushFailed(): void {
    if (this.#flush === null) return
    if (this.#flush.members) this.#membersChanged = true
    this.#flush = null
    this.memtables.thaw()
  }

  /** Records that the flush is on disk, and the effects of `largeEntry` too, if the batch had a large entry. */
  flushed(largeEntry?: EntryId): void {
    this.#flushedEntry = largeEntry ?? this.#flush?.applied ?? this.#flushedEntry
    if (largeEntry) {
      this.applied = largeEntry
      this.largeEntry = null
      this.#machine = null
    }
    this.#flush = null
    this.memtables.flushed()
  }

  /** Records that a snapshot has replaced the state on disk. */
  installed(at: EntryId, members: Members): void {
    assert(
      !this.memtables.hasUnflushed && this.#flush === null,
      "a snapshot was installed over changes that are not flushed",
    )
    this.applied = at
    this.#flushedEntry = at
    this.#machine = null
    this.largeEntry = null
    this.members = members
    this.#membersChanged = false
    this.memtables.flushed()
  }
}

/**
 * Distinguishes commands that change few rows, which are applied at once in memory, from those that may change very
 * many or large ones, which the disk applies in slices. Servers may decide differently: the result is the same.
 */
function fitsInMemory(command: Command, reader: StateReader): boolean {
  const endsSlice = sliceCounter()
  const fit = (entries: Generator<StoreEntry>) => !entries.some(endsSlice)
  const fitHeldBy = (leases: string[]) => fit(heldEntries(reader, leases))
  switch (command.type) {
    case "transaction":
      if (command.operations.length > DELETE_SLICE_KEYS) return false
      for (const operation of command.operations) {
        if (operation.op === "deletePrefix" && !fit(reader.entries(operation.prefix))) return false
        if (operation.op === "endSessions" && !fitHeldBy(sessionIds(reader, operation.node))) return false
      }
      return true
    case "kv":
      for (const verb of command.verbs) if (verb.verb === "delete-tree" && !fit(reader.entries(verb.key))) return false
      return true
    case "grant":
    case "open":
    case "piece":
    case "discard":
      return true
    case "revoke":
      return fitHeldBy([command.lease])
    case "end":
      return fitHeldBy([command.session])
    case "expire":
      return fitHeldBy(command.leases.map(({ id }) => id))
    case "invalidate":
      return fitHeldBy(sessionIds(reader, command.node))
    case "restore":
      return false
  }
}

function sessionIds(reader: StateReader, node: string): string[] {
  return reader.sessionsOf(node).map(({ id }) => id)
}

function* heldEntries(reader: StateReader, leases: string[]): Generator<StoreEntry> {
  for (const lease of leases)
    for (const key of reader.heldBy(lease)) {
      const entry = reader.entry(key)
      if (entry) yield entry
    }
}
