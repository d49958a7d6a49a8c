/**
 * The applied state of one server: the tables on disk, and in memtables over them the changes since the last flush.
 * Committed entries are applied in log order, each once.
 */
import { assert } from "../../base/assert.ts"
import type { Entry, EntryId, ConfState } from "../../raft/types.ts"
import { isConfChange } from "../../raft/confchange/change.ts"
import type { AppliedCommand } from "../state/applied-command.ts"
import type { Command } from "../state/commands.ts"
import { StateMachine, type StateMachineOptions } from "../state/state-machine.ts"
import { Memtables } from "../tables/memtables.ts"
import type { Tables } from "../tables/tables.ts"
import { decodeCommand } from "../state/command-codec.ts"
import type { WriteBatch, DurableRaft, Members, RaftDisk } from "./raft-disk.ts"
import { fitsInMemory } from "./large-commands.ts"

export interface AppliedEntry {
  entry: EntryId
  /** Null for an entry that holds no command. */
  result: AppliedCommand | null
}

type StateFlush = Pick<WriteBatch, "flush" | "applied" | "confState" | "members">

/** Carries out a change of the configuration; null while the server is recovering and ignores them. */
export type OnConfChange = (entry: Entry) => { confState: ConfState; members: Members } | null

export class AppliedState {
  readonly memtables: Memtables
  readonly #options: StateMachineOptions
  /** Reused as long as nothing else writes to the tables. */
  #machine: StateMachine | null = null
  applied: EntryId
  confState: ConfState
  members: Members
  /** The last entry whose effects are on disk. */
  #flushedEntry: EntryId
  #membersChanged = false
  /** The flush that is being written. A failed one is repeated unchanged. */
  #flush: StateFlush | null = null

  constructor(disk: RaftDisk, { applied, confState, members }: DurableRaft, options: StateMachineOptions) {
    this.memtables = new Memtables(disk)
    this.#options = options
    this.applied = applied
    this.#flushedEntry = applied
    this.confState = confState
    this.members = members
  }

  get flushedEntry(): EntryId {
    return this.#flushedEntry
  }

  /** Whether applied changes are not on disk yet. */
  get hasUnflushed(): boolean {
    return this.applied.index > this.#flushedEntry.index || this.#flush !== null
  }

  /** Whether a flush is being written, or failed and must be repeated. */
  get isFlushing(): boolean {
    return this.#flush !== null
  }

  /** Applies entries up to the first one whose command is too large for memory. Throws if an entry cannot be read. */
  apply(entries: readonly Entry[], onConfChange: OnConfChange): AppliedEntry[] {
    const effects: AppliedEntry[] = []
    this.#machine ??= new StateMachine(this.memtables.tables, this.#options)
    const machine = this.#machine
    for (const entry of entries) {
      assert(entry.index === this.applied.index + 1, "entry applied out of order", entry.index)
      let applied: AppliedCommand | null = null
      if (isConfChange(entry)) this.#changeMembers(onConfChange(entry))
      else if (entry.data.length > 0) {
        const command = decodeCommand(entry.data)
        if (!fitsInMemory(command, machine)) break
        applied = machine.apply(command)
      }
      this.applied = { index: entry.index, term: entry.term }
      effects.push({ entry, result: applied })
    }
    machine.finish()
    return effects
  }

  /**
   * Returns the function that applies a large command to the tables on disk. All earlier changes must be flushed first.
   */
  largeCommand(entry: Entry, onDone: (applied: AppliedCommand) => void): (tables: Tables) => Generator<void, void> {
    const command: Command = decodeCommand(entry.data)
    const options = this.#options
    return function* (tables) {
      const machine = new StateMachine(tables, options)
      const applied = yield* machine.steps(command)
      machine.finish()
      onDone(applied)
    }
  }

  /**
   * Starts a flush: returns what to write to bring the disk up to `applied`. Until `flushed` is called, it returns the
   * same.
   */
  beginFlush(): StateFlush {
    // A failed flush is repeated unchanged. A change of members that was applied since then is for the next flush.
    if (this.#flush !== null) return this.#flush
    this.#flush = {
      flush: this.memtables.hasUnflushed ? this.memtables.freeze() : null,
      applied: this.applied,
      ...(this.#membersChanged
        ? { confState: this.confState, members: this.members }
        : { confState: undefined, members: undefined }),
    }
    this.#membersChanged = false
    return this.#flush
  }

  /** The flush is on disk, and so is `largeEntry`, if the batch had one. */
  flushed(largeEntry?: EntryId): void {
    this.#flushedEntry = largeEntry ?? this.#flush?.applied ?? this.#flushedEntry
    if (largeEntry) {
      this.applied = largeEntry
      this.#machine = null
    }
    this.#flush = null
    this.memtables.flushed()
  }

  /** A snapshot has replaced the state on disk. */
  installed(at: EntryId, confState: ConfState, members: Members): void {
    assert(
      !this.memtables.hasUnflushed && this.#flush === null,
      "a snapshot was installed over changes that are not flushed",
    )
    this.applied = at
    this.#flushedEntry = at
    this.#machine = null
    this.confState = confState
    this.members = members
    this.#membersChanged = false
    this.memtables.flushed()
  }

  #changeMembers(changed: ReturnType<OnConfChange>): void {
    if (changed === null) return
    this.confState = changed.confState
    this.members = changed.members
    this.#membersChanged = true
  }
}
