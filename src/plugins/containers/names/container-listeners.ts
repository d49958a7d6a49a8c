/**
 * DNS listeners inside containers whose engine has a name server of its own. They intercept the queries for that
 * server, and ovl's plugin for the engine decides for each query whether ovl or the server answers.
 */
import { type AnswerQuery, type DnsListener, openDnsListener } from "../../../agent/dns/dns-listener.ts"
import { askResolver } from "../../../agent/dns/host-resolvers.ts"
import { messageOf, tryOr } from "../../../base/errors.ts"
import { type DnsTransport, replyTo } from "../../../dns/answer.ts"
import { parseQuery, type Query, RCODE } from "../../../dns/message.ts"
import { PendingQueries, type QuerySender } from "../../../dns/pending-queries.ts"
import { runInBackground } from "../../../base/steps.ts"
import { deleteConnections, type TrackedConnection } from "../../../kernel/firewall/conntrack.ts"
import { isNamespace } from "../../../linux/namespaces.ts"
import { systemClock } from "../../../linux/runtime/system-clock.ts"
import { familyOf } from "../../../model/addresses/ip.ts"
import type { Observation } from "../../../model/nodes/observation.ts"
import type { DnsRedirects } from "./dns-redirects.ts"
import { LISTENER_ADDRESSES, LISTENER_PORT, listenerTables, forwardTarget, resolverGuard } from "./dns-tables.ts"
import { OwnedTable } from "../../../kernel/tables/owned-table.ts"
import { DNS_PORT } from "../../../model/dns/queries.ts"

/**
 * The time between polls for a container's namespace. Up to Docker 27 the namespace appears after Join, some ten
 * milliseconds before the container's command starts.
 */
const NAMESPACE_POLL_MS = 5
/** If a listener cannot be opened within this time, that is reported as a problem, and it is retried less often. */
const OPEN_WITHIN_MS = 10_000
const OPEN_RETRY_MS = 500
/** How long a forwarded query waits for its answer. Docker's resolver tries three servers for 4 s each. */
const FORWARD_TIMEOUT_MS = 12_000

export const LISTENER_HINT = `this needs the module nft_nat, and port ${LISTENER_PORT} free in the container`

interface ForwardOptions {
  /** The message to send in place of the container's. */
  message?: Uint8Array
  timeoutMs?: number | undefined
  /** If true, the server is asked from the host's namespace. */
  fromHost?: boolean
}

export interface ContainerQuery {
  netns: string
  message: Uint8Array
  /** The parsed query, or null for a message that ovl cannot parse. */
  query: Query | null
  transport: DnsTransport
  /** Forwards the message to one of the container's name servers. Resolves to null if no answer comes. */
  forward: (server: string, options?: ForwardOptions) => Promise<Uint8Array | null>
}

export interface ContainerListenersOptions {
  dnsRedirects: Pick<DnsRedirects, "toListener">
  /**
   * Whether the cluster state is loaded. Until then no listener opens, and clients repeat their queries, which is
   * better than a wrong answer.
   */
  isReady: () => boolean
  /** Whether the container must not reach Docker's resolver. Call `updateGuards` when the result changes. */
  isGuarded?: (netns: string) => boolean
  /** Returns the network against whose share the container's forwarded queries count. */
  networkOf: (netns: string) => QuerySender["network"]
  /** Resolves to the answer for a query. Null makes the listener answer with SERVFAIL. */
  resolve: (query: ContainerQuery) => Promise<Uint8Array | null>
}

interface Container {
  servers: readonly string[]
  listeners: DnsListener[]
  removeRedirect: () => void
  isEnded: boolean
  failure: string | null
  /** Whether the container has the table of `resolverGuard`, unless that is unknown. */
  hasGuard?: boolean
  guardFailure?: string | undefined
}

