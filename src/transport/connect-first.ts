/** Tries several addresses, staggered as in RFC 8305, and takes the first connection. */
import { isIP } from "node:net"
import { type Clock, Timer } from "../base/clock.ts"
import { OvlError } from "../base/errors.ts"
import { parseAddress, withPort } from "./address.ts"
import { connectError, connectTimeout } from "./connection-errors.ts"
import type { PeerConnection } from "./peer.ts"

/** The next address is tried in parallel when a connection takes longer than this. */
const STAGGER_MS = 250
/** An error message names at most this many failed addresses. */
const NAMED_MAX = 4
/**
 * Error codes which mean that another node or cluster has the address. They say nothing about whether this node is in
 * its cluster.
 */
const WRONG_PEER = new Set(["peer_wrong_node", "peer_wrong_cluster", "peer_not_server"])

export interface ConnectFirstOptions {
  /** The addresses to try, as `host:port`, the likeliest first. A host may be a name. */
  addresses: readonly string[]
  /**
   * Connects to one address, whose host is always an IP address. Calls `onStep` after each completed connection step.
   */
  connect: (address: string, onStep: () => void) => Promise<PeerConnection>
  resolve: (name: string) => Promise<string[]>
  /**
   * The timeout for all attempts together, which restarts whenever an attempt completes a step. All attempts start
   * within about the first half of this time.
   */
  timeoutMs: number
  /** Whether all addresses belong to one server, so that its first refusal is final. */
  isOneServer?: boolean
  clock: Clock
}

/**
 * Resolves with the first connection that succeeds. Rejects with a server's refusal (kind forbidden), or else with an
 * error of kind unavailable that names the addresses that were tried.
 */
export function connectFirst(options: ConnectFirstOptions): Promise<PeerConnection> {
  return new Attempts(options).result
}

/** Resolves `name:port` to one `host:port` for each IP address of the name. An IP address is returned unchanged. */
export async function resolveAddress(address: string, resolve: ConnectFirstOptions["resolve"]): Promise<string[]> {
  if (!isName(address)) return [address]
  const { host, port } = parseAddress(address)
  return withPort(await resolve(host), port)
}

function isName(address: string): boolean {
  return isIP(parseAddress(address).host) === 0
}

class Attempts {
  readonly #outcome = Promise.withResolvers<PeerConnection>()
  readonly result = this.#outcome.promise
  readonly #waiting: string[]
  /** The error of each tried address; null while its attempt runs. A name that was resolved has no entry. */
  readonly #failures = new Map<string, OvlError | null>()
  readonly #stagger: Timer
  readonly #deadline: Timer

  constructor(private readonly options: ConnectFirstOptions) {
    this.#waiting = [...options.addresses]
    this.#stagger = new Timer(options.clock, () => this.#next())
    this.#deadline = new Timer(options.clock, () => this.#fail())
    this.#deadline.set(options.timeoutMs)
    this.#next()
  }

  #next(): void {
    if (this.#deadline.isClosed) return
    const { addresses, timeoutMs } = this.options
    const address = this.#waiting.shift()
    if (address === undefined) return this.#failures.values().some((error) => !error) ? undefined : this.#fail()
    if (this.#failures.has(address)) return this.#next()
    // The first address gets the full stagger delay before the next attempt starts, however many addresses follow.
    this.#stagger.set(this.#failures.size === 0 ? STAGGER_MS : Math.min(STAGGER_MS, timeoutMs / 2 / addresses.length))
    this.#failures.set(address, null)
    this.#try(address).catch((thrown) => {
      const error = connectError(address, thrown)
      this.#failures.set(address, error)
      if (this.options.isOneServer && isRefusal(error)) this.#fail()
      else this.#next()
    })
  }

  async #try(address: string): Promise<void> {
    if (isName(address)) {
      this.#waiting.unshift(...(await resolveAddress(address, this.options.resolve)))
      this.#failures.delete(address)
      return this.#next()
    }
    const { connect, timeoutMs } = this.options
    const connection = await connect(address, () => this.#deadline.set(timeoutMs))
    if (this.#deadline.isClosed) return connection.close()
    this.#end()
    this.#outcome.resolve(connection)
  }

  #fail(): void {
    this.#end()
    const { timeoutMs } = this.options
    const errors = [...this.#failures].map(([address, error]) => error ?? connectTimeout(address, timeoutMs))
    this.#outcome.reject(errors.find(isRefusal) ?? noneAnswers(errors))
  }

  #end(): void {
    this.#stagger.close()
    this.#deadline.close()
  }
}

function isRefusal({ kind, code }: OvlError): boolean {
  return kind === "forbidden" && !WRONG_PEER.has(code)
}

function noneAnswers(errors: readonly OvlError[]): OvlError {
  const [first] = errors
  if (errors.length === 1 && first?.kind === "unavailable") return first
  const named = errors.slice(0, NAMED_MAX).map(({ message }) => message)
  if (errors.length > NAMED_MAX) named.push(`and ${errors.length - NAMED_MAX} more addresses`)
  return new OvlError("peer_unreachable", named.join("; ") || "no address is known", {
    hint: first?.hint ?? "name a server: ovl join ADDR",
    cause: errors,
  })
}
