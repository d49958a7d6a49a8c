/**
 * Forwards queries to resolvers, one after the other, each with a new id and source port, until one gives a
 * usable answer. The client always gets an answer in time, and sooner if no resolver answered recently.
 */
import { type Clock, Timer } from "../base/clock.ts"
import type { Random } from "../base/random.ts"
import { replyLimit, replyTo, type DnsTransport } from "./answer.ts"
import { responseCode, forwardedAnswer, type Query, RCODE, writeUpstreamQuery } from "./message.ts"
import { RecentKeys } from "./recent-keys.ts"
import type { ResolverOutcome } from "./resolver-record.ts"

/** The timeout for the host's resolvers, and the shorter timeout that applies if none of them answered last time. */
export const DNS_FORWARD_TIMEOUT_MS = 1_500
const DNS_FORWARD_SILENT_MS = 200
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
/** The maximum number of pending queries to the host's resolvers, in total and for each workload and network. */
export const DNS_FORWARDS_MAX = 512
export const DNS_FORWARDS_PER_CLIENT_MAX = 128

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
  /** The number of pending queries by client. Forwarders that get the same map share their limits. */
  pending?: Map<string, number>
  /** Is called for a resolver that is still silent when the client gets a failure, or a later resolver's answer. */
  onOverdue?: (server: string) => void
}

type OnOutcome = (server: string, outcome: ResolverOutcome) => void

export class Forwarder {
  readonly #deps: ForwarderOptions
  readonly #open = new Set<Exchange>()
  readonly #perClient: Map<string, number>
  /** Resolvers that have not answered since they were last queried. */
  readonly #silent = new Set<string>()
  /** When each resolver last answered. */
  readonly #answeredAt = new Map<string, number>()
  /**
   * The queries that no resolver answered recently. They fail at once for a while, because the C library repeats them.
   */
  readonly #failures: RecentKeys

  constructor(options: ForwarderOptions) {
    this.#deps = options
    this.#perClient = options.pending ?? new Map()
    this.#failures = new RecentKeys(options.clock, DNS_FAILURE_KEPT_MS, DNS_FAILURES_MAX)
  }

