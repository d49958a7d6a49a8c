/**
 * Names across hosts. A listener in each container answers for the workloads of its ovl networks, and passes every
 * other query unchanged to Docker's resolver, so `--dns`, links and other networks work as without ovl.
 *
 * It stands before Docker's resolver, not behind it: that one forwards nothing on internal networks, and since Docker
 * 28 it forwards from the host's namespace, where the container cannot be identified (libnetwork/resolver.go).
 */
import { type AnswerQuery, openDnsListener } from "../../../agent/dns/dns-listener.ts"
import { askResolver } from "../../../agent/dns/host-resolvers.ts"
import { messageOf } from "../../../base/errors.ts"
import { type DnsTransport, replyTo } from "../../../dns/answer.ts"
import { DNS_FORWARDS_MAX, DNS_FORWARDS_PER_CLIENT_MAX } from "../../../dns/forwarder.ts"
import { parseQuery, RCODE } from "../../../dns/message.ts"
import { deleteConnections } from "../../../kernel/firewall/conntrack.ts"
import { isNamespace } from "../../../linux/namespaces.ts"
import { systemClock } from "../../../linux/system-clock.ts"
import type { Problem } from "../../../model/node.ts"
import type { PluginContext } from "../host.ts"
import { DOCKER_RESOLVER, LISTENER, redirectDns } from "./dns-redirect.ts"

/** Up to Docker 27 the namespace appears after Join, some ten milliseconds before the container's command starts. */
const NAMESPACE_POLL_MS = 5
/** After this time without a listener it is a problem, and tried less often. */
const OPEN_WITHIN_MS = 10_000
const OPEN_RETRY_MS = 500
/** Docker's resolver tries three servers for 4 s each. */
const RELAY_TIMEOUT_MS = 12_000

interface Sandbox {
  networkIds: string[]
  stop: AbortController
  /** Queries that wait for Docker's resolver. */
  relays: number
  failure: string | null
}

export class ContainerResolvers {
  readonly #c: PluginContext
  /** By the path of the namespace. */
  readonly #sandboxes = new Map<string, Sandbox>()
  /** Tables that are being removed, by the path of the namespace. */
  readonly #closing = new Map<string, Promise<void>>()
  #relays = 0
  #closed = false

  constructor(context: PluginContext) {
    this.#c = context
  }

  /** Call when bindings have changed. `running`: new containers among them have run without a listener. */
  update({ running } = { running: false }): void {
    const wanted = this.#closed ? new Map<string, string[]>() : this.#networksBySandbox()
    for (const [path, { stop }] of this.#sandboxes) {
      if (wanted.has(path)) continue
      stop.abort()
      this.#sandboxes.delete(path)
    }
    for (const [path, networkIds] of wanted) {
      const known = this.#sandboxes.get(path)
      const sandbox = known ?? { networkIds, stop: new AbortController(), relays: 0, failure: null }
      sandbox.networkIds = networkIds
      this.#sandboxes.set(path, sandbox)
      if (!known) void this.#serve(path, sandbox, running)
    }
  }

  problems(): Problem[] {
    const failures = [...this.#sandboxes.values()].flatMap(({ failure }) => failure ?? [])
    if (failures.length === 0) return []
    const message = `${failures.length} of Docker's containers cannot resolve names of other hosts: ${failures[0]}`
    const hint = `this needs Linux 5.12 with the module nft_nat, and port ${LISTENER.port} free in the container`
    return [{ code: "docker_names_failed", message, hint, level: "warning" }]
  }

  close(): void {
    this.#closed = true
    this.update()
  }

  #networksBySandbox(): Map<string, string[]> {
    const { bindings, networks } = this.#c.state
    const found = new Map<string, string[]>()
    for (const { sandbox, dockerNetwork } of bindings.values()) {
      const networkId = networks.get(dockerNetwork)
      if (sandbox !== null && networkId) found.set(sandbox, [...(found.get(sandbox) ?? []), networkId])
    }
    return found
  }

  async #serve(path: string, sandbox: Sandbox, running: boolean): Promise<void> {
    const lateAt = performance.now() + OPEN_WITHIN_MS
    await this.#closing.get(path)
    while (!sandbox.stop.signal.aborted) {
      const isLate = performance.now() > lateAt
      try {
        if (isNamespace(path)) return await this.#open(path, sandbox, running)
      } catch (error) {
        // The first tries may come before the loopback interface is up.
        if (isLate) sandbox.failure = messageOf(error)
      }
      await Bun.sleep(isLate ? OPEN_RETRY_MS : NAMESPACE_POLL_MS)
    }
  }

  async #open(netns: string, sandbox: Sandbox, running: boolean): Promise<void> {
    const { signal } = sandbox.stop
    const answer = this.#answerFor(netns, sandbox)
    const listener = await openDnsListener({ netns, ...LISTENER, answer, clock: systemClock })
    try {
      signal.throwIfAborted()
      // A client that keeps its socket, such as nginx, would stay with Docker's resolver.
      if (running) forgetQueries(netns)
      const redirect = redirectDns(netns)
      sandbox.failure = null
      signal.addEventListener("abort", () => {
        const closed = redirect.close().then(() => {
          listener.close()
          this.#closing.delete(netns)
        })
        this.#closing.set(netns, closed)
      })
    } catch (error) {
      listener.close()
      throw error
    }
  }

  #answerFor(netns: string, sandbox: Sandbox): AnswerQuery {
    const resolver = { ...DOCKER_RESOLVER, from: { netns, address: LISTENER.address } }
    return (_, message, transport, reply) => {
      const known = this.#c.names.answerIfKnown(sandbox.networkIds, message, transport)
      if (known) return reply(known)
      const fail = () => {
        const failure = serverFailure(message, transport)
        if (failure) reply(failure)
      }
      if (sandbox.relays >= DNS_FORWARDS_PER_CLIENT_MAX || this.#relays >= DNS_FORWARDS_MAX) return fail()
      const finish = (answer: Uint8Array | null) => {
        cancel()
        clearTimeout(timer)
        sandbox.relays--
        this.#relays--
        if (sandbox.stop.signal.aborted) return
        if (answer) reply(answer)
        else fail()
      }
      sandbox.relays++
      this.#relays++
      const timer = setTimeout(finish, RELAY_TIMEOUT_MS, null)
      const cancel = askResolver(resolver, message, transport, finish)
    }
  }
}

/** Null for a malformed query. */
function serverFailure(message: Uint8Array, transport: DnsTransport): Uint8Array | null {
  const parsed = parseQuery(message)
  return "query" in parsed ? replyTo(parsed.query, transport, RCODE.serverFailure) : null
}

function forgetQueries(netns: string): void {
  const only = { protocol: "udp", port: DOCKER_RESOLVER.port } as const
  deleteConnections([{ family: 4, only }], () => true, netns)
}
