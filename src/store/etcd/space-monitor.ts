/** Compares the size of etcd's database with its quota, and compacts its history if that was asked for. */
import { messageOf } from "../../base/errors.ts"
import { gauge, type Measure } from "../../base/measures.ts"
import type { Problem } from "../../model/node.ts"
import type { EtcdContext } from "./context.ts"
import { FREE_SPACE, warning } from "./errors.ts"

/** Shares of the quota from which a missing compaction, and the size itself, are reported. */
const UNCOMPACTED_SHARE = 0.25
const LOW_SPACE_SHARE = 0.8
/** Twice the longest interval of etcd's periodic compaction. */
const COMPACTION_OVERDUE_MS = 7_200_000
/** Of a member whose `--quota-backend-bytes` is 0 or missing. */
const DEFAULT_QUOTA_BYTES = 2 ** 31

export class SpaceMonitor {
  problems: Problem[] = []
  measures: Measure[] = []
  /** The revision up to which etcd has compacted, and when this server first saw that. */
  #compacted = { revision: 0, at: 0 }
  /** The revision for this server's next compaction, and when it was the current one. */
  #next: { revision: string; at: number } | null = null

  constructor(
    private readonly context: EtcdContext,
    private readonly compactAfterMs: number | undefined,
  ) {}

  async check(isLeader: boolean): Promise<void> {
    const compaction = await this.#compact(isLeader).catch((thrown) => [
      warning(
        "etcd_not_compacted",
        `cannot compact: ${messageOf(thrown)}`,
        "etcd may allow this to its root user only",
      ),
    ])
    const size = await this.#measure().catch((thrown) => [
      warning(
        "etcd_space_low",
        `size of etcd is unknown: ${messageOf(thrown)}`,
        "let this server read etcd's /metrics",
      ),
    ])
    this.problems = [...compaction, ...size]
  }

  async #compact(isLeader: boolean): Promise<Problem[]> {
    const { gateway, keys, clock } = this.context
    if (this.compactAfterMs === undefined || !isLeader) return []
    if (this.#next && clock.monotonic() - this.#next.at < this.compactAfterMs) return []
    // The revision is refused if another user has compacted further, or etcd was restored.
    if (this.#next)
      await gateway
        .call("kv/compaction", { revision: this.#next.revision })
        .catch((thrown) => messageOf(thrown).includes("required revision") || Promise.reject(thrown))
    this.#next = { revision: (await gateway.range(keys.head)).revision, at: clock.monotonic() }
    return []
  }

  async #measure(): Promise<Problem[]> {
    const text = await this.context.gateway.metrics()
    const metric = (name: string) => Number(new RegExp(`^etcd_${name} (.+)$`, "m").exec(text)?.[1])
    if (metric("server_is_leader") === 0) void this.context.gateway.preferLeader()
    const size = metric("mvcc_db_total_size_in_bytes")
    if (Number.isNaN(size)) throw new Error("its metrics lack etcd_mvcc_db_total_size_in_bytes")
    // A negative quota is none.
    const quota = metric("server_quota_backend_bytes") || DEFAULT_QUOTA_BYTES
    const share = size / quota
    this.measures = [
      gauge("ovl_etcd_database_bytes", "Size of etcd's database, free pages included", size),
      gauge("ovl_etcd_quota_bytes", "Size at which etcd refuses writes", quota),
    ]
    const use = `etcd uses ${Math.round(100 * share)} % of its quota of ${Math.round(quota / 2 ** 20)} MiB`
    const problems: Problem[] = []
    if (this.#isOverdue(metric("debugging_mvcc_compact_revision")) && share >= UNCOMPACTED_SHARE) {
      const hint = "start etcd with `--auto-compaction-retention=1h`, or ovl's servers with `--store-compact 1h`"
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
