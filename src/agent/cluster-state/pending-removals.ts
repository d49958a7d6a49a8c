/**
 * Endpoints that this node has removed, and that the cluster or the saved copy of the cluster state may still have.
 * Their ids are kept on disk, so that neither a reconcile nor a restart brings them back. They are removed from the
 * cluster as soon as a server answers.
 */
import { asOvlError, OvlError } from "../../base/errors.ts"
import { Job, type JobResult } from "../../base/job.ts"
import { ENDPOINTS_PER_CALL_MAX } from "../../base/limits.ts"
import * as z from "zod"
import type { Cluster } from "../../cluster/cluster.ts"
import type { EndpointRecord } from "../../model/endpoints/endpoint.ts"
import type { AgentContext } from "../components.ts"
import { STATE_FILES } from "../host/data-files.ts"
import type { StateFile, StateFiles } from "../host/state-file.ts"

const PENDING_REMOVALS_MAX = 16_384
const REMOVALS_RETRY_MS = 1_000
/** With a delay, no other request waits for the file. */
const SAVE_DELAY_MS = 10

export const removalsFileSchema = z.object({ format: z.literal(1), clusterId: z.string(), ids: z.array(z.string()) })

interface PendingRemoval {
  /**
   * Until this time of the monotonic clock a server may still create the endpoint. An earlier removal deletes the
   * endpoint if it already exists, and is repeated after this time.
   */
  settledAt: number
  /** Revision of the final removal from the cluster; null: not removed yet. */
  removedAt: number | null
}

export interface PendingRemovalsOptions extends Pick<AgentContext, "clusterId" | "clock" | "log"> {
  stateFiles: StateFiles
  cluster: Pick<Cluster, "removeEndpoints">
  /** The node's `ClusterStateCache`, or null on a server that starts from its own store. */
  cache: { changed(onSaved: () => void): void; commit(options: { restricts: true }): Promise<void> } | null
}

export class PendingRemovals {
  readonly #entries = new Map<string, PendingRemoval>()
  /** Ids of endpoints that the cluster has removed, and that the saved cluster state may still have. */
  readonly #unsaved = new Set<string>()
  /** The id of the last endpoint that ended with its namespace, by path, while the saved cluster state may have it. */
  readonly #ended = new Map<string, string>()
  readonly #file: StateFile<z.infer<typeof removalsFileSchema>>
  readonly #sending: Job
  #warned = false

