/**
 * The replicated state machine: keys, leases and sessions with one common revision. It is deterministic: the same
 * commands in the same order leave the same bytes in the tables of every server, however they are grouped. A command
 * that changes something creates one revision, which all changed keys get. Applying a validated command never fails; a
 * condition that does not hold or a missing lease is an outcome.
 */
import { KV_PREFIX } from "../../model/store/keys.ts"
import { SERF_HEALTH } from "../../model/registry/records.ts"
import { DELETE_SLICE_KEYS, WATCH_HISTORY_MAX_EVENTS } from "../limits.ts"
import type { AppliedCommand, LeaseChange, Outcome } from "./applied-command.ts"
import { encodeEntry, encodeHeader, encodeLease, encodeRevision, encodeSession, type Header } from "./rows.ts"
import { sliceCounter } from "./slices.ts"
import type { Command } from "./commands.ts"
import { countEntry } from "./key-sizes.ts"
import { LongKeyTable } from "../tables/long-keys.ts"
import type { Compare, Entry, KvVerb, Operation, Session, SessionSpec, WatchEvent } from "../store.ts"
import { HEADER_KEY, heldPrefix, StateReader, SESSIONS_KEY } from "./state-reader.ts"
import { restoreSteps } from "../snapshot/restore.ts"
import { RestoreChunks } from "../snapshot/restore-chunks.ts"
import { sourceOf, storedSnapshotProblem } from "../snapshot/check.ts"
import type { Tables } from "../tables/tables.ts"
import { Tombstones } from "./tombstones.ts"
import { evaluate, type Evaluated } from "./verbs.ts"
import { isSameList } from "../../base/same-list.ts"

/** The most deleted keys and emptied folders that are remembered one by one. */
const TOMBSTONES_MAX = 65_536

const DONE: Outcome = { type: "done", changed: [] }
const EMPTY_ROW: Uint8Array = Uint8Array.of(1)

export interface StateMachineOptions {
  /** Overrides TOMBSTONES_MAX. Tests use a small value. */
  tombstonesMax?: number
}

/**
 * Applies groups of commands to a set of tables: call `apply` for each, then `finish`. Reads in between show all
 * changes. The object can be reused as long as nothing else writes to the tables.
 */
export class StateMachine extends StateReader {
  readonly #tables: Tables
  readonly #entries: LongKeyTable
  readonly #held: LongKeyTable
  readonly #header: Header
  readonly #history: Tombstones
  readonly #restoreChunks: RestoreChunks
  #headerChanged = false
  #events = new Map<string, Entry | null>()
  #isBulk = false
  #endsSlice = sliceCounter()
  #growth: AppliedCommand["growth"] = null
  #leaseChanges: LeaseChange[] = []
  #released: { key: string; lockDelayMs: number }[] = []

  constructor(tables: Tables, options: StateMachineOptions = {}) {
    super(tables)
    this.#tables = tables
    this.#entries = new LongKeyTable(tables.entries, tables.far)
    this.#held = new LongKeyTable(tables.held, tables.far)
    this.#restoreChunks = new RestoreChunks(tables.scratch)
    this.#header = this.header()
    this.#history = new Tombstones(tables, this.#header, options.tombstonesMax ?? TOMBSTONES_MAX)
  }

  /** Applies one command. Its values must not be modified afterwards, because events refer to them. */
  apply(command: Command): AppliedCommand {
    const revision = this.#begin(command)
    // The most frequent commands need no generator, whose overhead is larger than the work itself.
    if (command.type === "kv") {
      const evaluated = evaluate(this, command.verbs, revision)
      if (evaluated.staged.prefixDeletions.length === 0)
        return this.#end(command, revision, this.#applyEvaluated(evaluated, revision))
    }
    const steps = this.#run(command, revision)
    for (;;) {
      const step = steps.next()
      if (step.done) return this.#end(command, revision, step.value)
    }
  }

  /** Like `apply`, but yields after every DELETE_SLICE_KEYS operations and every slice of deleted or restored keys. */
  *steps(command: Command): Generator<void, AppliedCommand> {
    const revision = this.#begin(command)
    return this.#end(command, revision, yield* this.#run(command, revision))
  }

