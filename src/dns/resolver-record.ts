/**
 * Judges one of the host's resolvers by the outcomes of the queries that workloads have sent anyway. A query also fails
 * if only the name's own servers are dead, so most outcomes count only when several domains agree.
 */

/** `unreachable` means that the kernel or an ICMP error has refused the query, whatever its name was. */
export type ResolverOutcome = "answered" | "unreachable" | "silent" | "refused" | "failed"
type BadOutcome = Exclude<ResolverOutcome, "answered">

export interface ResolverEvidence {
  outcome: ResolverOutcome
  /** The last two labels of the queried name. Names that share them may depend on the same servers. */
  domain: string
  /** The tenant of the workload; undefined for `default`. */
  tenant: string | undefined
}

/** `suspect` means that queries fail, but their names may be at fault. */
export type ResolverVerdict =
  { state: "unused" } | { state: "working" } | { state: "suspect" | "failing"; outcome: BadOutcome }

/** The number of failed queries, and of independent domains among them, from which the resolver is at fault. */
const WITNESSES_MIN = 3
/** A resolver that works gives up on a dead domain within about this time, and answers with SERVFAIL. */
export const SILENCE_MIN_MS = 10_000
/** Failures are forgotten when no query has failed for this time. */
export const FAILURES_KEPT_MS = 60_000
const DOMAINS_MAX = 64

interface Failures {
  outcome: BadOutcome
  /** The number of queries, and the times of the first and the last. */
  count: number
  firstAt: number
  lastAt: number
  /** The tenant that has asked for each domain. */
  domains: Map<string, string | undefined>
}

export class ResolverRecord {
  /** The domains that the resolver has answered most recently. */
  readonly #answered = new Set<string>()
  /** The failures since the last answer, by their outcome. */
  readonly #failures = new Map<BadOutcome, Failures>()
  #isWorking = false

  /** `now` is a time of the monotonic clock, here and in `verdict`. */
  add({ outcome, domain, tenant }: ResolverEvidence, now: number): void {
    this.#isWorking = outcome === "answered"
    if (outcome === "answered") {
      this.#failures.clear()
      this.#answered.delete(domain)
      this.#answered.add(domain)
      for (const oldest of this.#answered) if (this.#answered.size > DOMAINS_MAX) this.#answered.delete(oldest)
      return
    }
    this.#forgetOldFailures(now)
    if (outcome === "refused" || outcome === "failed") this.#failures.delete("silent")
    if (outcome !== "unreachable") this.#failures.delete("unreachable")
    const failures = this.#failures.getOrInsert(outcome, {
      outcome,
      count: 0,
      firstAt: now,
      lastAt: now,
      domains: new Map(),
    })
    failures.count++
    failures.lastAt = now
    // A tenant counts with one domain, so that it can neither raise the warning nor crowd out other evidence.
    const hasCounted = tenant !== undefined && failures.domains.values().some((each) => each === tenant)
    if (hasCounted || failures.domains.has(domain) || failures.domains.size >= DOMAINS_MAX) return
    failures.domains.set(domain, tenant)
  }

  verdict(now: number): ResolverVerdict {
    this.#forgetOldFailures(now)
    const all = [...this.#failures.values()]
    const proven = all.find((each) => this.#provesFault(each))
    if (proven) return { state: "failing", outcome: proven.outcome }
    const [first] = all
    if (first) return { state: "suspect", outcome: first.outcome }
    return { state: this.#isWorking ? "working" : "unused" }
  }

  #forgetOldFailures(now: number): void {
    for (const { outcome, lastAt } of this.#failures.values())
      if (now - lastAt >= FAILURES_KEPT_MS) this.#failures.delete(outcome)
  }

  #provesFault({ outcome, count, firstAt, lastAt, domains }: Failures): boolean {
    if (count < WITNESSES_MIN) return false
    if (outcome === "unreachable") return true
    // SERVFAIL is the correct answer for a broken domain, so it counts only for domains that have worked before.
    const witnesses = [...domains.keys()].filter((domain) => outcome !== "failed" || this.#answered.has(domain))
    if (witnesses.length >= WITNESSES_MIN) return true
    // The workloads of a node may use fewer domains. A long silence on all that have ever worked counts then.
    const isLost = (domain: string) => domains.has(domain) && domains.get(domain) === undefined
    const hasLostAll = this.#answered.size > 0 && this.#answered.values().every(isLost)
    return outcome === "silent" && hasLostAll && lastAt - firstAt >= SILENCE_MIN_MS
  }
}
