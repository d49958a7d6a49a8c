/** Compares the size of etcd's database with its quota, and compacts its history if that was asked for. */
import { asOvlError, messageOf } from "../../base/errors.ts"
import { gauge, type Measure } from "../../base/measures.ts"
import type { EtcdContext } from "./context.ts"
import { AUTO_COMPACTION, FREE_SPACE, isOutage, warning } from "./errors.ts"
import type { Problem } from "../../model/problem.ts"

/** Shares of the quota from which a missing compaction, and the size itself, are reported. */
const UNCOMPACTED_SHARE = 0.25
const LOW_SPACE_SHARE = 0.8
/** The time after which a compaction counts as overdue: twice the longest interval of etcd's periodic compaction. */
const COMPACTION_OVERDUE_MS = 7_200_000
/** The quota of an etcd member whose `--quota-backend-bytes` is 0 or missing. */
const DEFAULT_QUOTA_BYTES = 2 ** 31
/** A refusal costs a login, so a compaction that etcd has refused is tried again only after this time. */
const REFUSED_RETRY_MS = 60_000
/** A revision below every compacted one. Compacting to it makes etcd check the permission and change nothing. */
const NO_REVISION = "-1"

export class SpaceMonitor {
  problems: Problem[] = []
  measures: Measure[] = []
  /** The revision up to which etcd has compacted, and when this server first saw that. */
  #compacted = { revision: 0, at: 0 }
  /**
   * The etcd revision up to which this server will compact next, and the time at which it was etcd's current revision.
   */
  #next: { revision: string; at: number } | null = null
  #mayCompact = false
  #refusal: { problem: Problem; at: number } | null = null

  constructor(
    private readonly context: EtcdContext,
    private readonly compactAfterMs: number | undefined,
  ) {}

  async check(isLeader: boolean): Promise<void> {
    const compaction = await this.#checkCompaction(isLeader)
    const size = await this.#measure().catch((thrown) => [
      warning(
        "etcd_space_low",
        `size of etcd is unknown: ${messageOf(thrown)}`,
        "let this server read etcd's /metrics",
      ),
    ])
    this.problems = [...compaction, ...size]
  }

  async #checkCompaction(isLeader: boolean): Promise<Problem[]> {
    const { clock } = this.context
    if (this.compactAfterMs === undefined) return []
    const retryMs = Math.min(this.compactAfterMs, REFUSED_RETRY_MS)
    if (this.#refusal && clock.monotonic() - this.#refusal.at < retryMs) return [this.#refusal.problem]
    this.#refusal = null
    try {
      // Every server tests its permission to compact at its start, and not only when its first compaction is due.
      if (!this.#mayCompact) await this.#compactTo(NO_REVISION)
      this.#mayCompact = true
      if (isLeader) await this.#compactIfDue(this.compactAfterMs)
      return []
    } catch (thrown) {
      const error = asOvlError(thrown)
      const hint = error.message.includes("permission denied")
        ? `this etcd lets only its role root compact: remove --store-compact, and ${AUTO_COMPACTION}`
        : error.hint
      const problem = warning("etcd_not_compacted", `--store-compact cannot compact: ${error.message}`, hint)
      if (isOutage(error)) return [problem]
      this.#mayCompact = false
      this.#refusal = { problem, at: clock.monotonic() }
      return [problem]
    }
  }

  async #compactIfDue(afterMs: number): Promise<void> {
    const { gateway, keys, clock } = this.context
    if (this.#next && clock.monotonic() - this.#next.at < afterMs) return
    if (this.#next) await this.#compactTo(this.#next.revision)
    this.#next = { revision: (await gateway.range(keys.head)).revision, at: clock.monotonic() }
  }

  /**
   * Compacts etcd's history. A refused revision is ignored: another user has compacted further, or etcd was restored.
   */
  async #compactTo(revision: string): Promise<void> {
    await this.context.gateway
      .call("kv/compaction", { revision })
      .catch((thrown) => messageOf(thrown).includes("required revision") || Promise.reject(thrown))
  }

  async #measure(): Promise<Problem[]> {
    const text = await this.context.gateway.metrics()
    const metric = (name: string) => Number(new RegExp(`^etcd_${name} (.+)$`, "m").exec(text)?.[1])
    if (metric("server_is_leader") === 0) void this.context.gateway.preferLeader()
    const size = metric("mvcc_db_total_size_in_bytes")
    if (Number.isNaN(size)) throw new Error("its metrics lack etcd_mvcc_db_total_size_in_bytes")
    // A negative quota means no limit; its share is then negative and causes no warning.
    const quota = metric("server_quota_backend_bytes") || DEFAULT_QUOTA_BYTES
    const share = size / quota
    this.measures = [
      gauge("ovl_etcd_database_bytes", "Size of etcd's database, free pages included", size),
      gauge("ovl_etcd_quota_bytes", "Size at which etcd refuses writes", quota),
    ]
    const use = `etcd uses ${Math.round(100 * share)} % of its quota of ${Math.round(quota / 2 ** 20)} MiB`
    const problems: Problem[] = []
    if (this.#isOverdue(metric("debugging_mvcc_compact_revision")) && share >= UNCOMPACTED_SHARE) {
      // `--store-compact` is not suggested if etcd has authentication: since etcd 3.5.28 and 3.6.9 only root may
      // compact.
      const ownOption = this.context.gateway.hasLogin ? "" : "; or start ovl's servers with `--store-compact 1h`"
      const hint = AUTO_COMPACTION + ownOption
      problems.push(warning("etcd_not_compacted", `${use}, and its history is not compacted`, hint))
    }
    if (share >= LOW_SPACE_SHARE) problems.push(warning("etcd_space_low", use, FREE_SPACE))
    return problems
  }

  #isOverdue(revision: number): boolean {
    const now = this.context.clock.monotonic()
    if (revision !== this.#compacted.revision) this.#compacted = { revision, at: now }
    return this.compactAfterMs === undefined && (revision <= 0 || now - this.#compacted.at > COMPACTION_OVERDUE_MS)
  }
}
