/**
 * Validates a snapshot file completely - format, order, limits, references and checksum - and stores it temporarily,
 * before anything is restored from it. The rows are then read from the stored file.
 */
import { getUint32 } from "../../base/bytes.ts"
import { OvlError } from "../../base/errors.ts"
import { createHash } from "node:crypto"
import { STORE_KEY_MAX_BYTES, STORE_VALUE_MAX_BYTES } from "../../base/limits.ts"
import { SESSIONS_MAX, SNAPSHOT_CHUNK_BYTES } from "../limits.ts"
import type { Scratch } from "../tables/backend.ts"
import { decodeEntry } from "../state/rows.ts"
import { openCommand } from "../state/commands.ts"
import { COUNTER_MAX } from "../tables/keys.ts"
import type { Entry, Session, SnapshotInfo, SnapshotScope } from "../store.ts"
import { inScope, type RestoreSource } from "./restore.ts"
import {
  decodeJson,
  DIGEST_BYTES,
  RowSplitter,
  type SnapshotHeader,
  type SnapshotRow,
  snapshotInvalid,
  type SnapshotTotals,
} from "./format.ts"

/**
 * The most sessions in a snapshot: more than a store admits, even when tenants within their equal part of the limit and
 * concurrent requests exceed SESSIONS_MAX.
 */
const SNAPSHOT_SESSIONS_MAX = 3 * SESSIONS_MAX

/**
 * Validates a snapshot that must contain all of `scope`, and appends it to `scratch`. Throws `snapshot_invalid`, and
 * the errors of `scratch`.
 */
export async function checkSnapshot(
  chunks: AsyncIterable<Uint8Array>,
  scope: SnapshotScope,
  scratch: Scratch,
): Promise<SnapshotInfo> {
  const check = new SnapshotCheck()
  for await (const piece of pieces(chunks)) {
    scratch.append(piece)
    check.push(piece)
  }
  return check.finish(scope)
}

/** Validates a stored file again; yields between chunks. Returns why it is invalid, null if it is valid. */
export function* storedSnapshotProblem(
  file: Iterable<Uint8Array>,
  announced: SnapshotInfo,
  scope: SnapshotScope,
): Generator<void, string | null> {
  const check = new SnapshotCheck()
  try {
    for (const piece of file)
      for (let at = 0; at < piece.length; at += SNAPSHOT_CHUNK_BYTES) {
        check.push(piece.subarray(at, at + SNAPSHOT_CHUNK_BYTES))
        yield
      }
    return check.finish(scope).revision === announced.revision ? null : "its revision is not the announced one"
  } catch (thrown) {
    if (thrown instanceof OvlError) return thrown.message
    throw thrown
  }
}

/** Reads the rows of a validated file. `file` must start from the beginning at each call. */
export function sourceOf(file: () => Iterable<Uint8Array>, scope: SnapshotScope): RestoreSource {
  return {
    scope,
    *sessions() {
      for (const { body } of rowsIn(file(), "s")) yield decodeJson(body) as Session
    },
    *entries() {
      for (const { body } of rowsIn(file(), "e")) yield entryOf(body)
    },
  }
}

/** Validates a snapshot and returns its description. `onEntry` receives each key. Throws `snapshot_invalid`. */
export async function inspectSnapshot(
  chunks: AsyncIterable<Uint8Array>,
  onEntry?: (entry: Entry) => void,
): Promise<SnapshotInfo> {
  const check = new SnapshotCheck(onEntry)
  for await (const piece of pieces(chunks)) check.push(piece)
  return check.finish()
}

/** Passes a snapshot on, each chunk after `onEntry` has received its keys. Throws `snapshot_invalid`. */
export async function* checkedChunks(chunks: AsyncIterable<Uint8Array>, onEntry: (entry: Entry) => void) {
  const check = new SnapshotCheck(onEntry)
  for await (const piece of pieces(chunks)) {
    check.push(piece)
    yield piece
  }
}

/** Splits the input into copies of limited size. The event loop gets a turn between them. */
async function* pieces(chunks: AsyncIterable<Uint8Array>): AsyncGenerator<Uint8Array> {
  for await (const chunk of chunks)
    for (let at = 0; at < chunk.length; at += SNAPSHOT_CHUNK_BYTES) {
      yield Uint8Array.prototype.slice.call(chunk, at, at + SNAPSHOT_CHUNK_BYTES)
      await new Promise((resolve) => setImmediate(resolve))
    }
}

/** Whether a snapshot with the scope `held` contains everything below `area`, except prefixes in `excluded`. */
function scopeCovers(held: SnapshotScope, area: string, excluded: string[]): boolean {
  if (!held.areas.some((outer) => area.startsWith(outer))) return false
  const gaps = (held.except ?? []).filter((gap) => gap.startsWith(area) || area.startsWith(gap))
  return gaps.every((gap) => excluded.some((prefix) => gap.startsWith(prefix)))
}

class SnapshotCheck {
  readonly #splitter = new RowSplitter()
  readonly #digest = createHash("sha256")
  readonly #sessions = new Set<string>()
  #header: SnapshotHeader | null = null
  #held: Uint8Array = new Uint8Array()
  #ended = false
  #lastKey = ""
  #keys = 0
  #bytes = 0

  constructor(private readonly onEntry: (entry: Entry) => void = () => {}) {}

