/**
 * Recognises queries that a resolver library only sends because of the `search` domains in resolv.conf(5). Where `web`
 * has no AAAA record, glibc continues with `web.corp.example`, and a wildcard record there would send the workload to
 * an unrelated address.
 */
import type { Clock } from "../base/clock.ts"

/** The next query of a search follows within milliseconds, unless an answer was lost. */
const FOLLOW_UP_MS = 5_000
const EMPTY_ANSWERS_MAX = 4_096

export class SearchListQueries {
  readonly #clock: Clock
  readonly #domains: () => readonly string[]
  /** `<client> <type> <name>`, with the end of FOLLOW_UP_MS, oldest first. */
  readonly #emptyAnswers = new Map<string, number>()

  /** `domains`: the search domains of the host's resolv.conf, which workloads have too. */
  constructor(clock: Clock, domains: () => readonly string[]) {
    this.#clock = clock
    this.#domains = domains
  }

  /** Call when a workload's name was answered without a record of this type. */
  noteEmptyAnswer(client: string, name: string, type: number): void {
    const key = `${client} ${type} ${name}`
    this.#emptyAnswers.delete(key)
    for (const oldest of this.#emptyAnswers.keys()) {
      if (this.#emptyAnswers.size < EMPTY_ANSWERS_MAX) break
      this.#emptyAnswers.delete(oldest)
    }
    this.#emptyAnswers.set(key, this.#clock.monotonic() + FOLLOW_UP_MS)
  }

  /** Whether the name is that of a recent empty answer to the same client, with a search domain appended. */
  isFollowUp(client: string, name: string, type: number): boolean {
    return this.#domains().some((domain) => {
      const suffix = `.${domain.toLowerCase().replace(/\.$/, "")}`
      if (!name.endsWith(suffix)) return false
      const key = `${client} ${type} ${name.slice(0, -suffix.length)}`
      return (this.#emptyAnswers.get(key) ?? 0) > this.#clock.monotonic()
    })
  }
}
