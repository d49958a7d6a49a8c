/**
 * Compares the state with a snapshot key by key, as both are in byte order. Equal entries stay unchanged, including
 * their revision. Different ones get the revision of the restore, so that no client mistakes a restored entry for one
 * that it read before. In an area that never had a key, entries keep their revisions.
 */
import type { Entry, Session, SnapshotScope } from "../store.ts"
import { sliceCounter } from "../state/slices.ts"
import type { StateReader } from "../state/state-reader.ts"
import { isSameList } from "../../base/same-list.ts"

/** A validated snapshot. */
export interface RestoreSource {
  /** The keys to replace. */
  scope: SnapshotScope
  sessions(): Iterable<Session>
  /** Returns the snapshot's entries in byte order. They may include keys outside the scope. */
  entries(): Iterable<Entry>
}

export interface RestoreActions {
  write(entry: Entry, before: Entry | undefined): void
  remove(entry: Entry): void
  putSession(session: Session): void
  endSession(session: Session): Generator<void, void>
}

export function inScope({ areas, except }: SnapshotScope, key: string): boolean {
  return areas.some((area) => key.startsWith(area)) && !except?.some((excluded) => key.startsWith(excluded))
}

export function* restoreSteps(
  reader: StateReader,
  source: RestoreSource,
  revision: number,
  actions: RestoreActions,
): Generator<void, void> {
  const fresh = new Set(source.scope.areas.filter((area) => reader.lastChange(area) === 0))
  yield* restoreSessions(reader, source, actions)
  const wanted = source.entries()[Symbol.iterator]()
  let next = nextIn(wanted, source.scope)
  const endsSlice = sliceCounter()
  const revised = (entry: Entry, before: Entry | undefined): Entry => {
    const isFresh = [...fresh].some((area) => entry.key.startsWith(area))
    const createRevision = before?.createRevision ?? entry.createRevision
    return { ...entry, createRevision, modRevision: isFresh ? entry.modRevision : revision }
  }
  for (const before of reader.entries("", "", source.scope)) {
    for (; next && next.key < before.key; next = nextIn(wanted, source.scope)) {
      actions.write(revised(next, undefined), undefined)
      if (endsSlice(next)) yield
    }
    if (next?.key !== before.key) actions.remove(before)
    else {
      if (!same(next, before)) actions.write(revised(next, before), before)
      next = nextIn(wanted, source.scope)
    }
    if (endsSlice(before)) yield
  }
  for (; next; next = nextIn(wanted, source.scope)) {
    actions.write(revised(next, undefined), undefined)
    if (endsSlice(next)) yield
  }
}

/** Ends the sessions that the snapshot lacks, and writes the snapshot's sessions. */
function* restoreSessions(reader: StateReader, source: RestoreSource, actions: RestoreActions): Generator<void, void> {
  const wanted = new Map(Array.from(source.sessions(), (session) => [session.id, session]))
  for (const present of reader.sessions()) {
    const session = wanted.get(present.id)
    if (!session) yield* actions.endSession(present)
    else if (JSON.stringify(session) === JSON.stringify(present)) wanted.delete(present.id)
  }
  for (const session of wanted.values()) actions.putSession(session)
}

function nextIn(entries: Iterator<Entry>, scope: SnapshotScope): Entry | undefined {
  for (;;) {
    const { value, done } = entries.next()
    if (done) return undefined
    if (inScope(scope, value.key)) return value
  }
}

function same(a: Entry, b: Entry): boolean {
  return a.flags === b.flags && a.lease === b.lease && a.lockIndex === b.lockIndex && isSameList(a.value, b.value)
}
