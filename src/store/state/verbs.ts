/**
 * Evaluates the verbs of Consul's transactions like Consul's state store: each on the effects of those before it, and
 * all problems are collected. Nothing is written: the caller applies or drops the staged changes. What counts as a
 * change, and what a plain write does to a lock, is as in Consul.
 */
import type { Entry, KvProblemCode, KvVerb } from "../store.ts"
import type { StateReader } from "./state-reader.ts"
import { StagedChanges } from "./staged-changes.ts"
import { isSameList } from "../../base/same-list.ts"

/** The most bytes that the verbs of one transaction may read. */
const KV_RESULT_MAX_BYTES = 67_108_864

/** A problem without its message; `describeProblem` adds it. */
export interface Problem {
  index: number
  code: KvProblemCode
  verb: KvVerb
  /** The session or revision that the key has in place of the one that the verb expected. */
  found?: string | number
}

export interface Evaluated {
  results: { index: number; entry: Entry }[]
  problems: Problem[]
  staged: StagedChanges
}

const NO_BYTES = new Uint8Array()
const READING: ReadonlySet<KvVerb["verb"]> = new Set<KvVerb["verb"]>([
  "get",
  "get-or-empty",
  "get-tree",
  "check-index",
  "check-session",
  "check-not-exists",
])

export function onlyReads(verb: KvVerb): boolean {
  return READING.has(verb.verb)
}

/** Evaluates the verbs without writing. `revision` is the revision that the transaction gets if it changes anything. */
export function evaluate(reader: StateReader, verbs: KvVerb[], revision: number): Evaluated {
  const evaluation = new Evaluation(reader, revision)
  for (const [index, verb] of verbs.entries()) evaluation.run(verb, index)
  return evaluation
}

class Evaluation implements Evaluated {
  readonly results: { index: number; entry: Entry }[] = []
  readonly problems: Problem[] = []
  readonly staged: StagedChanges
  readonly #reader: StateReader
  readonly #revision: number
  #bytes = 0

  constructor(reader: StateReader, revision: number) {
    this.#reader = reader
    this.#revision = revision
    this.staged = new StagedChanges(reader)
  }

  run(verb: KvVerb, index: number): void {
    const fail = (code: KvProblemCode, found?: string | number): void => {
      this.problems.push({ index, code, verb, found })
    }
    const before = verb.verb === "get-tree" || verb.verb === "delete-tree" ? undefined : this.staged.entry(verb.key)
    switch (verb.verb) {
      case "set":
        return this.#put(verb, index, before, before?.lease ?? null, 0)
      case "cas":
        if ((before?.modRevision ?? 0) !== verb.index) return fail("stale")
        return this.#put(verb, index, before, before?.lease ?? null, 0)
      case "lock": {
        if (verb.session === "") return fail("session_missing")
        if (!this.#reader.session(verb.session)) return fail("session_unknown")
        const holder = before?.lease ?? null
        if (holder !== null && holder !== verb.session) return fail("held")
        const lockIndex = (before?.lockIndex ?? 0) + (holder === null ? 1 : 0)
        return this.#put(verb, index, before, verb.session, lockIndex)
      }
      case "unlock":
        if (verb.session === "") return fail("session_missing")
        if (!before || before.lease !== verb.session) return fail("not_held")
        return this.#put(verb, index, before, null, before.lockIndex)
      case "delete":
        if (before) this.staged.remove(verb.key)
        return
      case "delete-cas":
        if (before && before.modRevision !== verb.index) return fail("stale")
        if (before) this.staged.remove(verb.key)
        return
      case "delete-tree":
        return this.staged.removePrefix(verb.key, verb.except ?? [])
      case "get":
        if (before) this.#read(before, index, fail)
        else fail("key_missing")
        return
      case "get-or-empty":
        this.#read(before ?? emptyEntry(verb.key), index, fail)
        return
      case "get-tree":
        for (const entry of this.staged.entries(verb.key, verb.except)) if (!this.#read(entry, index, fail)) return
        return
      case "check-not-exists":
        return before ? fail("key_exists") : undefined
      case "check-index":
        if (!before) return fail("key_missing")
        return before.modRevision === verb.index ? this.#result(before, index) : fail("mismatch", before.modRevision)
      case "check-session":
        if (!before) return fail("key_missing")
        if ((before.lease ?? "") === verb.session) return this.#result(before, index)
        return fail("mismatch", before.lease ?? "")
    }
  }

  /** Stages a write. Writing the same value again is not a change, and keeps the key's revision. */
  #put(
    { key, value, flags }: { key: string; value: Uint8Array; flags: bigint },
    index: number,
    before: Entry | undefined,
    lease: string | null,
    lockIndex: number,
  ): void {
    const same =
      before?.flags === flags &&
      before.lease === lease &&
      before.lockIndex === lockIndex &&
      isSameList(before.value, value)
    if (same) return this.#result(before, index)
    const createRevision = before?.createRevision ?? this.#revision
    const entry: Entry = { key, value, flags, createRevision, modRevision: this.#revision, lockIndex, lease }
    this.staged.put(entry)
    this.#result(entry, index)
  }

  #result(entry: Entry, index: number): void {
    this.results.push({ index, entry: { ...entry, value: NO_BYTES } })
  }

  #read(entry: Entry, index: number, fail: (code: KvProblemCode) => void): boolean {
    this.#bytes += entry.key.length + entry.value.length
    if (this.#bytes > KV_RESULT_MAX_BYTES) {
      fail("too_large")
      return false
    }
    this.results.push({ index, entry })
    return true
  }
}

function emptyEntry(key: string): Entry {
  return { key, value: NO_BYTES, flags: 0n, createRevision: 0, modRevision: 0, lockIndex: 0, lease: null }
}
