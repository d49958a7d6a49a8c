/** Parses the host's resolv.conf(5), and writes that of a workload. */
import type { Clock } from "../base/clock.ts"
import { RecentKeys } from "./recent-keys.ts"
import { isAddress } from "../model/addresses/ip.ts"

/** The maximum number of nameservers that the C library uses (MAXNS, resolv.h). */
const DNS_RESOLVERS_MAX = 3
/**
 * `timeout` in a workload's resolv.conf. Longer than DNS_FORWARD_TIMEOUT_MS, so that ovl's failure answer arrives
 * first.
 */
const DNS_CLIENT_TIMEOUT_S = 2

export interface ResolvConf {
  /** The nameservers' addresses, at most DNS_RESOLVERS_MAX. An IPv6 address may have a zone: `fe80::1%eth0`. */
  servers: string[]
  search: string[]
}

/**
 * Parses resolv.conf as the C library does: the last `search` or `domain` line counts, and unknown lines are ignored.
 */
export function parseResolvConf(text: string): ResolvConf {
  const servers: string[] = []
  let search: string[] = []
  for (const line of text.split("\n")) {
    const [word, ...rest] = line
      .replace(/[#;].*$/, "")
      .trim()
      .split(/\s+/)
    const [first = ""] = rest
    if (word === "nameserver" && isAddress(first.split("%")[0] ?? "") && servers.length < DNS_RESOLVERS_MAX)
      servers.push(first)
    if (word === "search" || word === "domain") search = word === "search" ? rest : rest.slice(0, 1)
  }
  return { servers, search }
}

/**
 * The resolv.conf of a workload whose nameservers are these gateways. With `ndots:0` names are first resolved as they
 * are, so that `<workload>` and `<workload>.<network>` are not tried in the host's search domains before. glibc tries
 * unknown names in the search domains afterwards; musl does not with ndots:0. musl waits for
 * `timeout` after a failure.
 */
export function workloadResolvConf(gateways: readonly string[], search: readonly string[]): string {
  const domains = search.filter((domain) => domain !== ".")
  return [
    ...(domains.length > 0 ? [`search ${domains.join(" ")}`] : []),
    ...gateways.slice(0, DNS_RESOLVERS_MAX).map((gateway) => `nameserver ${gateway}`),
    `options ndots:0 timeout:${DNS_CLIENT_TIMEOUT_S}`,
    "",
  ].join("\n")
}

/**
 * How long an empty answer is remembered. A client's next query, with a search domain appended, follows within
 * milliseconds, unless an answer was lost.
 */
const FOLLOW_UP_MS = 5_000
const EMPTY_ANSWERS_MAX = 4_096

/**
 * Recognises queries that a resolver library only sends because of the `search` domains in resolv.conf(5). Where `web`
 * has no AAAA record, glibc continues with `web.corp.example`, and a wildcard record there would send the workload to
 * an unrelated address.
 */
export class SearchListQueries {
  /** The recent empty answers, each as `<client> <type> <name>`. */
  readonly #emptyAnswers: RecentKeys

  /** `domains` returns the search domains of the host's resolv.conf, which workloads have too. */
  constructor(
    clock: Clock,
    private readonly domains: () => readonly string[],
  ) {
    this.#emptyAnswers = new RecentKeys(clock, FOLLOW_UP_MS, EMPTY_ANSWERS_MAX)
  }

  /** Records that a query for a workload's name was answered without a record of this type. */
  noteEmptyAnswer(client: string, name: string, type: number): void {
    this.#emptyAnswers.add(`${client} ${type} ${name}`)
  }

  /** Whether the name is that of a recent empty answer to the same client, with a search domain appended. */
  isFollowUp(client: string, name: string, type: number): boolean {
    return this.stemsOf(name).some((stem) => this.#emptyAnswers.has(`${client} ${type} ${stem}`))
  }

  /** Returns the names from which a resolver library would make this name by appending a search domain. */
  stemsOf(name: string): string[] {
    return this.domains().flatMap((domain) => {
      const suffix = `.${domain.toLowerCase().replace(/\.$/, "")}`
      return name.endsWith(suffix) ? name.slice(0, -suffix.length) : []
    })
  }
}
