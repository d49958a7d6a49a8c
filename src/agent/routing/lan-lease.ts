/**
 * Keeps a router namespace on a LAN in service while other nodes stand by with the same MAC address. The router
 * announces itself by gratuitous ARP, from which switches learn its port. The announcement ends with the creation time
 * of its endpoint, so that a node which is cut off from the servers still learns of its successor.
 */
import type { Clock } from "../../base/clock.ts"
import type { FrameListener, PacketSockets } from "../../kernel/kernel.ts"
import { bareIp, familyOf } from "../../model/addresses/ip.ts"
import type { EndpointRecord } from "../../model/endpoints/endpoint.ts"
import { HOST_NAMESPACE } from "../../model/kernel/dataplane.ts"
import { LAN_LEASE_MS } from "../../model/routing/router-namespace.ts"
import { BROADCAST, gratuitousArp } from "../../packets/arp.ts"
import { concat, ETHERTYPE, macBytes, uint16 } from "../../packets/fields.ts"
import { compileFilter } from "../../packets/filter/compile.ts"
import { all, hasMac, match, not, OUTGOING } from "../../packets/filter/condition.ts"
import { isSameList } from "../../base/same-list.ts"

const ETHERTYPE_AT = 12
const ARP_FRAME_BYTES = 42
const TRAILER_MARK = Buffer.from("ovl:")
const TIME_BYTES = 6
const ANNOUNCEMENT_BYTES = ARP_FRAME_BYTES + TRAILER_MARK.length + TIME_BYTES
const BUFFER_BYTES = 16_384

export interface LanLeaseOptions {
  endpoint: EndpointRecord
  /**
   * The host's LAN interface. Announcements are read there, because a macvlan does not get broadcasts from its own MAC
   * address (drivers/net/macvlan.c).
   */
  device: string
  sockets: PacketSockets
  clock: Clock
  onSuperseded: () => void
}

export class LanLease {
  #sockets: { lan: FrameListener; loopback: FrameListener } | null = null
  /** Until when another node's router counts as having replaced this router, on the monotonic clock. */
  #supersededUntil = Number.NEGATIVE_INFINITY

  constructor(private readonly deps: LanLeaseOptions) {}

  /** Whether a newer router namespace on another node is announcing itself. */
  get isSuperseded(): boolean {
    return this.deps.clock.monotonic() < this.#supersededUntil
  }

  /**
   * Renews the lease and announces the router. Call every few seconds while it is on the LAN. Throws the kernel's
   * error.
   */
  renew(): void {
    const { mac } = this.deps.endpoint
    this.#sockets ??= this.#open()
    for (const type of Object.values(ETHERTYPE))
      this.#sockets.loopback.send(concat(BROADCAST, macBytes(mac), uint16(type), new Uint8Array(ARP_FRAME_BYTES)))
    this.#sockets.lan.send(announcementOf(this.deps.endpoint))
  }

  /** Closes the sockets. The next `renew` opens them again. */
  close(): void {
    this.#sockets?.lan.close()
    this.#sockets?.loopback.close()
    this.#sockets = null
  }

  #open(): { lan: FrameListener; loopback: FrameListener } {
    const { endpoint, device, sockets } = this.deps
    const common = {
      bufferBytes: BUFFER_BYTES,
      onFrame: (frame: Uint8Array) => this.#receive(frame),
      onFailed: () => this.close(),
    }
    const announcements = all(not(OUTGOING), match(ETHERTYPE_AT, 2, ETHERTYPE.arp), hasMac("src", endpoint.mac))
    const filter = compileFilter(announcements, ANNOUNCEMENT_BYTES)
    const lan = sockets.listenFrames({ ...common, ns: HOST_NAMESPACE, device, filter })
    try {
      const nothing = compileFilter(null, 0)
      return { lan, loopback: sockets.listenFrames({ ...common, ns: endpoint.netns!, device: "lo", filter: nothing }) }
    } catch (error) {
      lan.close()
      throw error
    }
  }

  #receive(frame: Uint8Array): void {
    const { endpoint, clock, onSuperseded } = this.deps
    const trailer = Buffer.from(frame.subarray(ARP_FRAME_BYTES))
    if (frame.length < ANNOUNCEMENT_BYTES || !isSameList(trailer.subarray(0, TRAILER_MARK.length), TRAILER_MARK)) return
    if (trailer.readUIntBE(TRAILER_MARK.length, TIME_BYTES) <= Date.parse(endpoint.created)) return
    const isNew = !this.isSuperseded
    this.#supersededUntil = clock.monotonic() + LAN_LEASE_MS
    if (isNew) onSuperseded()
  }
}

/**
 * Builds the gratuitous ARP frame. An endpoint without an IPv4 address announces 0.0.0.0, which switches learn from
 * too.
 */
function announcementOf({ mac, ip, created }: EndpointRecord): Uint8Array {
  const address = familyOf(ip!) === 4 ? bareIp(ip!) : "0.0.0.0"
  const time = Buffer.alloc(TIME_BYTES)
  time.writeUIntBE(Date.parse(created), 0, TIME_BYTES)
  return concat(gratuitousArp(mac, address), TRAILER_MARK, time)
}
