/** Tells the names that a program has asked for from those that its resolver library derives by the search list. */
import type { Clock } from "../base/clock.ts"
import { RecentKeys } from "./recent-keys.ts"

/** A library tries the next name of its search list within this time after an answer. */
const NEXT_NAME_MS = 2_000
const NAMES_MAX = 4_096

export class SearchNoise {
  /** The recent names, each as `<client> <name>`, that ovl has refused, and that a resolver has not found. */
  readonly #refused: RecentKeys
  readonly #notFound: RecentKeys

  /** `domains` returns the search domains of the host, which workloads inherit. */
  constructor(
    clock: Clock,
    private readonly domains: () => readonly string[],
  ) {
    this.#refused = new RecentKeys(clock, NEXT_NAME_MS, NAMES_MAX)
    this.#notFound = new RecentKeys(clock, NEXT_NAME_MS, NAMES_MAX)
  }

  noteRefused(client: string, name: string): void {
    this.#refused.add(`${client} ${name}`)
  }

  noteNotFound(client: string, name: string): void {
    this.#notFound.add(`${client} ${name}`)
  }

  /**
   * Returns true if a refused name is a search domain behind a name that was just refused, or behind an allowed name
   * that exists. `nas.corp.example` is never noise, since a single label is meant to be completed.
   */
  includes(client: string, name: string, isAllowed: (name: string) => boolean): boolean {
    return this.domains().some((domain) => {
      const suffix = `.${domain.toLowerCase().replace(/\.$/, "")}`
      const stem = name.slice(0, -suffix.length)
      if (!name.endsWith(suffix) || !stem.includes(".")) return false
      return this.#refused.has(`${client} ${stem}`) || (isAllowed(stem) && !this.#notFound.has(`${client} ${stem}`))
    })
  }
}
