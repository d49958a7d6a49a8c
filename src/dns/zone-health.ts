/** Judges the servers of one forwarded zone by the queries that workloads have sent anyway. */
import type { Clock } from "../base/clock.ts"
import { FAILURES_KEPT_MS, type ResolverOutcome } from "./resolver-record.ts"

/** `loop` means that the server has itself asked ovl for a name of the zone. */
export type ZoneOutcome = ResolverOutcome | "loop"

export interface ZoneFailure {
  server: string
  outcome: Exclude<ZoneOutcome, "answered">
  /** The workload whose query has failed. */
  workload: string
  /** The time of the failure, on the monotonic clock. */
  at: number
}

export class ZoneHealth {
  /** The last failure and the time of the last answer, by server. */
  readonly #failures = new Map<string, ZoneFailure>()
  readonly #answeredAt = new Map<string, number>()

  constructor(private readonly clock: Clock) {}

  add(server: string, outcome: ZoneOutcome, workload: string): void {
    const at = this.clock.monotonic()
    if (outcome === "answered") this.#answeredAt.set(server, at)
    // A server with a loop still answers the names that it has, and its other failures follow from the loop.
    if (outcome !== "loop" && this.failureOf(server)?.outcome === "loop") return
    // A server without upstream, such as dnsmasq with `no-resolv`, refuses the names and types that it lacks.
    const isOfName = (outcome === "refused" || outcome === "failed") && this.#isRecent(this.#answeredAt.get(server))
    if (outcome === "answered" || isOfName) this.#failures.delete(server)
    else this.#failures.set(server, { server, outcome, workload, at })
  }

  failureOf(server: string): ZoneFailure | undefined {
    const failure = this.#failures.get(server)
    return this.#isRecent(failure?.at) ? failure : undefined
  }

  /** Returns the servers with the silent ones last. Other failures cost no time, so they do not change the order. */
  inOrder(servers: readonly string[]): string[] {
    const rank = (server: string) => Number(this.failureOf(server)?.outcome === "silent")
    return servers.toSorted((a, b) => rank(a) - rank(b))
  }

  #isRecent(at: number | undefined): boolean {
    return at !== undefined && this.clock.monotonic() - at < FAILURES_KEPT_MS
  }
}