export class ContainerListeners {
  readonly #deps: ContainerListenersOptions
  /** The containers that get a listener, by the path of their namespace. */
  readonly #containers = new Map<string, Container>()
  readonly #pending = new PendingQueries()
  #isClosed = false
  /** When a listener last answered a query, in milliseconds since the epoch. */
  #answeredAt: number | null = null

  constructor(options: ContainerListenersOptions) {
    this.#deps = options
  }

  /**
   * Opens and closes listeners to match `wanted`, which has each container's name servers by namespace. `running` is
   * true if the new containers have already run without a listener.
   */
  update(wanted: ReadonlyMap<string, readonly string[]>, running: boolean): void {
    if (this.#isClosed) return
    for (const [netns, container] of this.#containers) {
      if (wanted.get(netns)?.join() === container.servers.join()) continue
      container.removeRedirect()
      // The removal fails only if the container has ended.
      if (container.hasGuard) tryOr(false, () => new OwnedTable(netns, resolverGuard(false)).ensure())
      this.#end(netns, container)
    }
    for (const [netns, servers] of wanted) {
      if (this.#containers.has(netns)) continue
      const container = { servers, listeners: [], removeRedirect() {}, isEnded: false, failure: null }
      this.#containers.set(netns, container)
      void this.#serve(netns, container, running)
    }
  }

  updateGuards(): void {
    for (const [netns, container] of this.#containers) this.#updateGuard(netns, container)
  }

  /** Returns the reason for each container that reaches Docker's resolver and must not. It first tries again. */
  guardFailures(): string[] {
    this.updateGuards()
    return [...this.#containers.values()].flatMap(({ guardFailure }) => guardFailure ?? [])
  }

  /** The guard does not depend on the listener, which opens later and may fail. */
  #updateGuard(netns: string, container: Container): void {
    const isGuarded = this.#deps.isGuarded?.(netns)
    container.guardFailure = undefined
    if (isGuarded === undefined || isGuarded === container.hasGuard || !this.#deps.isReady()) return
    try {
      if (!isNamespace(netns)) return
      new OwnedTable(netns, resolverGuard(isGuarded)).ensure()
      container.hasGuard = isGuarded
    } catch (error) {
      if (isGuarded) container.guardFailure = `${netns}: ${messageOf(error)}`
    }
  }

  /** Returns the reason for each container whose listener could not be opened. */
  failures(): string[] {
    return [...this.#containers.values()].flatMap(({ failure }) => failure ?? [])
  }

  /**
   * Returns what the containers' own queries show of their listeners; nothing without containers. No probe is sent,
   * because it would pass the containers' firewalls, and might reach their engine's name server.
   */
  observations(subject: string): Observation[] {
    if (this.#containers.size === 0) return []
    const observed = (state: Observation["state"], at: number | null, detail: string): Observation[] => [
      { function: "names", subject, state, observedAt: at === null ? null : new Date(at).toISOString(), detail },
    ]
    const [failure] = this.failures()
    if (failure !== undefined) return observed("failing", systemClock.now(), `a container has no listener: ${failure}`)
    if (this.#answeredAt === null) return observed("not_observed", null, "no container has sent a query yet")
    return observed("working", this.#answeredAt, "a query of a container was answered")
  }

  /**
   * Closes the DNS listeners but leaves the containers' redirect rules, so that clients wait for the next daemon until
   * those rules expire.
   */
  close(): void {
    this.#isClosed = true
    for (const [netns, container] of this.#containers) this.#end(netns, container)
  }

  #end(netns: string, container: Container): void {
    container.isEnded = true
    closeListeners(container)
    this.#containers.delete(netns)
  }

  async #serve(netns: string, container: Container, running: boolean): Promise<void> {
    const lateAt = performance.now() + OPEN_WITHIN_MS
    while (!container.isEnded) {
      const isLate = performance.now() > lateAt
      try {
        if (this.#deps.isReady() && isNamespace(netns)) return await this.#open(netns, container, running)
      } catch (error) {
        closeListeners(container)
        // Early failures are not reported, because the first tries may come before the loopback interface is up.
        if (isLate) container.failure = messageOf(error)
      }
      await Bun.sleep(isLate ? OPEN_RETRY_MS : NAMESPACE_POLL_MS)
    }
  }

  async #open(netns: string, container: Container, running: boolean): Promise<void> {
    const { servers, listeners } = container
    this.#updateGuard(netns, container)
    const options = { netns, port: LISTENER_PORT, answer: this.#answerFor(netns, container), clock: systemClock }
    for (const family of new Set(servers.map(familyOf)))
      listeners.push(await openDnsListener({ ...options, address: LISTENER_ADDRESSES[family] }))
    if (container.isEnded) return closeListeners(container)
    const takeQueries = (hasRun: boolean) => {
      for (const listener of listeners) listener.holdLease(() => forgetQueries(netns, servers))
      if (hasRun) forgetQueries(netns, servers)
    }
    const tables = () => [resolverGuard(this.#deps.isGuarded?.(netns) ?? false), ...listenerTables(servers)]
    const redirect = { tables, onWritten: () => takeQueries(true) }
    container.removeRedirect = this.#deps.dnsRedirects.toListener(netns, redirect)
    takeQueries(running)
    container.failure = null
  }

  #answerFor(netns: string, container: Container): AnswerQuery {
    return async (_, message, transport, reply) => {
      const parsed = parseQuery(message)
      const query = "query" in parsed ? parsed.query : null
      const forward = (server: string, options: ForwardOptions = {}) => {
        const target = options.fromHost ? { hostname: server, port: DNS_PORT } : targetIn(netns, container, server)
        return this.#forward(netns, options.timeoutMs ?? FORWARD_TIMEOUT_MS, (finish) =>
          askResolver(target, options.message ?? message, transport, finish),
        )
      }
      const answer = await this.#deps.resolve({ netns, message, query, transport, forward })
      if (answer) this.#answeredAt = systemClock.now()
      const bytes = answer ?? (query && replyTo(query, transport, RCODE.serverFailure))
      if (bytes && !container.isEnded) reply(bytes)
    }
  }

  /**
   * Forwards a query within the limits on concurrent queries. `ask` sends it, and returns a function that cancels it.
   */
  #forward(
    netns: string,
    timeoutMs: number,
    ask: (finish: (answer: Uint8Array | null) => void) => () => void,
  ): Promise<Uint8Array | null> {
    const release = this.#pending.take({ id: netns, network: this.#deps.networkOf(netns) })
    if (!release) return Promise.resolve(null)
    const { promise, resolve } = Promise.withResolvers<Uint8Array | null>()
    const timer = setTimeout(resolve, timeoutMs, null)
    const cancel = ask(resolve)
    return promise.finally(() => {
      cancel()
      clearTimeout(timer)
      release()
    })
  }
}

/** Returns where a query for `hostname` is sent inside a container. Only a redirected server needs a detour. */
function targetIn(netns: string, { servers }: Container, hostname: string) {
  return servers.includes(hostname) ? forwardTarget(netns, hostname) : { hostname, port: DNS_PORT, from: { netns } }
}

function closeListeners({ listeners }: Container): void {
  for (const listener of listeners.splice(0)) listener.close()
}

/**
 * Deletes the conntrack entries of DNS queries that bypass the listener. Otherwise a client that keeps its socket, such
 * as nginx, would stay with the engine's name server.
 */
function forgetQueries(netns: string, servers: readonly string[]): void {
  const only = { protocol: "udp", port: DNS_PORT } as const
  const filters = [...new Set(servers.map(familyOf))].map((family) => ({ family, only }))
  const isStale = (each: TrackedConnection) => each.originalPort === DNS_PORT && each.replyPort !== LISTENER_PORT
  // The deletion fails only if the namespace is gone, so its error is ignored.
  runInBackground(deleteConnections(filters, isStale, netns)).catch(() => {})
}
