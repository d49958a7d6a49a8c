/** Answers one guest's DHCP requests and router solicitations. It listens in the guest's relay, which no other endpoint reaches. */
import type { Clock } from "../../base/clock.ts"
import { guestVethMac } from "../../kernel/guests/guest-devices.ts"
import { GUEST_DEVICE } from "../../kernel/guests/relay-routing.ts"
import { LinuxError } from "../../linux/errno.ts"
import { SO_RCVBUF, SOL_SOCKET, setSocketFilter, setsockopt } from "../../linux/libc.ts"
import { PacketSocket } from "../../linux/packet-socket.ts"
import { type DatagramReader, readDatagrams } from "../../linux/readable.ts"
import { type GuestState, relayNamespace } from "../../model/guest.ts"
import { answerGuest, requestFilter, sourceMac } from "../../packets/dhcp/answer.ts"
import { routerAdvertisement } from "../../packets/dhcp/router-advertisement.ts"
import { compileFilter } from "../../packets/filter/compile.ts"

/** Beyond this, the kernel drops a guest's requests for the rest of the second. */
const REQUESTS_PER_SECOND_MAX = 50
const REQUEST_BUFFER_BYTES = 65_536
/** The default of MaxRtrAdvInterval (RFC 4861, 6.2.1). */
const ADVERTISEMENT_INTERVAL_MS = 600_000

export class LeaseServer {
  readonly state: GuestState
  /** Source MAC of the last request if it is not the endpoint's; null once a request has been answered. */
  wrongMac: string | null = null
  /** False after `close`, and after the interface went down. */
  isOpen = true
  readonly #clock: Clock
  readonly #socket: PacketSocket
  readonly #reader: DatagramReader
  #hasAnswered = false
  #requests = 0
  #cancelWindow = () => {}
  #cancelAdvertisement = () => {}

  /** Throws `LinuxError`. */
  constructor(state: GuestState, clock: Clock) {
    this.state = state
    this.#clock = clock
    this.#socket = PacketSocket.open({
      namespace: relayNamespace(state.tap),
      device: GUEST_DEVICE,
      filter: requestFilter(),
    })
    setsockopt(this.#socket.fd, SOL_SOCKET, SO_RCVBUF, REQUEST_BUFFER_BYTES)
    this.#reader = readDatagrams(this.#socket.fd, {
      onDatagram: (frame) => this.#answer(frame),
      onFailed: () => this.close(),
    })
    this.#advertise()
  }

  close(): void {
    this.isOpen = false
    this.#cancelWindow()
    this.#cancelAdvertisement()
    this.#reader.close()
  }

  #answer(frame: Uint8Array): void {
    if (!this.#admitsRequest()) return
    const sender = sourceMac(frame)
    // A DHCP client of the host, which tries every interface, is not the guest.
    if (sender === guestVethMac(this.state.endpointId)) return
    const reply = answerGuest(frame, this.state)
    if (reply !== null) {
      this.#hasAnswered = true
      this.#send(reply)
    }
    this.wrongMac = this.#hasAnswered || sender === this.state.mac ? null : sender
  }

  #admitsRequest(): boolean {
    const { fd } = this.#socket
    this.#requests++
    if (this.#requests === 1)
      this.#cancelWindow = this.#clock.after(1_000, () => {
        if (this.#requests >= REQUESTS_PER_SECOND_MAX) setSocketFilter(fd, requestFilter())
        this.#requests = 0
      })
    if (this.#requests === REQUESTS_PER_SECOND_MAX) setSocketFilter(fd, compileFilter(null, 0))
    return this.#requests <= REQUESTS_PER_SECOND_MAX
  }

  #advertise(): void {
    if (this.state.ipv6 === null) return
    this.#send(routerAdvertisement(this.state, this.state.ipv6))
    this.#cancelAdvertisement = this.#clock.after(ADVERTISEMENT_INTERVAL_MS, () => this.#advertise())
  }

  #send(frame: Uint8Array): void {
    try {
      this.#socket.send(frame)
    } catch (error) {
      // Treat a failed send as packet loss: the guest retransmits.
      if (!(error instanceof LinuxError)) throw error
    }
  }
}
