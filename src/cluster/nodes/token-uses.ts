/**
 * Records when tokens are used for the API. No request waits for that. A server without a leader keeps the uses in memory,
 * and stores them when it has one again.
 */
import { Job, type JobResult } from "../../base/job.ts"
import type { TokenRecord } from "../../model/node.ts"
import { recordKey } from "../../model/resources.ts"
import { type ClusterContext, timestamp } from "../context.ts"
import { versionedRecord, writeRecord } from "../records.ts"
import { type Decision, NO_CHANGE, TOKENS_LOCK } from "../transactions.ts"

/** The least time between two writes for one token. */
export const TOKEN_USE_INTERVAL_MS = 3_600_000
const RETRY_MS = 5_000

export class TokenUses {
  readonly #context: ClusterContext
  /** The times that are not stored yet, by the id of a valid token. */
  readonly #pending = new Map<string, string>()
  /** The tokens that were accepted since the leader was lost. */
  readonly #warned = new Set<string>()
  readonly #job: Job

  constructor(context: ClusterContext) {
    this.#context = context
    this.#job = new Job(context.clock, RETRY_MS, () => this.#store().catch(() => "again"))
  }

  record(token: TokenRecord): void {
    const { clock } = this.#context
    this.#warnWithoutLeader(token.id)
    if (this.#pending.has(token.id) || !isDue(token, clock.now())) return
    this.#pending.set(token.id, timestamp(clock))
    this.#job.request()
  }

  /** With a use that is not stored yet. */
  current(token: TokenRecord): TokenRecord {
    const lastUsed = this.#pending.get(token.id)
    return lastUsed ? { ...token, lastUsed } : token
  }

  close(): void {
    this.#job.close()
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
      this.#pending.delete(id)
    }
    return "done"
  }

  /** The comparison keeps the write from bringing back a token that is revoked meanwhile. */
  #decide(id: string, lastUsed: string): Decision<null> {
    const { value: token, modRevision } = versionedRecord(this.#context.store, "tokens", id)
    if (!token || !isDue(token, Date.parse(lastUsed))) return NO_CHANGE
    const compare = [{ key: recordKey("tokens", id), modRevision }]
    return { compare, operations: writeRecord("tokens", { ...token, lastUsed }), result: null }
  }
}

function isDue({ lastUsed }: TokenRecord, now: number): boolean {
  return !lastUsed || now - Date.parse(lastUsed) >= TOKEN_USE_INTERVAL_MS
}
