/**
 * The relay's side of the passthrough: keeps the bindings that nodes request, and lets the kernel pass packets between
 * two nodes once each has a binding for the other.
 */
import { createHmac } from "node:crypto"
import type { Clock } from "../../base/clock.ts"
import { messageOf } from "../../base/errors.ts"
import type { Log } from "../../base/log.ts"
import { type Random, randomHex } from "../../base/random.ts"
import type { TunnelDriver } from "../../kernel/kernel.ts"
import { type Binding, type BoundPair, passthroughPort } from "../../model/tunnel/passthrough.ts"
import { splitEndpoint } from "../../model/tunnel/wireguard.ts"
import type { Topology, TunnelPeer } from "../../overlay/tunnel/topology.ts"
import { isCandidate, type PathProbe } from "./messages.ts"

/**
 * A binding ends when its node's daemon runs and has not renewed it for this long. The bindings of a node whose daemon is
 * down stay, because its kernel goes on using them.
 */
export const BINDING_LASTS_MS = 180_000
/** A binding stays this long on a former relay, so that its pair can move to another path without a lost packet. */
export const LINGER_MS = 10_000
/** A node may change a binding at most once in this time, since each change is a write to the kernel. */
export const CHANGE_INTERVAL_MS = 500
const COOKIE_LASTS_MS = 60_000
const COOKIE_DIGITS = 32

export interface RelayBindingsOptions {
  driver: Pick<TunnelDriver, "passThrough" | "installedBindings">
  clock: Clock
  random: Random
  log: Log
  onRepair: (objects: readonly string[]) => void
  /** Requests a reconcile, and resolves after it. */
  wake: () => Promise<void>
}

/** What the relay answers to a binding request. `isPaired` says that its kernel passes the pair's packets. */
export type BindingAnswer = Required<Pick<PathProbe, "cookie" | "isPaired">>

/** A binding with the monotonic times of its last renewal and its last change. */
interface Entry {
  binding: Binding
  renewedAt: number
  changedAt: number
}

const keyOf = (port: number, peerPort: number) => `${port} ${peerPort}`

export class RelayBindings {
  readonly #secret: string
  /** The bindings by `keyOf`. Null while this node passes nothing through. */
  #bindings: Map<string, Entry> | null = null
  #topology: Topology | null = null
  /** The other nodes, by their `passthroughPort`. */
  #peerByPort = new Map<number, TunnelPeer>()
  /** Whether the kernel's table is known to match the bindings. */
  #isWritten = false
  /** Why the kernel has refused the last write, or null. */
  #failure: string | null = null

  constructor(private readonly deps: RelayBindingsOptions) {
    this.#secret = randomHex(deps.random, 64)
  }

  /** Why the kernel has refused the table. Null if it has not, or if this relay serves fewer than two nodes. */
  get failure(): string | null {
    return this.#topology?.passesThrough && this.#topology.peers.length >= 2 ? this.#failure : null
  }

