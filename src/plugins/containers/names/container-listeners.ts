/**
 * DNS listeners inside containers whose engine has a name server of its own. They take the queries for that server,
 * and the engine's part of ovl decides for each whether ovl or the server answers.
 */
import { type AnswerQuery, DNS_PORT, type DnsListener, openDnsListener } from "../../../agent/dns/dns-listener.ts"
import { askResolver } from "../../../agent/dns/host-resolvers.ts"
import { messageOf } from "../../../base/errors.ts"
import { type DnsTransport, replyTo } from "../../../dns/answer.ts"
import { DNS_FORWARDS_MAX, DNS_FORWARDS_PER_CLIENT_MAX } from "../../../dns/forwarder.ts"
import { parseQuery, type Query, RCODE } from "../../../dns/message.ts"
import { runInBackground } from "../../../base/steps.ts"
import { deleteConnections, type TrackedConnection } from "../../../kernel/firewall/conntrack.ts"
import { isNamespace } from "../../../linux/namespaces.ts"
import { systemClock } from "../../../linux/system-clock.ts"
import { familyOf } from "../../../model/addresses/ip.ts"
import type { DnsRedirects } from "./dns-redirects.ts"
import { LISTENER_ADDRESSES, LISTENER_PORT, listenerTables, relayTarget } from "./dns-tables.ts"

/** Up to Docker 27 the namespace appears after Join, some ten milliseconds before the container's command starts. */
const NAMESPACE_POLL_MS = 5
/** After this time without a listener it is a problem, and tried less often. */
const OPEN_WITHIN_MS = 10_000
const OPEN_RETRY_MS = 500
/** Docker's resolver tries three servers for 4 s each. */
const RELAY_TIMEOUT_MS = 12_000

export const LISTENER_HINT = `this needs the module nft_nat, and port ${LISTENER_PORT} free in the container`

export interface ContainerQuery {
  netns: string
  /** Null for a message that ovl cannot parse. */
  query: Query | null
  transport: DnsTransport
  /** Passes the message unchanged to one of the container's name servers. Null: no answer. */
  relay: (server: string, timeoutMs?: number) => Promise<Uint8Array | null>
}

export interface ContainerListenersOptions {
  dnsRedirects: Pick<DnsRedirects, "toListener">
  /** False while the catalog is not loaded: clients then repeat their queries, which is better than a wrong answer. */
  isReady: () => boolean
  /** Null is answered with SERVFAIL. */
  resolve: (query: ContainerQuery) => Promise<Uint8Array | null>
}

interface Container {
  servers: readonly string[]
  listeners: DnsListener[]
  removeRedirect: () => void
  isEnded: boolean
  /** Queries that wait for a name server. */
  relays: number
  failure: string | null
}

export class ContainerListeners {
  readonly #o: ContainerListenersOptions
  /** By the path of the namespace. */
  readonly #containers = new Map<string, Container>()
  #relays = 0
  #isClosed = false

  constructor(options: ContainerListenersOptions) {
    this.#o = options
  }

  /** Takes the name servers of all containers, by namespace. `running`: new ones have run without a listener. */
  update(wanted: ReadonlyMap<string, readonly string[]>, running: boolean): void {
    if (this.#isClosed) return
    for (const [netns, container] of this.#containers) {
      if (wanted.get(netns)?.join() === container.servers.join()) continue
      container.removeRedirect()
      this.#end(netns, container)
    }
    for (const [netns, servers] of wanted) {
      if (this.#containers.has(netns)) continue
      const container = { servers, listeners: [], removeRedirect() {}, isEnded: false, relays: 0, failure: null }
      this.#containers.set(netns, container)
      void this.#serve(netns, container, running)
    }
  }

  /** One reason for each container without a listener. */
  failures(): string[] {
    return [...this.#containers.values()].flatMap(({ failure }) => failure ?? [])
  }

  /** Leaves the redirects, so that clients wait for the next daemon until the leases end. */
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
        if (this.#o.isReady() && isNamespace(netns)) return await this.#open(netns, container, running)
      } catch (error) {
        closeListeners(container)
        // The first tries may come before the loopback interface is up.
        if (isLate) container.failure = messageOf(error)
      }
      await Bun.sleep(isLate ? OPEN_RETRY_MS : NAMESPACE_POLL_MS)
    }
  }

  async #open(netns: string, container: Container, running: boolean): Promise<void> {
    const { servers, listeners } = container
    const options = { netns, port: LISTENER_PORT, answer: this.#answerFor(netns, container), clock: systemClock }
    for (const family of new Set(servers.map(familyOf)))
      listeners.push(await openDnsListener({ ...options, address: LISTENER_ADDRESSES[family] }))
    if (container.isEnded) return closeListeners(container)
    const takeQueries = (hasRun: boolean) => {
      for (const listener of listeners) listener.holdLease(() => forgetQueries(netns, servers))
      if (hasRun) forgetQueries(netns, servers)
    }
    const redirect = { tables: listenerTables(servers), onWritten: () => takeQueries(true) }
    container.removeRedirect = this.#o.dnsRedirects.toListener(netns, redirect)
    takeQueries(running)
    container.failure = null
  }

  #answerFor(netns: string, container: Container): AnswerQuery {
    return async (_, message, transport, reply) => {
      const parsed = parseQuery(message)
      const query = "query" in parsed ? parsed.query : null
      const relay = (server: string, timeoutMs = RELAY_TIMEOUT_MS) =>
        this.#relay(container, timeoutMs, (finish) =>
          askResolver(relayTarget(netns, server), message, transport, finish),
        )
      const answer = await this.#o.resolve({ netns, query, transport, relay })
      const bytes = answer ?? (query && replyTo(query, transport, RCODE.serverFailure))
      if (bytes && !container.isEnded) reply(bytes)
    }
  }

  /** `ask` returns the function that cancels it. */
  #relay(
    container: Container,
    timeoutMs: number,
    ask: (finish: (answer: Uint8Array | null) => void) => () => void,
  ): Promise<Uint8Array | null> {
    if (container.relays >= DNS_FORWARDS_PER_CLIENT_MAX || this.#relays >= DNS_FORWARDS_MAX)
      return Promise.resolve(null)
    container.relays++
    this.#relays++
    const { promise, resolve } = Promise.withResolvers<Uint8Array | null>()
    const timer = setTimeout(resolve, timeoutMs, null)
    const cancel = ask(resolve)
    return promise.finally(() => {
      cancel()
      clearTimeout(timer)
      container.relays--
      this.#relays--
    })
  }
}

function closeListeners({ listeners }: Container): void {
  for (const listener of listeners.splice(0)) listener.close()
}

/** A client that keeps its socket, such as nginx, would stay with the engine's name server. */
function forgetQueries(netns: string, servers: readonly string[]): void {
  const only = { protocol: "udp", port: DNS_PORT } as const
  const filters = [...new Set(servers.map(familyOf))].map((family) => ({ family, only }))
  const isStale = (each: TrackedConnection) => each.originalPort === DNS_PORT && each.replyPort !== LISTENER_PORT
  // It fails only if the namespace is gone.
  runInBackground(deleteConnections(filters, isStale, netns)).catch(() => {})
}