  /** Returns the revision that the command gets if it changes anything. */
  #begin(command: Command): number {
    this.#events = new Map()
    this.#isBulk = false
    this.#endsSlice = sliceCounter()
    this.#growth = null
    this.#leaseChanges = []
    this.#released = []
    return this.#nextRevision(command)
  }

  #end(command: Command, revision: number, outcome: Outcome): AppliedCommand {
    const leaseChanges = this.#leaseChanges
    const changed = this.#isBulk || this.#events.size > 0 || leaseChanges.length > 0
    if (changed) {
      this.#header.revision = revision
      this.#header.time = command.at
      if (leaseChanges.some((change) => change.isSession)) this.#tables.meta.put(SESSIONS_KEY, encodeRevision(revision))
      this.#history.endCommand(revision)
      this.#headerChanged = true
    }
    const events: WatchEvent[] = []
    if (!this.#isBulk) for (const [key, entry] of this.#events) events.push({ key, entry })
    return {
      revision: this.#header.revision,
      changed,
      outcome,
      events,
      isBulk: this.#isBulk,
      growth: this.#growth,
      leaseChanges,
      released: this.#released,
    }
  }

  /**
   * Ends a group of commands: writes the header and the last change of each folder, which are written once per group.
   */
  finish(): void {
    if (!this.#headerChanged) return
    this.#history.finish()
    this.#tables.meta.put(HEADER_KEY, encodeHeader(this.#header))
    this.#headerChanged = false
  }

  /** Returns a command's revision. A restore needs one above the snapshot's, whose keys may keep their revisions. */
  #nextRevision(command: Command): number {
    const { revision } = this.#header
    return 1 + (command.type === "restore" ? Math.max(revision, command.info.revision) : revision)
  }

  *#run(command: Command, revision: number): Generator<void, Outcome> {
    switch (command.type) {
      case "transaction":
        return yield* this.#transaction(command.compare, command.operations, revision)
      case "kv":
        return yield* this.#verbs(command.verbs, revision)
      case "grant":
        this.#putLease(command.lease, command.ttlMs, revision)
        return DONE
      case "revoke":
        if (this.lease(command.lease)) yield* this.#endLease(command.lease, revision)
        return DONE
      case "expire":
        yield* this.#expire(command.leases, revision)
        return DONE
      case "open":
        return this.#openSession(command.session, revision)
      case "end": {
        const session = this.session(command.session)
        if (session) yield* this.#endSession(session, revision)
        return DONE
      }
      case "invalidate":
        return { type: "done", changed: [yield* this.#invalidate(command.node, [SERF_HEALTH], revision)] }
      case "piece":
        return (yield* this.#restoreChunks.add(command.id, command.offset, command.bytes))
          ? DONE
          : { type: "pieces_lost" }
      case "restore":
        return yield* this.#restore(command, revision)
      case "discard":
        if (this.#restoreChunks.bytesOf(command.id) > 0) yield* this.#restoreChunks.drop()
        return DONE
    }
  }

  *#transaction(compare: Compare[], operations: Operation[], revision: number): Generator<void, Outcome> {
    const failed = compare.findIndex((condition) => !this.#isTrue(condition))
    if (failed >= 0) return { type: "compare_failed", failed }
    for (const operation of operations)
      if (operation.op === "put" && typeof operation.lease === "string" && !this.lease(operation.lease))
        return { type: "lease_unknown", lease: operation.lease }
    const changed: number[] = []
    for (const operation of operations)
      if (changed.push(yield* this.#runOperation(operation, revision)) % DELETE_SLICE_KEYS === 0) yield
    return { type: "done", changed }
  }

  *#verbs(verbs: KvVerb[], revision: number): Generator<void, Outcome> {
    const evaluated = evaluate(this, verbs, revision)
    if (evaluated.problems.length === 0)
      for (const { prefix, except } of evaluated.staged.prefixDeletions)
        yield* this.#removePrefix(prefix, except, revision)
    return this.#applyEvaluated(evaluated, revision)
  }

  /** Writes the changes of single keys. Prefix deletions must be done before. */
  #applyEvaluated({ results, problems, staged }: Evaluated, revision: number): Outcome {
    if (problems.length > 0) return { type: "kv", results: [], problems }
    for (const [key, entry] of staged.changes) {
      // The key's entry as cached before the transaction is still right, because each key is written only once here,
      // unless a prefix deletion may have removed the key.
      const before = staged.prefixDeletions.length > 0 ? this.entry(key) : staged.committedEntry(key)
      if (entry) this.#write(entry, before)
      else if (before) this.#remove(before, revision)
    }
    return { type: "kv", results, problems }
  }

  #isTrue(condition: Compare): boolean {
    if ("lease" in condition) return (this.lease(condition.lease) !== undefined) === condition.exists
    if ("prefix" in condition) return (this.names(condition.prefix, "").next().done === true) === condition.isEmpty
    const entry = this.entry(condition.key)
    if ("exists" in condition) return (entry !== undefined) === condition.exists
    return (entry?.modRevision ?? 0) === condition.modRevision
  }

  *#runOperation(operation: Operation, revision: number): Generator<void, number> {
    switch (operation.op) {
      case "put":
        return this.#put(operation, revision)
      case "delete": {
        const entry = this.entry(operation.key)
        if (entry) this.#remove(entry, revision)
        return entry ? 1 : 0
      }
      case "deletePrefix":
        return yield* this.#removePrefix(operation.prefix, operation.except ?? [], revision)
      case "endSessions":
        return yield* this.#invalidate(operation.node, operation.checks, revision)
    }
  }

  #put(operation: Operation & { op: "put" }, revision: number): number {
    const { key, value } = operation
    const before = this.entry(key)
    const lease = operation.lease === undefined ? (before?.lease ?? null) : operation.lease
    const flags = operation.flags ?? 0n
    if (before && before.flags === flags && before.lease === lease && before.lockIndex === 0) {
      if (isSameList(before.value, value)) return 0
    }
    const createRevision = before?.createRevision ?? revision
    const entry: Entry = { key, value, flags, createRevision, modRevision: revision, lockIndex: 0, lease }
    this.#write(entry, before)
    return 1
  }

  #write(entry: Entry, before: Entry | undefined): void {
    const { key, lease } = entry
    const leaseBefore = before?.lease ?? null
    if (before) this.#count(before, -1)
    this.#count(entry, 1)
    this.#entries.put(key, encodeEntry(entry))
    if (leaseBefore !== lease) {
      if (leaseBefore !== null) this.#held.delete(heldPrefix(leaseBefore) + key)
      if (lease !== null) this.#held.put(heldPrefix(lease) + key, EMPTY_ROW)
    }
    this.#history.recordChange(key)
    if (!this.#isBulk) this.#event(key, entry)
  }

  #remove(entry: Entry, revision: number): void {
    this.#count(entry, -1)
    this.#entries.delete(entry.key)
    if (entry.lease !== null) this.#held.delete(heldPrefix(entry.lease) + entry.key)
    this.#history.recordDeletion(entry.key, revision)
    this.#event(entry.key, null)
  }

  #count(entry: Entry, sign: 1 | -1): void {
    if (!entry.key.startsWith(KV_PREFIX)) return
    const folder = entry.key.slice(0, entry.key.lastIndexOf("/") + 1)
    this.#growth ??= new Map()
    countEntry(this.#growth.getOrInsert(folder, { keys: 0, kvBytes: 0 }), entry, sign)
  }

  #event(key: string, entry: Entry | null): void {
    if (this.#isBulk) return
    this.#events.set(key, entry)
    if (this.#events.size <= WATCH_HISTORY_MAX_EVENTS) return
    this.#isBulk = true
    this.#events = new Map()
  }

  *#removePrefix(prefix: string, except: string[], revision: number): Generator<void, number> {
    let count = 0
    for (const entry of this.entries(prefix, prefix, { areas: [prefix], except })) {
      this.#remove(entry, revision)
      count++
      if (this.#endsSlice(entry)) yield
    }
    return count
  }

  #putLease(id: string, ttlMs: number, revision: number): void {
    const lease = { ttlMs, grantRevision: revision }
    this.#tables.leases.put(id, encodeLease(lease))
    this.#leaseChanges.push({ id, isSession: false, current: lease })
  }

  *#expire(leases: { id: string; grantRevision: number }[], revision: number): Generator<void, void> {
    for (const { id, grantRevision } of leases) {
      if (this.lease(id)?.grantRevision === grantRevision) yield* this.#endLease(id, revision)
      const session = this.session(id)
      if (session?.createRevision === grantRevision) yield* this.#endSession(session, revision)
    }
  }

  /** Ends a lease and deletes its keys. */
  *#endLease(id: string, revision: number): Generator<void, void> {
    yield* this.#releaseKeys(id, (entry) => this.#remove(entry, revision))
    this.#tables.leases.delete(id)
    this.#leaseChanges.push({ id, isSession: false, current: null })
  }

  #openSession(spec: SessionSpec, revision: number): Outcome {
    if (this.tables.leases.get(spec.id)) return { type: "session_exists" }
    const session: Session = { ...spec, createRevision: revision, modRevision: revision }
    this.#putSession(session)
    return { type: "session", session }
  }

  #putSession(session: Session): void {
    const { id, ttlMs, createRevision } = session
    this.#tables.leases.put(id, encodeSession(session))
    this.sessionChanged(id)
    this.#leaseChanges.push({ id, isSession: true, current: { ttlMs, grantRevision: createRevision } })
  }

  *#endSession({ id, behavior, lockDelayMs }: Session, revision: number): Generator<void, void> {
    yield* this.#releaseKeys(id, (entry) => {
      if (behavior === "delete") this.#remove(entry, revision)
      else this.#write({ ...entry, lease: null, modRevision: revision }, entry)
      if (lockDelayMs > 0) this.#released.push({ key: entry.key, lockDelayMs })
    })
    this.#tables.leases.delete(id)
    this.sessionChanged(id)
    this.#leaseChanges.push({ id, isSession: true, current: null })
  }

  *#releaseKeys(id: string, release: (entry: Entry) => void): Generator<void, void> {
    for (const key of this.heldBy(id)) {
      const entry = this.entry(key)
      if (!entry) continue
      release(entry)
      if (this.#endsSlice(entry)) yield
    }
  }

  *#invalidate(node: string, checks: string[], revision: number): Generator<void, number> {
    let count = 0
    for (const session of this.sessionsOf(node)) {
      if (session.node !== node || !session.checks.some((check) => checks.includes(check))) continue
      yield* this.#endSession(session, revision)
      count++
    }
    return count
  }

  /** Replaces the keys in the scope, and all sessions, by the snapshot's. */
  *#restore({ id, info, scope }: Command & { type: "restore" }, revision: number): Generator<void, Outcome> {
    if (this.#restoreChunks.bytesOf(id) !== info.bytes) return { type: "pieces_lost" }
    const why = yield* storedSnapshotProblem(this.#restoreChunks.read(), info, scope)
    if (why === null) {
      // A restore counts as a bulk change: watches must read again, and a revision is created even if nothing differs.
      this.#isBulk = true
      // The revision of each folder's last change is written first, because `restoreSteps` reads from these revisions
      // whether a restored prefix ever had a key.
      this.#history.finish()
      const source = sourceOf(() => this.#restoreChunks.read(), scope)
      yield* restoreSteps(this, source, revision, {
        write: (entry, before) => this.#write(entry, before),
        remove: (entry) => this.#remove(entry, revision),
        putSession: (session) => this.#putSession(session),
        endSession: (session) => this.#endSession(session, revision),
      })
      for (const area of scope.areas) this.#history.raiseFloor(area, revision)
      this.#tables.meta.put(SESSIONS_KEY, encodeRevision(revision))
    }
    yield* this.#restoreChunks.drop()
    return why === null ? DONE : { type: "snapshot_invalid", why }
  }
}
