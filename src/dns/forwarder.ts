/**
 * Forwards queries to resolvers, one after the other, each with a new id and source port, until one gives a
 * usable answer. The client always gets an answer in time. A resolver is also silent while a domain's own servers are,
 * so a silence changes neither the timeout nor the order of resolvers for other queries.
 */
import { type Clock, Timer } from "../base/clock.ts"
import type { Random } from "../base/random.ts"
import { replyLimit, replyTo, type DnsTransport } from "./answer.ts"
import { responseCode, forwardedAnswer, type Query, RCODE, writeUpstreamQuery } from "./message.ts"
import { PendingQueries, type QuerySender } from "./pending-queries.ts"
import { RecentKeys } from "./recent-keys.ts"
import type { ResolverOutcome } from "./resolver-record.ts"

/** The time after which a client without an answer gets SERVFAIL. */
export const DNS_FORWARD_TIMEOUT_MS = 1_500
/** How long late answers are still accepted, to learn that a resolver is slow rather than dead. */
const DNS_FORWARD_LISTEN_MS = 4_000
/** A timer that is later than this shows that the daemon was stalled, so that answers may still wait to be read. */
const STALL_MS = 500
/** How long a client's failed query is cached as a failure, and the size of that cache. */
const DNS_FAILURE_KEPT_MS = 1_000
const DNS_FAILURES_MAX = 1_024
/** The time after which the next resolver is queried too, and the maximum number of queries for one question. */
const DNS_FORWARD_NEXT_MS = 400
const DNS_FORWARD_ASKS_MAX = 4
/**
 * systemd-resolved repeats an unanswered query by itself for up to two minutes, and fails all queries of the host while it
 * has 2,048 (`QUERIES_MAX` in its resolved-dns-query.c). So its stub is asked once, and the query counts for that long.
 */
const RESOLVED_STUBS = ["127.0.0.53", "127.0.0.54"]
const RESOLVED_QUERY_MS = 120_000

/** The host's resolvers, from its resolv.conf. */
export interface Upstreams {
  /** Addresses in order of preference. An IPv6 address may have a zone: `fe80::1%eth0`. */
  servers(): readonly string[]
  searchDomains(): readonly string[]
  /** Returns false if the host names no resolver, so that `servers` has only the default. */
  isConfigured?(): boolean
  /**
   * Sends one message. `onMessage` gets each response, and null when none can arrive any more; it is never called
   * before `query` returns. The returned function cancels. Never throws.
   */
  query(
    server: string,
    message: Uint8Array,
    transport: DnsTransport,
    onMessage: (message: Uint8Array | null) => void,
  ): () => void
}

export interface ForwarderOptions {
  upstreams: Pick<Upstreams, "servers" | "query">
  clock: Clock
  random: Random
  /** Forwarders that get the same object share their limits. */
  pending?: PendingQueries
  /** Is called for a resolver that is still silent when the client gets a failure, or a later resolver's answer. */
  onOverdue?: (server: string) => void
}

type OnOutcome = (server: string, outcome: ResolverOutcome) => void

export class Forwarder {
  readonly #open = new Set<Exchange>()
  readonly #pending: PendingQueries
  /**
   * The queries that no resolver answered recently. They fail at once for a while, because the C library repeats them.
   */
  readonly #failures: RecentKeys

  constructor(private readonly deps: ForwarderOptions) {
    this.#pending = deps.pending ?? new PendingQueries()
    this.#failures = new RecentKeys(deps.clock, DNS_FAILURE_KEPT_MS, DNS_FAILURES_MAX)
  }

  /**
   * Forwards a query and calls `reply` once, possibly before this method returns. `onOutcome` learns how each queried
   * resolver has treated the query.
   */
  forward(
    query: Query,
    sender: QuerySender,
    transport: DnsTransport,
    reply: (message: Uint8Array) => void,
    onOutcome: OnOutcome = () => {},
  ): void {
    const servers = this.deps.upstreams.servers()
    const key = `${sender.id} ${transport} ${Buffer.from(query.question).toString("latin1")}`
    let release = servers.length === 0 || this.#failures.has(key) ? null : this.#pending.take(sender)
    if (!release) return reply(replyTo(query, transport, RCODE.serverFailure))
    const exchange = new Exchange({
      ...this.deps,
      query,
      transport,
      servers,
      reply,
      onOutcome,
      onResponse: () => this.#failures.delete(key),
      onTimeout: () => this.#failures.add(key),
      onAbandoned: () => {
        release?.()
        release = this.#pending.hold(sender)
      },
      onEnd: () => {
        this.#open.delete(exchange)
        release?.()
      },
    })
    this.#open.add(exchange)
    exchange.start()
  }

  /** Number of pending queries. */
  get size(): number {
    return this.#open.size
  }