  push(bytes: Uint8Array): void {
    this.#bytes += bytes.length
    this.#hash(bytes)
    this.#splitter.push(bytes)
    while (!this.#ended) {
      const row = this.#splitter.row()
      if (!row) return
      this.#row(row)
    }
    if (this.#splitter.waiting > DIGEST_BYTES) throw snapshotInvalid("something follows its end")
  }

  /**
   * Ends the check and returns the snapshot's description. With `wanted`, the snapshot must cover all of that scope.
   */
  finish(wanted?: SnapshotScope): SnapshotInfo {
    const digest = this.#ended ? this.#splitter.take(DIGEST_BYTES) : undefined
    if (!this.#header || !digest) throw snapshotInvalid("the file is truncated")
    if (Buffer.compare(digest, this.#digest.digest()) !== 0) throw snapshotInvalid("its checksum does not match")
    const { revision, time, scope } = this.#header
    const missingArea = wanted?.areas.find((area) => !scopeCovers(scope, area, wanted.except ?? []))
    if (missingArea !== undefined)
      throw snapshotInvalid(`it does not contain all keys below ${JSON.stringify(missingArea)}`)
    return { revision, time, scope, keys: this.#keys, sessions: this.#sessions.size, bytes: this.#bytes }
  }

  /** Updates the checksum with all bytes except the last 32, which are the checksum itself. */
  #hash(bytes: Uint8Array): void {
    const held = Buffer.concat([this.#held, bytes])
    const ready = Math.max(0, held.length - DIGEST_BYTES)
    this.#digest.update(held.subarray(0, ready))
    this.#held = held.subarray(ready)
  }

  #row({ kind, body }: SnapshotRow): void {
    if (kind === "h" && !this.#header) this.#header = headerOf(decodeJson(body))
    else if (kind === "s" && this.#header && this.#keys === 0) this.#session(decodeJson(body))
    else if (kind === "e" && this.#header) this.#entry(this.#header, entryOf(body))
    else if (kind === "z" && this.#header) this.#end(decodeJson(body) as SnapshotTotals)
    else throw snapshotInvalid("the rows are in the wrong order")
  }

  #session(value: unknown): void {
    const session = value as Session
    try {
      openCommand(session, 0)
    } catch (thrown) {
      throw snapshotInvalid(`a session is invalid: ${String(thrown)}`)
    }
    if (!isRevision(session.createRevision, this.#header!) || !isRevision(session.modRevision, this.#header!))
      throw snapshotInvalid("a session has a revision above the snapshot's")
    if (this.#sessions.has(session.id) || this.#sessions.size >= SNAPSHOT_SESSIONS_MAX)
      throw snapshotInvalid("a session occurs twice, or there are too many")
    this.#sessions.add(session.id)
  }

  #entry(header: SnapshotHeader, entry: Entry): void {
    const { key, value, createRevision, modRevision, lease } = entry
    if (key === "" || key <= this.#lastKey) throw snapshotInvalid("the keys are not in order")
    if (key.length > STORE_KEY_MAX_BYTES || value.length > STORE_VALUE_MAX_BYTES)
      throw snapshotInvalid("a key or a value is too long")
    if (!inScope(header.scope, key)) throw snapshotInvalid("a key is outside the areas of the snapshot")
    if (!isRevision(createRevision, header) || !isRevision(modRevision, header))
      throw snapshotInvalid("a key has a revision above the snapshot's")
    if (lease !== null && !this.#sessions.has(lease)) throw snapshotInvalid("the session of a key is missing")
    this.#lastKey = key
    this.#keys++
    this.onEntry(entry)
  }

  #end(totals: SnapshotTotals): void {
    if (totals.keys !== this.#keys || totals.sessions !== this.#sessions.size)
      throw snapshotInvalid("the number of keys or sessions does not match")
    this.#ended = true
  }
}

function headerOf(value: unknown): SnapshotHeader {
  const { revision, time, scope } = value as Partial<SnapshotHeader>
  const texts = (list: unknown): boolean => Array.isArray(list) && list.every((text) => typeof text === "string")
  const right =
    Number.isInteger(revision) &&
    revision! >= 0 &&
    revision! < COUNTER_MAX &&
    Number.isInteger(time) &&
    texts(scope?.areas) &&
    (scope!.except === undefined || texts(scope!.except))
  if (!right) throw snapshotInvalid("the header is invalid")
  return { revision: revision!, time: time!, scope: scope! }
}

function isRevision(revision: unknown, header: SnapshotHeader): boolean {
  return Number.isInteger(revision) && (revision as number) > 0 && (revision as number) <= header.revision
}

function entryOf(body: Uint8Array): Entry {
  if (body.length < 4) throw snapshotInvalid("a row is damaged")
  const length = getUint32(body, 0)
  if (length > body.length - 4) throw snapshotInvalid("a row is damaged")
  const key = Buffer.prototype.latin1Slice.call(body, 4, 4 + length)
  try {
    return decodeEntry(key, body.subarray(4 + length))
  } catch (thrown) {
    throw snapshotInvalid(`a row is damaged: ${String(thrown)}`)
  }
}

/** Reads the rows of one kind of a validated file. */
function* rowsIn(file: Iterable<Uint8Array>, kind: string): Generator<SnapshotRow> {
  const splitter = new RowSplitter()
  for (const piece of file) {
    splitter.push(piece)
    for (let row = splitter.row(); row; row = splitter.row()) {
      if (row.kind === kind) yield row
      else if (row.kind === "z" || (kind === "s" && row.kind === "e")) return
    }
  }
}
