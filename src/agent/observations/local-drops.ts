/**
 * Tells whether this host may have lost a probe itself, for want of a resource. The kernel drops such packets without an
 * error, so `isShortage` does not find them.
 */
import type { Clock } from "../../base/clock.ts"
import type { Diagnostics, Shortage } from "../../kernel/kernel.ts"
import { isShortage } from "../../linux/errno.ts"
import { conntrackFull, FULL_SHARE } from "../../model/diagnostics/drop-causes.ts"
import { HOST_NAMESPACE, type NamespacePath } from "../../model/kernel/dataplane.ts"

/** Probes that fail together share one reading of the host. */
const READING_KEPT_MS = 1_000
/** These shortages drop packets in every namespace. */
const COMMON_SHORTAGES = ["neighbours_full", "memory_low"]

export interface LocalDropsOptions {
  clock: Pick<Clock, "monotonic">
  kernel: { diagnostics: Pick<Diagnostics, "shortages" | "sysctl"> }
}

export class LocalDrops {
  readonly #conntrackReasons = new Map<NamespacePath, string | null>()
  #common: Shortage[] = []
  /** The time of the last reading at which the kernel had refused further neighbour entries. */
  #refusedAt = Number.NEGATIVE_INFINITY
  #readAt = Number.NEGATIVE_INFINITY

  constructor(private readonly deps: LocalDropsOptions) {}

  /** Returns why a probe that was sent from the namespace and got no answer proves nothing, or null. */
  reason(ns: NamespacePath = HOST_NAMESPACE): string | null {
    this.#refresh()
    return this.#common[0]?.text ?? this.#conntrackReason(ns)
  }

  /**
   * Call before connecting from the namespace. The returned function tells whether this host may have dropped the
   * attempt. It is stricter than `reason`, so that a lasting shortage does not hide a dead peer: the kernel must have
   * refused a neighbour entry meanwhile, and a lack of memory counts only as the error of a system call.
   */
  watch(ns: NamespacePath = HOST_NAMESPACE): () => boolean {
    const startedAt = this.deps.clock.monotonic()
    return () => {
      this.#refresh(startedAt)
      return this.#refusedAt > startedAt || this.#conntrackReason(ns) !== null
    }
  }

  /** Reads the host, unless the last reading is recent and later than `after`. */
  #refresh(after = Number.NEGATIVE_INFINITY): void {
    const now = this.deps.clock.monotonic()
    if (this.#readAt > Math.max(after, now - READING_KEPT_MS)) return
    const before = this.#common.find(({ refusals }) => refusals)?.refusals
    this.#common = this.deps.kernel.diagnostics.shortages().filter(({ code }) => COMMON_SHORTAGES.includes(code))
    if (this.#common.some(({ refusals }) => refusals && refusals !== before)) this.#refusedAt = now
    this.#conntrackReasons.clear()
    this.#readAt = now
  }

  #conntrackReason(ns: NamespacePath): string | null {
    return this.#conntrackReasons.getOrInsertComputed(ns, () => this.#readConntrack(ns))
  }

  #readConntrack(ns: NamespacePath): string | null {
    const { diagnostics } = this.deps.kernel
    // Each namespace has its own table of tracked connections.
    const read = (name: string) => Number(diagnostics.sysctl(ns, `net.netfilter.nf_conntrack_${name}`))
    try {
      return conntrackFull({ count: read("count"), max: read("max") }, FULL_SHARE)?.text ?? null
    } catch (error) {
      return isShortage(error) ? "the daemon lacks the resources to read its host" : null
    }
  }
}