  /** Cancels all pending queries without an answer. */
  close(): void {
    for (const exchange of [...this.#open]) exchange.end()
  }
}

function outcomeOf(rcode: number): ResolverOutcome {
  if (rcode === RCODE.refused) return "refused"
  return rcode === RCODE.serverFailure ? "failed" : "answered"
}

interface ExchangeOptions extends ForwarderOptions {
  query: Query
  transport: DnsTransport
  servers: readonly string[]
  reply: (message: Uint8Array) => void
  onOutcome: OnOutcome
  onResponse: () => void
  onTimeout: () => void
  /** Is called when only systemd-resolved still works on the query. */
  onAbandoned: () => void
  onEnd: () => void
}

/** One query of a client and the queries to resolvers for it. */
class Exchange {
  readonly #cancels: (() => void)[] = []
  /** Resolvers that have not answered. */
  readonly #waitingFor = new Set<string>()
  /** Resolvers that failed or refused. */
  readonly #failed = new Set<string>()
  readonly #queried: string[] = []
  #replied = false
  #isAbandoned = false
  #ended = false
  readonly #next: Timer

  constructor(private readonly deps: ExchangeOptions) {
    this.#next = new Timer(deps.clock, () => this.#queryNext())
  }

  start(): void {
    const { clock } = this.deps
    this.#cancels.push(clock.after(DNS_FORWARD_TIMEOUT_MS, () => this.#timeOut()))
    const endsAt = clock.monotonic() + DNS_FORWARD_LISTEN_MS
    this.#cancels.push(clock.after(DNS_FORWARD_LISTEN_MS, () => this.#stopListening(endsAt)))
    this.#queryNext()
  }

  end(): void {
    if (this.#ended) return
    this.#ended = true
    this.#next.cancel()
    for (const cancel of this.#cancels) cancel()
    this.deps.onEnd()
  }

  #stopListening(dueAt: number): void {
    const { clock, transport, onOutcome } = this.deps
    if (transport === "udp" && clock.monotonic() - dueAt < STALL_MS)
      for (const server of this.#waitingFor) onOutcome(server, "silent")
    this.#isAbandoned = transport === "udp" && RESOLVED_STUBS.some((server) => this.#waitingFor.has(server))
    if (!this.#isAbandoned) return this.end()
    this.deps.onAbandoned()
    this.#cancels.push(clock.after(RESOLVED_QUERY_MS - DNS_FORWARD_LISTEN_MS, () => this.end()))
  }

  #queryNext(): void {
    this.#next.cancel()
    const { servers, query, transport, upstreams, random } = this.deps
    // Choose the resolver with the fewest queries so far, and among those the most preferred.
    const times = (server: string) => this.#queried.filter((each) => each === server).length
    const [server] = servers.filter((each) => !this.#failed.has(each)).sort((a, b) => times(a) - times(b))
    if (server === undefined) return this.#fail()
    if (this.#queried.length >= DNS_FORWARD_ASKS_MAX || (RESOLVED_STUBS.includes(server) && times(server) > 0)) return
    this.#queried.push(server)
    this.#waitingFor.add(server)
    const [high = 0, low = 0] = random.bytes(2)
    const id = (high << 8) | low
    const onMessage = (message: Uint8Array | null) => this.#receive(server, id, message)
    this.#cancels.push(upstreams.query(server, writeUpstreamQuery(query, id), transport, onMessage))
    this.#next.set(DNS_FORWARD_NEXT_MS)
  }

  #receive(server: string, id: number, message: Uint8Array | null): void {
    if (this.#ended) return
    const { query, transport, onResponse, onOutcome, reply } = this.deps
    const rcode = message === null ? RCODE.serverFailure : responseCode(query, id, message)
    // Ignore a message that is not a response to this query, since it may be forged.
    if (rcode === null) return
    if (this.#isAbandoned) return this.end()
    this.#waitingFor.delete(server)
    if (message !== null) onResponse()
    // A resolver that serves no TCP still resolves nearly all names.
    if (message !== null || transport === "udp") onOutcome(server, message === null ? "unreachable" : outcomeOf(rcode))
    if (message !== null && rcode !== RCODE.serverFailure && rcode !== RCODE.refused) {
      const overtaken = this.#queried
        .slice(0, this.#queried.indexOf(server))
        .filter((each) => this.#waitingFor.has(each))
      for (const each of overtaken) this.deps.onOverdue?.(each)
      if (!this.#replied) reply(forwardedAnswer(query, message, replyLimit(query, transport)))
      this.#replied = true
      return this.end()
    }
    this.#failed.add(server)
    this.#queryNext()
  }

  #timeOut(): void {
    this.deps.onTimeout()
    for (const server of this.#waitingFor) this.deps.onOverdue?.(server)
    this.#replyFailure()
  }

  #fail(): void {
    this.#replyFailure()
    this.end()
  }

  #replyFailure(): void {
    const { query, transport, reply } = this.deps
    if (!this.#replied) reply(replyTo(query, transport, RCODE.serverFailure))
    this.#replied = true
  }
}