  /**
   * Brings the kernel's table in step with the bindings. It never throws: without the table, nodes send their packets
   * inside their tunnels to the relay.
   */
  sync(topology: Topology, { recheck, isSynced }: { recheck: boolean; isSynced: boolean }): void {
    if (topology !== this.#topology)
      this.#peerByPort = new Map(topology.peers.map((peer) => [passthroughPort(peer.tunnel.address), peer]))
    this.#topology = topology
    try {
      if (topology.passesThrough || this.#bindings?.size) this.#keep(recheck, isSynced)
      else if (isSynced) this.#end()
    } catch (error) {
      const why = messageOf(error)
      if (why !== this.#failure)
        this.deps.log.warn("cannot pass packets through; the relay encrypts them again", { why })
      this.#failure = why
    }
  }

  #keep(recheck: boolean, isSynced: boolean): void {
    const { driver, clock, onRepair } = this.deps
    const now = clock.monotonic()
    if (this.#bindings === null) {
      const installed = driver.installedBindings()
      this.#bindings = new Map(
        installed.map((binding) => [
          keyOf(binding.port, binding.peerPort),
          { binding, renewedAt: now, changedAt: -Infinity },
        ]),
      )
      this.#isWritten = false
    }
    // Stale cluster state may lack a node that has a binding.
    if (isSynced) this.#dropEnded(now)
    if (!recheck && (this.#isWritten || this.#failure !== null)) return
    const wasWritten = this.#isWritten
    this.#isWritten = false
    const changed = driver.passThrough(this.#pairs())
    this.#isWritten = true
    this.#failure = null
    if (wasWritten) onRepair(changed)
  }

  #end(): void {
    if (this.#bindings === null && this.#isWritten) return
    this.deps.driver.passThrough(null)
    this.#bindings = null
    this.#isWritten = true
  }

  #dropEnded(now: number): void {
    for (const entry of this.#bindings!.values()) {
      const node = this.#peerByPort.get(entry.binding.port)
      if (!this.#topology!.passesThrough)
        entry.renewedAt = Math.min(entry.renewedAt, now - BINDING_LASTS_MS + LINGER_MS)
      else if (!node?.alive) entry.renewedAt = now
      if (node && this.#peerByPort.has(entry.binding.peerPort) && now - entry.renewedAt < BINDING_LASTS_MS) continue
      this.#drop(entry.binding)
    }
  }

  #drop(binding: Binding): void {
    if (this.#counterpart(binding)) this.#isWritten = false
    this.#bindings!.delete(keyOf(binding.port, binding.peerPort))
  }

  #counterpart({ port, peerPort }: Binding): Binding | undefined {
    return this.#bindings?.get(keyOf(peerPort, port))?.binding
  }

  #pairs(): BoundPair[] {
    return [...this.#bindings!.values()].flatMap(({ binding }): BoundPair[] => {
      const counterpart = this.#counterpart(binding)
      return counterpart && binding.port < binding.peerPort ? [[binding, counterpart]] : []
    })
  }

  /**
   * Handles an authenticated binding request of `node`, which came from `source` to this host's address `local`. Resolves
   * to the answer, or to null if there is none to give.
   */
  async take(node: TunnelPeer, request: PathProbe, source: string, local: string): Promise<BindingAnswer | null> {
    const port = passthroughPort(node.tunnel.address)
    const peerPort = splitEndpoint(request.target).port
    const isServed = this.#topology?.passesThrough && [port, peerPort].every((each) => this.#peerByPort.has(each))
    if (!this.#bindings || !isServed || port === peerPort || !isCandidate(source)) return null
    const now = this.deps.clock.monotonic()
    const cookie = this.#cookie(node, source, now)
    if (request.cookie !== cookie) return { cookie, isPaired: false }
    const binding = { port, peerPort, source: splitEndpoint(source), local }
    const before = this.#bindings.get(keyOf(port, peerPort))
    const isNew = !Bun.deepEquals(binding, before?.binding)
    if (isNew && before && now - before.changedAt < CHANGE_INTERVAL_MS) return null
    if (isNew) this.#dropRivals(binding)
    this.#bindings.set(keyOf(port, peerPort), { binding, renewedAt: now, changedAt: isNew ? now : before!.changedAt })
    if (isNew && this.#counterpart(binding)) {
      this.#isWritten = false
      await this.deps.wake()
    }
    return { cookie, isPaired: this.#failure === null && this.#counterpart(binding) !== undefined }
  }

  /**
   * Returns the text that a request must repeat. Only a node that receives packets at `source` learns it, so neither a forged
   * source nor a replayed request can direct a pair's packets elsewhere.
   */
  #cookie(node: TunnelPeer, source: string, now: number): string {
    const text = `${node.id} ${source} ${Math.floor(now / COOKIE_LASTS_MS)}`
    return createHmac("sha256", this.#secret).update(text).digest("hex").slice(0, COOKIE_DIGITS)
  }

  /** Ends the bindings of other nodes with the same source and peer, as when a NAT has given a port to another host. */
  #dropRivals({ port, peerPort, source }: Binding): void {
    for (const other of this.#peerByPort.keys()) {
      const rival = other === port ? undefined : this.#bindings!.get(keyOf(other, peerPort))?.binding
      if (rival && Bun.deepEquals(rival.source, source)) this.#drop(rival)
    }
  }
}