  /**
   * Forwards a query and calls `reply` once, possibly before this method returns. `client` identifies the sender for
   * the limits. `onOutcome` learns how each queried resolver has treated the query.
   */
  forward(
    query: Query,
    client: string,
    transport: DnsTransport,
    reply: (message: Uint8Array) => void,
    onOutcome: OnOutcome = () => {},
  ): void {
    const { clock } = this.#deps
    const pending = this.#perClient.get(client) ?? 0
    const servers = this.#inOrder()
    const key = `${client} ${transport} ${Buffer.from(query.question).toString("latin1")}`
    const total = this.#perClient.values().reduce((sum, count) => sum + count, 0)
    const isBusy = total >= DNS_FORWARDS_MAX || pending >= DNS_FORWARDS_PER_CLIENT_MAX
    if (isBusy || servers.length === 0 || this.#failures.has(key))
      return reply(replyTo(query, transport, RCODE.serverFailure))
    this.#perClient.set(client, pending + 1)
    const exchange = new Exchange({
      ...this.#deps,
      query,
      transport,
      servers,
      timeoutMs: servers.every((server) => this.#silent.has(server)) ? DNS_FORWARD_SILENT_MS : DNS_FORWARD_TIMEOUT_MS,
      reply,
      onOutcome,
      onResponse: (server) => {
        this.#silent.delete(server)
        this.#answeredAt.set(server, clock.monotonic())
        this.#failures.delete(key)
      },
      onTimeout: (silent) => {
        for (const [server, since] of silent)
          if ((this.#answeredAt.get(server) ?? Number.NEGATIVE_INFINITY) < since) this.#silent.add(server)
        this.#failures.add(key)
      },
      onEnd: () => {
        this.#open.delete(exchange)
        const rest = (this.#perClient.get(client) ?? 1) - 1
        if (rest > 0) this.#perClient.set(client, rest)
        else this.#perClient.delete(client)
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

  /** Returns the resolvers in order of preference, with those that did not answer last time at the end. */
  #inOrder(): string[] {
    const servers = this.#deps.upstreams.servers()
    for (const server of this.#silent) if (!servers.includes(server)) this.#silent.delete(server)
    for (const server of this.#answeredAt.keys()) if (!servers.includes(server)) this.#answeredAt.delete(server)
    return [...servers.filter((each) => !this.#silent.has(each)), ...servers.filter((each) => this.#silent.has(each))]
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
  /** The time after which the client gets a failure answer. */
  timeoutMs: number
  reply: (message: Uint8Array) => void
  onOutcome: OnOutcome
  onResponse: (server: string) => void
  /** Called after `timeoutMs` with the resolvers that have not answered, and when each was first queried. */
  onTimeout: (silent: ReadonlyMap<string, number>) => void
  onEnd: () => void
}

/** One query of a client and the queries to resolvers for it. */
class Exchange {
  readonly #deps: ExchangeOptions
  readonly #cancels: (() => void)[] = []
  /** Resolvers that have not answered, with the time of their first query. */
  readonly #waitingFor = new Map<string, number>()
  /** Resolvers that failed or refused. */
  readonly #failed = new Set<string>()
  readonly #queried: string[] = []
  #replied = false
  #ended = false
  readonly #next: Timer

  constructor(options: ExchangeOptions) {
    this.#deps = options
    this.#next = new Timer(options.clock, () => this.#queryNext())
  }

  start(): void {
    const { clock, timeoutMs } = this.#deps
    this.#cancels.push(clock.after(timeoutMs, () => this.#timeOut()))
    const endsAt = clock.monotonic() + DNS_FORWARD_LISTEN_MS
    this.#cancels.push(clock.after(DNS_FORWARD_LISTEN_MS, () => this.#stopListening(endsAt)))
    this.#queryNext()
  }

  end(): void {
    if (this.#ended) return
    this.#ended = true
    this.#next.cancel()
    for (const cancel of this.#cancels) cancel()
    this.#deps.onEnd()
  }

  #stopListening(dueAt: number): void {
    const { clock, transport, onOutcome } = this.#deps
    if (transport === "udp" && clock.monotonic() - dueAt < STALL_MS)
      for (const server of this.#waitingFor.keys()) onOutcome(server, "silent")
    this.end()
  }

  #queryNext(): void {
    this.#next.cancel()
    const { servers, query, transport, upstreams, clock, random } = this.#deps
    // Choose the resolver with the fewest queries so far, and among those the most preferred.
    const times = (server: string) => this.#queried.filter((each) => each === server).length
    const [server] = servers.filter((each) => !this.#failed.has(each)).sort((a, b) => times(a) - times(b))
    if (server === undefined) return this.#fail()
    if (this.#queried.length >= DNS_FORWARD_ASKS_MAX) return
    this.#queried.push(server)
    if (!this.#waitingFor.has(server)) this.#waitingFor.set(server, clock.monotonic())
    const [high = 0, low = 0] = random.bytes(2)
    const id = (high << 8) | low
    const onMessage = (message: Uint8Array | null) => this.#receive(server, id, message)
    this.#cancels.push(upstreams.query(server, writeUpstreamQuery(query, id), transport, onMessage))
    this.#next.set(DNS_FORWARD_NEXT_MS)
  }

  #receive(server: string, id: number, message: Uint8Array | null): void {
    if (this.#ended) return
    const { query, transport, onResponse, onOutcome, reply } = this.#deps
    const rcode = message === null ? RCODE.serverFailure : responseCode(query, id, message)
    // Ignore a message that is not a response to this query, since it may be forged.
    if (rcode === null) return
    this.#waitingFor.delete(server)
    if (message !== null) onResponse(server)
    // A resolver that serves no TCP still resolves nearly all names.
    if (message !== null || transport === "udp") onOutcome(server, message === null ? "unreachable" : outcomeOf(rcode))
    if (message !== null && rcode !== RCODE.serverFailure && rcode !== RCODE.refused) {
      const overtaken = this.#queried
        .slice(0, this.#queried.indexOf(server))
        .filter((each) => this.#waitingFor.has(each))
      for (const each of overtaken) this.#deps.onOverdue?.(each)
      if (!this.#replied) reply(forwardedAnswer(query, message, replyLimit(query, transport)))
      this.#replied = true
      return this.end()
    }
    this.#failed.add(server)
    this.#queryNext()
  }

  #timeOut(): void {
    this.#deps.onTimeout(this.#waitingFor)
    for (const server of this.#waitingFor.keys()) this.#deps.onOverdue?.(server)
    this.#replyFailure()
  }

  #fail(): void {
    this.#replyFailure()
    this.end()
  }

  #replyFailure(): void {
    const { query, transport, reply } = this.#deps
    if (!this.#replied) reply(replyTo(query, transport, RCODE.serverFailure))
    this.#replied = true
  }
}
