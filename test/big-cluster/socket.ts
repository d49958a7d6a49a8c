/** A TCP connection between two simulated hosts. It counts the bytes, and charges both hosts for their system calls. */
import type { Wire } from "../../src/transport/session/channel.ts"
import { COSTS } from "./costs.ts"
import { type Host, later } from "./host.ts"

/** Ethernet, IP, TCP with timestamps, and a TLS 1.3 record, counted once for each write. */
const HEADER_BYTES = 14 + 20 + 32 + 22

const openSockets = new Set<Socket>()

/** Stops a host like `kill -9` stops a daemon: its peers see their connections close. */
export function kill(host: Host): void {
  host.isOn = false
  for (const socket of openSockets) if (socket.host === host) socket.destroy()
}

export class Socket implements Wire {
  readonly host: Host
  readonly address: string
  #peer: Socket = this
  #received: Uint8Array[] = []
  #onBytes: ((bytes: Uint8Array) => void) | null = null
  readonly #onGone: (() => void)[] = []
  #inFlight: (Uint8Array | null)[] = []

  private constructor(host: Host, address: string) {
    this.host = host
    this.address = address
    openSockets.add(this)
  }

  static pair(client: Host, server: Host, address: string): [client: Socket, server: Socket] {
    const near = new Socket(client, address)
    const far = new Socket(server, client.name)
    near.#peer = far
    far.#peer = near
    return [near, far]
  }

  get isOpen(): boolean {
    return openSockets.has(this)
  }

  write(bytes: Uint8Array, onWritten: () => void): void {
    if (!this.isOpen) return
    this.#charge(bytes)
    this.host.usage.sentBytes += HEADER_BYTES + bytes.length
    this.host.usage.writes++
    this.#transmit(bytes)
    queueMicrotask(onWritten)
  }

  pendingBytes(): number {
    return 0
  }

  end(): void {
    this.destroy()
  }

  destroy(): void {
    if (!openSockets.delete(this)) return
    this.#transmit(null)
    for (const callback of this.#onGone.splice(0)) this.soon(callback)
  }

  soon(callback: () => void): void {
    this.host.soon(callback)
  }

  attach(onBytes: (bytes: Uint8Array) => void, onGone: () => void): void {
    this.#onBytes = onBytes
    this.onGone(onGone)
    this.soon(() => this.#read())
  }

  onGone(callback: () => void): void {
    if (this.isOpen) this.#onGone.push(callback)
    else callback()
  }

  /** Null closes the connection. The queue keeps the order, however the times of arrival are rounded. */
  #transmit(bytes: Uint8Array | null): void {
    this.#inFlight.push(bytes)
    later(COSTS.latency, () => this.#peer.#arrive(this.#inFlight.shift() ?? null))
  }

  #arrive(bytes: Uint8Array | null): void {
    if (bytes === null) return this.soon(() => this.destroy())
    this.host.usage.receivedBytes += HEADER_BYTES + bytes.length
    if (this.#received.push(bytes) === 1) this.soon(() => this.#read())
  }

  /** One read takes all that arrived while the host was busy. */
  #read(): void {
    if (!this.isOpen || this.#onBytes === null || this.#received.length === 0) return
    const bytes = this.#received.length === 1 ? this.#received[0]! : Buffer.concat(this.#received)
    this.#received = []
    this.#charge(bytes)
    this.#onBytes(bytes)
  }

  #charge(bytes: Uint8Array): void {
    this.host.spend(COSTS.socketCall + COSTS.socketByte * bytes.length)
  }
}
