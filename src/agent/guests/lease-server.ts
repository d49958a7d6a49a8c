/** Answers one guest's DHCP requests and router solicitations. It listens in the guest's relay, which no other endpoint reaches. */
import type { Clock } from "../../base/clock.ts"
import type { FrameListener, PacketSockets } from "../../kernel/kernel.ts"
import { GUEST_DEVICE, type GuestState, guestVethMac, relayNamespace } from "../../model/guest.ts"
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
  readonly #socket: FrameListener
  #hasAnswered = false
  #requests = 0
  #cancelWindow = () => {}
  #cancelAdvertisement = () => {}

  /** Throws `LinuxError`. */
  constructor(state: GuestState, sockets: PacketSockets, clock: Clock) {
    this.state = state
    this.#clock = clock
    this.#socket = sockets.listenFrames({
      ns: relayNamespace(state.tap),
      device: GUEST_DEVICE,
      filter: requestFilter(),
      bufferBytes: REQUEST_BUFFER_BYTES,
      onFrame: (frame) => this.#answer(frame),
      onFailed: () => this.close(),
    })
    this.#advertise()
  }

  close(): void {
    this.isOpen = false
    this.#cancelWindow()
    this.#cancelAdvertisement()
    this.#socket.close()
  }

  #answer(frame: Uint8Array): void {
    if (!this.#admitsRequest()) return
    const sender = sourceMac(frame)
    // A DHCP client of the host, which tries every interface, is not the guest.
    if (sender === guestVethMac(this.state.endpointId)) return
    const reply = answerGuest(frame, this.state)
    if (reply !== null) {
      this.#hasAnswered = true
      this.#socket.send(reply)
    }
    this.wrongMac = this.#hasAnswered || sender === this.state.mac ? null : sender
  }

  #admitsRequest(): boolean {
    this.#requests++
    if (this.#requests === 1)
      this.#cancelWindow = this.#clock.after(1_000, () => {
        if (this.#requests >= REQUESTS_PER_SECOND_MAX) this.#socket.setFilter(requestFilter())
        this.#requests = 0
      })
    if (this.#requests === REQUESTS_PER_SECOND_MAX) this.#socket.setFilter(compileFilter(null, 0))
    return this.#requests <= REQUESTS_PER_SECOND_MAX
  }

  #advertise(): void {
    if (this.state.ipv6 === null) return
    this.#socket.send(routerAdvertisement(this.state, this.state.ipv6))
    this.#cancelAdvertisement = this.#clock.after(ADVERTISEMENT_INTERVAL_MS, () => this.#advertise())
  }
}
