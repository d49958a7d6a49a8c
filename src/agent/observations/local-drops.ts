/**
 * Tells whether this host may have lost a probe itself, for want of a resource. The kernel drops such packets without an
 * error, so `isShortage` does not find them.
 */
import type { Clock } from "../../base/clock.ts"
import type { Diagnostics } from "../../kernel/kernel.ts"
import { isShortage } from "../../linux/errno.ts"
import { conntrackFull } from "../../model/diagnostics/drop-causes.ts"
import { HOST_NAMESPACE, type NamespacePath } from "../../model/kernel/dataplane.ts"

/** Probes that fail together share one reading of the host. */
const READING_KEPT_MS = 1_000
/** Entries of a full table expire all the time, so it counts as full from this share on. */
const FULL_SHARE = 0.99
/** These shortages drop packets in every namespace. */
const COMMON_SHORTAGES = ["neighbours_full", "memory_low"]

export interface LocalDropsOptions {
  clock: Pick<Clock, "monotonic">
  kernel: { diagnostics: Pick<Diagnostics, "shortages" | "sysctl"> }
}

export class LocalDrops {
  readonly #reasons = new Map<NamespacePath, string | null>()
  #readAt = Number.NEGATIVE_INFINITY

  constructor(private readonly deps: LocalDropsOptions) {}

  /** Returns why a probe that was sent from the namespace and got no answer proves nothing, or null. */
  reason(ns: NamespacePath = HOST_NAMESPACE): string | null {
    const now = this.deps.clock.monotonic()
    if (now - this.#readAt >= READING_KEPT_MS) {
      this.#reasons.clear()
      this.#readAt = now
    }
    return this.#reasons.getOrInsertComputed(ns, () => this.#read(ns))
  }

  #read(ns: NamespacePath): string | null {
    const { diagnostics } = this.deps.kernel
    const common = diagnostics.shortages().find(({ code }) => COMMON_SHORTAGES.includes(code))
    if (common) return common.text
    // Each namespace has its own table of tracked connections.
    const read = (name: string) => Number(diagnostics.sysctl(ns, `net.netfilter.nf_conntrack_${name}`))
    try {
      return conntrackFull({ count: read("count"), max: read("max") }, FULL_SHARE)?.text ?? null
    } catch (error) {
      return isShortage(error) ? "the daemon lacks the resources to read its host" : null
    }
  }
}
