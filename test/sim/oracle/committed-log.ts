/**
 * The committed entries as recorded outside of all servers, each with its term, the term in which it was first seen
 * committed, and its effect. A reference state machine applies them in order, once: whatever a server answers or stores
 * must equal its result.
 */
import type { Entry, EntryId, NodeId } from "../../../src/raft/types.ts"
import type { AppliedCommand } from "../../../src/store/state/applied-command.ts"
import type { Command } from "../../../src/store/state/commands.ts"
import { StateMachine, type StateMachineOptions } from "../../../src/store/state/state-machine.ts"
import { memoryTables, type MemoryTables } from "../../../src/store/tables/tables.ts"
import { violated } from "../violation.ts"
import { Configurations } from "./configurations.ts"

/** One index of the log. */
export interface CommittedEntry {
  readonly term: number
  /** The term of the server that first knew it as committed: every later leader must have the entry. */
  readonly committedInTerm: number
  /** The state's revision after it. */
  readonly revision: number
  /** Null where the entry holds no command. */
  readonly effect: AppliedCommand | null
}

export interface KeyChange {
  readonly value: string | null
  readonly revision: number
}

export interface CommittedLogOptions {
  /** The entry before the first one, and the initial voters. */
  readonly base: EntryId
  readonly voters: readonly NodeId[]
  readonly machine: StateMachineOptions
  /** The command in an entry, undefined where there is none. */
  readonly decode: (entry: Entry) => Command | undefined
}

const text = new TextDecoder()

export class CommittedLog {
  readonly configurations: Configurations
  readonly tables: MemoryTables = memoryTables()
  private readonly base: EntryId
  private readonly entries: CommittedEntry[] = []
  private readonly options: CommittedLogOptions
  /** Index of each command by its `at`, which is unique. */
  private readonly commands = new Map<number, number>()
  private readonly keys = new Map<string, KeyChange[]>()

  constructor(options: CommittedLogOptions) {
    this.options = options
    this.base = options.base
    this.configurations = new Configurations(options.base.index, options.voters)
  }

  /** The last committed entry. */
  get index(): number {
    return this.base.index + this.entries.length
  }

  entry(index: number): CommittedEntry | undefined {
    return this.entries[index - this.base.index - 1]
  }

  term(index: number): number | undefined {
    return index === this.base.index ? this.base.term : this.entry(index)?.term
  }

  revision(index: number): number {
    return this.entry(index)?.revision ?? 0
  }

  /** Index of the command with this `at`. */
  indexOfCommand(at: number): number | undefined {
    return this.commands.get(at)
  }

  /** The last change of a key up to a revision. */
  value(key: string, revision: number): KeyChange | undefined {
    return this.keys.get(key)?.findLast((change) => change.revision <= revision)
  }

  /** Takes the next committed entry; returns the kind of member change that it is. */
  append(entry: Entry, inTerm: number): ReturnType<Configurations["append"]> {
    const command = entry.type === "memberChange" ? undefined : this.options.decode(entry)
    const effect = command === undefined ? null : this.apply(command, entry.index)
    const revision = effect?.revision ?? this.revision(entry.index - 1)
    this.entries.push({ term: entry.term, committedInTerm: inTerm, revision, effect })
    return entry.type === "memberChange" ? this.configurations.append(entry) : "nothing"
  }

  private apply(command: Command, index: number): AppliedCommand {
    const twice = this.commands.get(command.at)
    if (twice !== undefined) violated("I14", `the command ${command.at} is committed at ${twice} and at ${index}`)
    this.commands.set(command.at, index)
    const machine = new StateMachine(this.tables, this.options.machine)
    const effect = machine.apply(command)
    machine.finish()
    for (const { key, entry } of effect.events) {
      const changes = this.keys.get(key) ?? []
      this.keys.set(key, changes)
      changes.push({ value: entry && text.decode(entry.value), revision: effect.revision })
    }
    return effect
  }
}

/** Whether two applied commands had the same effect. */
export function isSameEffect(a: AppliedCommand, b: AppliedCommand): boolean {
  return (
    a.revision === b.revision &&
    a.changed === b.changed &&
    a.isBulk === b.isBulk &&
    a.outcome.type === b.outcome.type &&
    a.events.length === b.events.length &&
    a.events.every((event, i) => event.key === b.events[i]!.key)
  )
}
