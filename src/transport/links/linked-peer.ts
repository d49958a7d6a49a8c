/**
 * A peer whose WireGuard packets travel over a link. Two loopback sockets stand in for the peer's WireGuard devices,
 * and packets are moved between these sockets and the link.
 */
import { type Clock, Timer } from "../../base/clock.ts"
import { isErrno, LinuxError } from "../../linux/errno.ts"
import { DATAGRAMS_MAX, LoopbackSocket } from "../../linux/net/loopback-socket.ts"
import { whenReadable } from "../../linux/runtime/readable.ts"
import type { LinkPump } from "./link-pump.ts"
import { type Device, isDevice } from "./packet-batch.ts"
import { type LinkCarrier, PacketLink } from "./packet-link.ts"

const DEVICES = [0, 1] as const
/**
 * The socket buffer holds bursts of a few milliseconds. No standing queue builds up in it, because packets beyond the
 * send window are read and dropped.
 */
const SOCKET_BUFFER_BYTES = 524_288
/**
 * After moving this many packets at once, the sockets are polled by timer. Polling costs less than waking up for each
 * packet, and fills the batches.
 */
const BULK_PACKETS = 8
const POLL_MS = 1

/** The side that opened a link. */
export type Opener = "self" | "peer"

export interface LinkedPeerOptions {
  /** The loopback IP address to which the sockets for this peer are bound. */
  address: Uint8Array
  /** The ports of the sockets that stand in for the peer, and the local WireGuard's ports, indexed by device. */
  socketPorts: readonly [number, number]
  wireguardPorts: readonly [number, number]
  pump: LinkPump
  clock: Clock
}

export class LinkedPeer {
  readonly #sockets: readonly [LoopbackSocket, LoopbackSocket]
  /**
   * The links to the peer, newest last. The newest link carries outgoing packets, because an older link may be dead.
   */
  readonly #links = new Map<Opener, PacketLink>()
  readonly #poll: Timer
  #cancelWait: (() => void) | null = null

  /** Opens the two loopback sockets. Throws `LinuxError`. */
  constructor(private readonly deps: LinkedPeerOptions) {
    const main = openDeviceSocket(deps, 0)
    try {
      this.#sockets = [main, openDeviceSocket(deps, 1)]
    } catch (error) {
      main.close()
      throw error
    }
    this.#poll = new Timer(deps.clock, () => deps.pump.request(this))
    deps.pump.request(this)
  }

  get links(): ReadonlyMap<Opener, PacketLink> {
    return this.#links
  }

  endpoint(device: Device): string {
    return `${this.deps.address.join(".")}:${this.#sockets[device].port}`
  }

  /** Adds a link over the carrier, and ends any earlier link that the same side opened. */
  add(opener: Opener, carrier: LinkCarrier): PacketLink {
    const earlier = this.#links.get(opener)
    const link = new PacketLink(carrier, this.deps.pump, this.deps.clock)
    this.remove(opener)
    this.#links.set(opener, link)
    earlier?.carrier.end()
    return link
  }

  remove(opener: Opener): void {
    this.#links.get(opener)?.release()
    this.#links.delete(opener)
  }

  /** Closes the loopback sockets. Call once, after the last link was removed. */
  close(): void {
    this.deps.pump.cancel(this)
    this.#poll.close()
    this.#cancelWait?.()
    for (const socket of this.#sockets) socket.close()
  }

  serve(): number {
    const links = [...this.#links.values()]
    let moved = 0
    for (const link of links) moved += this.#deliver(link)
    let hasMore = links.some((link) => link.hasReceived)
    for (const device of DEVICES) {
      const count = this.#forward(device)
      // Stop if this peer is closed: a failed send may have ended its last link.
      if (this.#poll.isClosed) return moved
      hasMore ||= count === DATAGRAMS_MAX
      moved += count
    }
    for (const link of links) link.flush()
    if (this.#poll.isClosed) return moved
    if (hasMore) this.deps.pump.request(this)
    else if (moved >= BULK_PACKETS) this.#poll.setUnlessPending(POLL_MS)
    else if (!this.#poll.isPending) this.#waitForPackets()
    return moved
  }

  /** Delivers packets received on the link to the local WireGuard. Returns the number of packets. */
  #deliver(link: PacketLink): number {
    const { wireguardPorts, pump } = this.deps
    let moved = 0
    while (moved < DATAGRAMS_MAX && link.hasReceived) {
      for (const { from, to, bytes, segmentBytes, packets } of link.take()!.runs) {
        if (this.#sockets[from].send(wireguardPorts[to], bytes, segmentBytes))
          pump.counters.receivedBytes += bytes.length
        else pump.counters.droppedPackets += packets
        moved += packets
      }
    }
    return moved
  }

  /** Forwards packets from the local WireGuard to the newest link. Returns the number of packets read. */
  #forward(to: Device): number {
    const { wireguardPorts, pump } = this.deps
    const link = [...this.#links.values()].at(-1)!
    const { count, dropped } = this.#sockets[to].receive((packet, sourcePort) => {
      const from = wireguardPorts.indexOf(sourcePort)
      if (isDevice(from)) link.send(from, to, packet)
    })
    pump.counters.droppedPackets += dropped
    link.flush()
    return count
  }

  #waitForPackets(): void {
    const wake = () => {
      this.#cancelWait = null
      this.deps.pump.request(this)
    }
    try {
      this.#cancelWait ??= whenReadable([this.#sockets[0].fd, this.#sockets[1].fd], wake)
    } catch (error) {
      // The process is out of file descriptors, so poll the sockets by timer instead.
      if (!(error instanceof LinuxError)) throw error
      this.#poll.set(POLL_MS)
    }
  }
}

/** Opens the loopback socket for one of the peer's devices, on any free port if another program has the usual port. */
function openDeviceSocket({ address, socketPorts }: LinkedPeerOptions, device: Device): LoopbackSocket {
  try {
    return new LoopbackSocket(address, socketPorts[device], SOCKET_BUFFER_BYTES)
  } catch (error) {
    if (!isErrno(error, "EADDRINUSE")) throw error
    return new LoopbackSocket(address, 0, SOCKET_BUFFER_BYTES)
  }
}
