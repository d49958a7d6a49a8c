/** A peer with a link: the loopback sockets that stand for its WireGuard devices, and the packets between both. */
import { type Clock, Timer } from "../../base/clock.ts"
import { isErrno, LinuxError } from "../../linux/errno.ts"
import { DATAGRAMS_MAX, LoopbackSocket } from "../../linux/loopback-socket.ts"
import { whenReadable } from "../../linux/readable.ts"
import type { LinkPump } from "./link-pump.ts"
import { type Device, isDevice } from "./packet-batch.ts"
import { type LinkCarrier, PacketLink } from "./packet-link.ts"

const DEVICES = [0, 1] as const
/** Holds the bursts of some milliseconds. It is no standing queue: packets beyond the window are read and dropped. */
const SOCKET_BUFFER_BYTES = 524_288
/** After moving this many packets at once, the sockets are polled: that costs less than a wake-up, and fills batches. */
const BULK_PACKETS = 8
const POLL_MS = 1

/** Who has opened a link. */
export type Opener = "self" | "peer"

export interface LinkedPeerOptions {
  /** On loopback. */
  address: Uint8Array
  /** By device: the ports for the peer's sockets, and those of the local WireGuard. */
  socketPorts: readonly [number, number]
  wireguardPorts: readonly [number, number]
  pump: LinkPump
  clock: Clock
}

export class LinkedPeer {
  readonly #o: LinkedPeerOptions
  readonly #sockets: readonly [LoopbackSocket, LoopbackSocket]
  /** The newest comes last, and carries the packets to the peer: an older one may be dead. */
  readonly #links = new Map<Opener, PacketLink>()
  readonly #poll: Timer
  #cancelWait: (() => void) | null = null

  /** Throws `LinuxError`. */
  constructor(options: LinkedPeerOptions) {
    this.#o = options
    const main = openSocket(options, 0)
    try {
      this.#sockets = [main, openSocket(options, 1)]
    } catch (error) {
      main.close()
      throw error
    }
    this.#poll = new Timer(options.clock, () => options.pump.request(this))
    options.pump.request(this)
  }

  get links(): ReadonlyMap<Opener, PacketLink> {
    return this.#links
  }

  endpoint(device: Device): string {
    return `${this.#o.address.join(".")}:${this.#sockets[device].port}`
  }

  /** Ends an earlier link of the same opener. */
  add(opener: Opener, carrier: LinkCarrier): PacketLink {
    const earlier = this.#links.get(opener)
    const link = new PacketLink(carrier, this.#o.pump, this.#o.clock)
    this.remove(opener)
    this.#links.set(opener, link)
    earlier?.carrier.end()
    return link
  }

  remove(opener: Opener): void {
    this.#links.get(opener)?.release()
    this.#links.delete(opener)
  }

  /** Call once, after the last link was removed. */
  close(): void {
    this.#o.pump.cancel(this)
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
      // A failed send may have ended the last link.
      if (this.#poll.isClosed) return moved
      hasMore ||= count === DATAGRAMS_MAX
      moved += count
    }
    for (const link of links) link.flush()
    if (this.#poll.isClosed) return moved
    if (hasMore) this.#o.pump.request(this)
    else if (moved >= BULK_PACKETS) this.#poll.setUnlessPending(POLL_MS)
    else if (!this.#poll.isPending) this.#waitForPackets()
    return moved
  }

  /** From the link to the local WireGuard. */
  #deliver(link: PacketLink): number {
    const { wireguardPorts, pump } = this.#o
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

  /** From the local WireGuard to the link. */
  #forward(to: Device): number {
    const { wireguardPorts, pump } = this.#o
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
      this.#o.pump.request(this)
    }
    try {
      this.#cancelWait ??= whenReadable([this.#sockets[0].fd, this.#sockets[1].fd], wake)
    } catch (error) {
      // Out of descriptors.
      if (!(error instanceof LinuxError)) throw error
      this.#poll.set(POLL_MS)
    }
  }
}

/** Takes any free port if another program has the usual one. */
function openSocket({ address, socketPorts }: LinkedPeerOptions, device: Device): LoopbackSocket {
  try {
    return new LoopbackSocket(address, socketPorts[device], SOCKET_BUFFER_BYTES)
  } catch (error) {
    if (!isErrno(error, "EADDRINUSE")) throw error
    return new LoopbackSocket(address, 0, SOCKET_BUFFER_BYTES)
  }
}