  constructor(private readonly options: PendingRemovalsOptions) {
    this.#sending = new Job(() => this.#sendAll(), { retry: { clock: options.clock, ms: REMOVALS_RETRY_MS } })
    const { stateFiles, clusterId } = options
    const content = () => ({ format: 1 as const, clusterId, ids: [...this.#entries.keys(), ...this.#unsaved] })
    this.#file = stateFiles.open(STATE_FILES.withdrawn, removalsFileSchema, { content })
    const saved = this.#file.load()
    if (saved?.clusterId !== clusterId) return
    for (const id of saved.ids) this.#entries.set(id, { settledAt: 0, removedAt: null })
  }

  /**
   * Whether the file of pending removals was damaged. Earlier removals may then be unknown, so the cached cluster state
   * may lack endpoints that the cluster has.
   */
  get isDamaged(): boolean {
    return this.#file.isDamaged
  }

  get size(): number {
    return this.#entries.size
  }

  has(id: string): boolean {
    return this.#entries.has(id)
  }

  /**
   * Queues the removal of endpoints, and saves the queue to disk before returning. `delayMs` is how long a server may
   * still create the endpoints. Throws `withdrawals_full` (unavailable) or the system's error; then nothing was added.
   * Without `needsDisk`, the file is only marked as changed.
   */
  add(ids: readonly string[], delayMs = 0, { needsDisk = true } = {}): void {
    const added = ids.filter((id) => !this.#entries.has(id))
    if (this.#entries.size + added.length > PENDING_REMOVALS_MAX)
      throw new OvlError("withdrawals_full", `too many removed endpoints wait for a server: ${this.#entries.size}`, {
        hint: "wait until a server answers: ovl status",
      })
    const settledAt = this.options.clock.monotonic() + delayMs
    for (const id of added) this.#entries.set(id, { settledAt, removedAt: null })
    try {
      if (needsDisk) this.#file.save()
      // Endpoints can still be removed while the daemon stops, and a closed file ignores `changed`.
      else if (this.#file.isClosed) this.#file.trySave()
      else this.#file.changed()
    } catch (error) {
      for (const id of added) this.#entries.delete(id)
      throw error
    }
    this.#sending.request(REMOVALS_RETRY_MS)
  }

  /** Removes all pending endpoints from the cluster. Never throws; failures are retried. */
  send(): Promise<unknown> {
    // Share a running attempt: an attach waits for this, and has no time for two calls that no server answers.
    return this.#sending.running ?? this.#sending.run()
  }

  /** Completes the removals up to `revision`. Call when the cluster state has reached it. */
  clusterStateReached(revision: number): void {
    const complete: string[] = []
    for (const [id, { removedAt }] of this.#entries) if (removedAt !== null && removedAt <= revision) complete.push(id)
    if (complete.length === 0) return
    for (const id of complete) this.#entries.delete(id)
    if (this.options.cache) void this.keepUntilSaved(complete)
    else this.#file.changed()
  }

  /**
   * Keeps the ids on disk until the saved cluster state lacks their endpoints, which costs less than a write of the
   * whole state. Call it after the endpoints have left the cluster state. Resolves when no restart can bring them
   * back. Never rejects.
   */
  async keepUntilSaved(ids: readonly string[]): Promise<void> {
    const { cache } = this.options
    if (!cache) return
    for (const id of ids) this.#unsaved.add(id)
    cache.changed(() => {
      for (const id of ids) this.#unsaved.delete(id)
      this.#file.changed(SAVE_DELAY_MS)
    })
    this.#file.changed(SAVE_DELAY_MS)
    if (this.#unsaved.size > PENDING_REMOVALS_MAX) return cache.commit({ restricts: true })
    await this.#file.commit().catch(() => cache.commit({ restricts: true }))
  }

  /**
   * Remembers endpoints that were removed together with their namespace. They need no write, because a
   * restart can bring them back only if a new namespace gets the same path.
   */
  namespacesEnded(endpoints: readonly Pick<EndpointRecord, "id" | "netns">[]): void {
    const { cache } = this.options
    if (!cache) return
    for (const { id, netns } of endpoints) {
      if (!netns) continue
      this.#ended.set(netns, id)
      cache.changed(() => {
        if (this.#ended.get(netns) === id) this.#ended.delete(netns)
      })
    }
    if (this.#ended.size > PENDING_REMOVALS_MAX) void cache.commit({ restricts: true })
  }

  /** Resolves when no restart can put an ended endpoint into a new namespace at `netns`. Never rejects. */
  async forgetPredecessors(netns: string | null): Promise<void> {
    if (netns && this.#ended.has(netns)) await this.options.cache?.commit({ restricts: true })
  }

  close(): void {
    this.#sending.close()
    this.#file.close()
  }

  async #sendAll(): Promise<JobResult> {
    const now = this.options.clock.monotonic()
    const due = [...this.#entries].filter(([, each]) => each.removedAt === null)
    let removed = 0
    try {
      for (let start = 0; start < due.length; start += ENDPOINTS_PER_CALL_MAX) {
        const chunk = due.slice(start, start + ENDPOINTS_PER_CALL_MAX)
        const { revision } = await this.options.cluster.removeEndpoints(chunk.map(([id]) => id))
        for (const [, each] of chunk) {
          if (each.settledAt > now) continue
          each.removedAt = revision
          removed++
        }
      }
      if (removed > 0) this.options.log.info("reported removed endpoints", { count: removed })
      this.#warned = false
    } catch (error) {
      if (!this.#warned)
        this.options.log.warn("cannot report removed endpoints, will retry", { why: asOvlError(error).message })
      this.#warned = true
    }
    return this.#entries.values().some((each) => each.removedAt === null) ? "again" : "done"
  }
}
