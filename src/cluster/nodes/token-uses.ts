/**
 * Records when tokens are used for the API. No request waits for the store. A server without a leader keeps the uses in
 * a file, and stores them when it has a leader again.
 */
import { Job, type JobResult } from "../../base/job.ts"
import type { TokenRecord } from "../../model/nodes/node.ts"
import { type ClusterContext, timestamp } from "../context.ts"
import { versionedRecord, writeRecord } from "../records.ts"
import { type Decision, NO_CHANGE, TOKENS_LOCK } from "../transactions.ts"

/** The minimum time between two writes of the same token's last use. */
export const TOKEN_USE_INTERVAL_MS = 3_600_000
const RETRY_MS = 5_000
/** While there is a leader, a use is written to the file only if the store has not taken it within this time. */
const SAVE_DELAY_MS = 1_000

/** Times of use, by token id. */
type Uses = Record<string, string>

/** Opens the file of the uses that are not stored yet. `content` returns what to write, or null to remove the file. */
export type OpenUsesFile = (content: () => Uses | null) => {
  load(): Uses | null
  changed(delayMs: number): void
  close(): void
}

export class TokenUses {
  readonly #context: ClusterContext
  /** The times of use that are not stored yet, by token id. */
  readonly #pending: Map<string, string>
  readonly #file: ReturnType<OpenUsesFile> | undefined
  /** The ids of the tokens that were accepted, and logged with a warning, since the leader was lost. */
  readonly #warned = new Set<string>()
  readonly #job: Job

  constructor(context: ClusterContext, openFile?: OpenUsesFile) {
    this.#context = context
    this.#job = new Job(() => this.#store().catch(() => "again"), { retry: { clock: context.clock, ms: RETRY_MS } })
    this.#file = openFile?.(() => (this.#pending.size > 0 ? Object.fromEntries(this.#pending) : null))
    this.#pending = new Map(Object.entries(this.#file?.load() ?? {}))
    if (this.#pending.size > 0) this.#job.request()
  }

  record(token: TokenRecord): void {
    const { clock, replication } = this.#context
    this.#warnWithoutLeader(token.id)
    if (!isDue(this.current(token), clock.now())) return
    this.#pending.set(token.id, timestamp(clock))
    this.#file?.changed(replication.status().leader === null ? 0 : SAVE_DELAY_MS)
    this.#job.request()
  }

  /** Returns the token's record with `lastUsed` updated by a use that is not stored yet. */
  current(token: TokenRecord): TokenRecord {
    const lastUsed = this.#pending.get(token.id)
    return lastUsed ? { ...token, lastUsed } : token
  }

  close(): void {
    this.#job.close()
    this.#file?.close()
  }

  #warnWithoutLeader(id: string): void {
    const { replication, log } = this.#context
    if (replication.status().leader !== null) this.#warned.clear()
    else if (!this.#warned.has(id)) {
      this.#warned.add(id)
      log.warn("accepted a token without a leader; it may have been revoked", { id })
    }
  }

  async #store(): Promise<JobResult> {
    const { replication, transactions } = this.#context
    for (const [id, lastUsed] of this.#pending) {
      if (this.#job.isClosed || replication.status().leader === null) return "again"
      await transactions.run([TOKENS_LOCK], () => this.#decide(id, lastUsed))
      if (this.#pending.get(id) === lastUsed) this.#pending.delete(id)
      this.#file?.changed(SAVE_DELAY_MS)
    }
    return "done"
  }

  /**
   * Decides the write of a token's last use. The comparison keeps the write from restoring a token that is revoked
   * meanwhile.
   */
  #decide(id: string, lastUsed: string): Decision<null> {
    const { value: token, unchanged } = versionedRecord(this.#context.store, "tokens", id)
    if (!token || !isDue(token, Date.parse(lastUsed))) return NO_CHANGE
    // Another server may have stored a later use while this one was down.
    const storedMs = Date.parse(token.lastUsed ?? "")
    if (storedMs > Date.parse(lastUsed) && storedMs <= this.#context.clock.now()) return NO_CHANGE
    return { compare: [unchanged], operations: writeRecord("tokens", { ...token, lastUsed }), result: null }
  }
}

/**
 * Whether a use at `now` should be stored. A stored use in the future was recorded under a wrong clock, and must not
 * hide later uses.
 */
function isDue({ lastUsed }: TokenRecord, now: number): boolean {
  return !lastUsed || Math.abs(now - Date.parse(lastUsed)) >= TOKEN_USE_INTERVAL_MS
}
