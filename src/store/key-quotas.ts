/**
 * Counts the keys of owners, and keeps writes within their quotas. An owner is a tenant's name, or a folder with its
 * final slash. The sums are in memory only: an owner's keys are read once, in slices, and from then on each applied
 * command adds its change in size.
 */
import { OvlError } from "../base/errors.ts"
import { KEY_QUOTA } from "../base/matched-texts.ts"
import { KeyedQueue } from "../base/keyed-queue.ts"
import { forEachInSlices } from "../linux/runtime/slices.ts"
import { kvKey, tenantKeysPrefix } from "../model/store/keys.ts"
import type { AppliedCommand } from "./state/applied-command.ts"
import { bytesOf, countEntry, type KeySizes } from "./state/key-sizes.ts"
import type { StateReader } from "./state/state-reader.ts"
import type { PinnedView } from "./state/views.ts"
import type { Entry, KvVerb } from "./store.ts"

interface Tally {
  sizes: KeySizes
  /** The revision at which the owner's keys were counted. Only later commands change `sizes`. */
  since: number
  /** Resolves when the count has finished. Until then `sizes` is incomplete. */
  counted: Promise<void>
}

/** The admitted writes of an owner that are not applied yet, and all bytes that they write. */
interface Pending {
  writes: Set<Promise<unknown>>
  bytes: number
}

export class KeyQuotas {
  /** The key counts and sizes by folder, only for folders that have keys. */
  readonly #tallies = new Map<string, Tally>()
  readonly #pending = new Map<string, Pending>()
  readonly #admissions = new KeyedQueue()

  constructor(
    private readonly reader: StateReader,
    private readonly openView: () => PinnedView,
  ) {}

  applied({ growth, revision }: AppliedCommand): void {
    if (this.#tallies.size === 0) return
    for (const [innermost, { keys, kvBytes }] of growth ?? [])
      for (const folder of foldersOf(innermost)) {
        const tally = this.#tallies.get(folder)
        if (!tally || revision <= tally.since) continue
        tally.sizes.keys += keys
        tally.sizes.kvBytes += kvBytes
        if (keys < 0 && !this.#hasKeys(folder)) this.#tallies.delete(folder)
      }
  }

  /** Forgets all key counts. Call this when a snapshot has replaced the state. */
  clear(): void {
    this.#tallies.clear()
  }

  /**
   * Returns the number and total size of the owner's keys. Errors: those of opening and reading a view of the store.
   */
  async sizesOf(owner: string): Promise<KeySizes> {
    const folder = folderOf(owner)
    while (this.#tallies.has(folder) || this.#hasKeys(folder)) {
      const tally = this.#tallies.getOrInsertComputed(folder, () => this.#count(folder))
      await tally.counted
      if (this.#tallies.get(folder) === tally) return { ...tally.sizes }
    }
    return { keys: 0, kvBytes: 0 }
  }

  /**
   * Calls `write` unless the verbs make an owner's keys grow beyond its quota. The check is exact on the leader,
   * because all writes pass through it. Errors: quota_exceeded (conflict).
   */
  async within<T>(quotas: ReadonlyMap<string, number>, verbs: KvVerb[], write: () => Promise<T>): Promise<T> {
    const done = Promise.withResolvers<void>()
    try {
      // Owners are admitted in sorted order, so that no two transactions wait for each other.
      for (const owner of [...quotas.keys()].sort())
        await this.#admissions.run(owner, () => this.#admit(owner, quotas.get(owner)!, verbs, done.promise))
      return await write()
    } finally {
      done.resolve()
    }
  }

  /**
   * Admits a write under the owner's quota, or throws. Far below the quota, writes do not wait for each other. Near
   * the quota, a write waits until the earlier writes are applied.
   */
  async #admit(owner: string, maxBytes: number, verbs: KvVerb[], done: Promise<void>): Promise<void> {
    const bytes = sumOf(
      owner,
      verbs.filter((verb) => "value" in verb),
    )
    // Read the pending bytes before the owner's total: a write moves from pending to the total when it is applied, and
    // must not be missed.
    const { writes = [], bytes: pendingBytes = 0 } = this.#pending.get(owner) ?? {}
    if ((await this.sizesOf(owner)).kvBytes + pendingBytes + bytes > maxBytes) {
      await Promise.all(writes)
      const { kvBytes } = await this.sizesOf(owner)
      const growth = this.#growthOf(owner, verbs)
      if (growth > 0 && kvBytes + growth > maxBytes) throw quotaExceeded(owner, maxBytes, kvBytes)
    }
    const pending = this.#pending.getOrInsert(owner, { writes: new Set(), bytes: 0 })
    pending.writes.add(done)
    pending.bytes += bytes
    void done.then(() => {
      pending.writes.delete(done)
      pending.bytes -= bytes
      if (pending.writes.size === 0) this.#pending.delete(owner)
    })
  }

  /**
   * Returns the bytes by which the verbs would grow the owner's keys. It assumes that every condition holds, since
   * another write may make it true first. The deletion of a tree is not deducted.
   */
  #growthOf(owner: string, verbs: KvVerb[]): number {
    const written = new Map<string, Pick<Entry, "key" | "value"> | null>()
    for (const verb of verbs) {
      if ("value" in verb) written.set(verb.key, verb)
      else if (verb.verb === "delete" || verb.verb === "delete-cas") written.set(verb.key, null)
    }
    const before = [...written.keys()].flatMap((key) => this.reader.entry(key) ?? [])
    const after = [...written.values()].filter((entry) => entry !== null)
    return sumOf(owner, after) - sumOf(owner, before)
  }

  #count(folder: string): Tally {
    const view = this.openView()
    const sizes = { keys: 0, kvBytes: 0 }
    const since = view.reader.header().revision
    const counted = forEachInSlices(entriesOf(view, folder), (entry) => countEntry(sizes, entry, 1))
      .catch((error) => {
        this.#tallies.delete(folder)
        throw error
      })
      .finally(() => view.close())
    return { sizes, since, counted }
  }

  #hasKeys(folder: string): boolean {
    return this.reader.names(folder, "").next().done !== true
  }
}

/** Yields the entries with the prefix. Errors: view_expired, as when the store is closed between two slices. */
function* entriesOf(view: PinnedView, prefix: string): Generator<Entry> {
  for (const entry of view.reader.entries(prefix)) {
    yield entry
    view.checkOpen()
  }
}

function folderOf(owner: string): string {
  return kvKey(owner.endsWith("/") ? owner : tenantKeysPrefix(owner))
}

/** Yields each folder on a path, the outermost first. */
function* foldersOf(path: string): Generator<string> {
  for (let at = path.indexOf("/"); at >= 0; at = path.indexOf("/", at + 1)) yield path.slice(0, at + 1)
}

function sumOf(owner: string, entries: Pick<Entry, "key" | "value">[]): number {
  return entries.reduce((sum, entry) => sum + (entry.key.startsWith(folderOf(owner)) ? bytesOf(entry) : 0), 0)
}

function quotaExceeded(owner: string, maxBytes: number, bytes: number): OvlError {
  const problem = `${KEY_QUOTA} is ${maxBytes} bytes, of which ${bytes} are in use`
  if (owner.endsWith("/")) return new OvlError("quota_exceeded", `prefix ${owner}: ${problem}`, { hint: "delete some" })
  return new OvlError("quota_exceeded", `tenant ${owner}: ${problem}`, {
    hint: "delete some, or have an administrator raise it with `ovl tenant update`",
  })
}
