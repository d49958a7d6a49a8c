/**
 * Queries the resolvers of the host's /etc/resolv.conf from the host's network namespace, so that resolvers on the
 * host's loopback work, whatever subnet the workload has.
 */
import { readFileSync, statSync } from "node:fs"
import type { Clock } from "../../base/clock.ts"
import { tryOr } from "../../base/errors.ts"
import type { DnsTransport } from "../../dns/answer.ts"
import type { Upstreams } from "../../dns/forwarder.ts"
import { withLengthPrefix, TcpMessageReader } from "../../dns/tcp-framing.ts"
import { parseResolvConf, type ResolvConf } from "../../dns/resolv-conf.ts"
import { tryUnlessShort } from "../../linux/errno.ts"
import { withNamespace } from "../../linux/namespaces.ts"
import { DNS_PORT } from "../../model/dns/queries.ts"

/** Shortest time between two checks of resolv.conf for changes. */
export const RESOLV_CONF_CHECK_MS = 500
const RESOLV_CONF_MAX_BYTES = 65_536

const RESOLV_CONF = "/etc/resolv.conf"
/** The default of resolv.conf(5) for a file without a nameserver. */
const DEFAULT_SERVER = "127.0.0.1"

/** `sendError` is set if the query could not be sent at all. */
export type OnAnswer = (message: Uint8Array | null, sendError?: unknown) => void

/** Reads the host's resolv.conf again when it has changed; checked at most every RESOLV_CONF_CHECK_MS. */
export class HostResolvers implements Upstreams {
  #known: ResolvConf = { servers: [], search: [] }
  #stamp = ""
  #nextCheckAt = Number.NEGATIVE_INFINITY

  /** Only tests pass another `port`. */
  constructor(
    private readonly clock: Clock,
    private readonly path: string = RESOLV_CONF,
    private readonly port: number = DNS_PORT,
  ) {}

  #current(): ResolvConf {
    const now = this.clock.monotonic()
    if (now >= this.#nextCheckAt) {
      this.#nextCheckAt = now + RESOLV_CONF_CHECK_MS
      this.#readIfChanged()
    }
    return this.#known
  }

  #readIfChanged(): void {
    const stat = statSync(this.path, { throwIfNoEntry: false, bigint: true })
    const stamp = stat ? `${stat.dev} ${stat.ino} ${stat.size} ${stat.mtimeNs}` : ""
    if (stamp === this.#stamp && stamp !== "") return
    const read = () => (stat && stat.size <= RESOLV_CONF_MAX_BYTES ? readFileSync(this.path, "utf8") : "")
    // The known resolvers stay while a shortage keeps the file from being read.
    const text = tryOr(null, () => tryUnlessShort("", read))
    if (text === null) return
    this.#stamp = stamp
    const { servers, search } = parseResolvConf(text)
    this.#known = { servers, search }
  }

  servers(): readonly string[] {
    return this.isConfigured() ? this.#known.servers : [DEFAULT_SERVER]
  }

  isConfigured(): boolean {
    return this.#current().servers.length > 0
  }

  searchDomains(): readonly string[] {
    return this.#current().search
  }

  /**
   * Each query has its own socket, so the kernel chooses a random source port and accepts packets only from the
   * resolver.
   */
  query(server: string, message: Uint8Array, transport: DnsTransport, onAnswer: OnAnswer): () => void {
    return askResolver({ hostname: server, port: this.port }, message, transport, onAnswer)
  }
}

interface Resolver {
  hostname: string
  port: number
  /** The namespace and source address of the query. By default it is sent from the host's namespace. */
  from?: { netns: string; address?: string }
}

/**
 * Sends one DNS message to a resolver, and calls `onAnswer` with each reply, or with null after a failure. Returns a
 * function that cancels the query.
 */
export function askResolver(resolver: Resolver, message: Uint8Array, transport: DnsTransport, onAnswer: OnAnswer) {
  return transport === "udp" ? askByUdp(resolver, message, onAnswer) : askByTcp(resolver, message, onAnswer)
}

/**
 * Opens a socket in the namespace of `from`. Bun creates a socket for a numeric address before it returns the promise.
 */
function openFrom<T>(from: Resolver["from"], open: () => Promise<T>): Promise<T> {
  return from ? withNamespace(from.netns, () => ({ opened: open() })).opened : open()
}

function askByUdp({ from, ...resolver }: Resolver, message: Uint8Array, onAnswer: OnAnswer): () => void {
  return cancellable(onAnswer, async (answer) => {
    const socket = await openFrom(from, () =>
      Bun.udpSocket({
        binaryType: "uint8array",
        // Bun binds to 0.0.0.0 by default, from where an IPv6 address cannot be reached.
        hostname: from?.address ?? (resolver.hostname.includes(":") ? "::" : "0.0.0.0"),
        connect: resolver,
        socket: { data: (_, data) => answer(data), error: () => answer(null) },
      }),
    )
    try {
      socket.send(message)
    } catch (error) {
      socket.close()
      throw error
    }
    return () => socket.close()
  })
}

function askByTcp({ from, ...resolver }: Resolver, message: Uint8Array, onAnswer: OnAnswer): () => void {
  return cancellable(onAnswer, async (answer) => {
    const unframer = new TcpMessageReader()
    const socket = await openFrom(from, () =>
      Bun.connect({
        ...(from?.address ? { localAddress: from.address } : {}),
        ...resolver,
        socket: {
          data: (_, data) => {
            const messages = unframer.take(data)
            if (messages === null) answer(null)
            for (const each of messages ?? []) answer(each)
          },
          error: () => answer(null),
          close: () => answer(null),
          end: () => answer(null),
        },
      }),
    )
    // One write suffices, because a new connection has room for a whole query.
    socket.write(withLengthPrefix(message))
    return () => void socket.terminate()
  })
}

/** Runs `open` asynchronously. The returned function cancels; a connection that opens after that is closed at once. */
export function cancellable(onAnswer: OnAnswer, open: (answer: OnAnswer) => Promise<() => void>): () => void {
  let isOver = false
  let close: (() => void) | null = null
  const answer: OnAnswer = (message, sendError) => {
    if (!isOver) onAnswer(message, sendError)
  }
  const opened = async () => {
    try {
      const closeOpened = await open(answer)
      if (isOver) closeOpened()
      else close = closeOpened
    } catch (error) {
      answer(null, error)
    }
  }
  // Report a synchronous failure asynchronously as well.
  queueMicrotask(() => void opened())
  return () => {
    isOver = true
    close?.()
  }
}
