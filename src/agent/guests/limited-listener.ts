/**
 * Receives some of the frames that a guest sends, at a limited rate. It listens in the guest's tap namespace, which no
 * other endpoint reaches.
 */
import type { Clock } from "../../base/clock.ts"
import { ETHERNET_MTU_BYTES } from "../../base/limits.ts"
import type { FrameListener, PacketSockets } from "../../kernel/kernel.ts"
import { GUEST_DEVICE, type GuestState, guestVethMac, tapNamespace } from "../../model/endpoints/guest.ts"
import { ETHERNET_BYTES } from "../../packets/fields.ts"
import { compileFilter } from "../../packets/filter/compile.ts"
import { all, type Condition, hasMac, not, OUTGOING } from "../../packets/filter/condition.ts"

export const NO_FRAMES = compileFilter(null, 0)

export interface LimitedListenerOptions {
  state: GuestState
  sockets: PacketSockets
  clock: Clock
  condition: Condition
  /** The most frames per second. The kernel drops further frames for the rest of that second. */
  framesPerSecondMax: number
  bufferBytes: number
  onFrame: (frame: Uint8Array) => void
  onFailed: () => void
}

export class LimitedListener {
  readonly #socket: FrameListener
  #filter: Uint8Array
  #frames = 0
  #cancelWindow = () => {}

  /** Opens the packet socket. Throws `LinuxError`. */
  constructor(private readonly deps: LimitedListenerOptions) {
    const { state, sockets, condition, bufferBytes, onFrame, onFailed } = deps
    this.#filter = this.#compile(condition)
    this.#socket = sockets.listenFrames({
      ns: tapNamespace(state.tap),
      device: GUEST_DEVICE,
      filter: this.#filter,
      bufferBytes,
      onFrame: (frame) => (this.#admitsFrame() ? onFrame(frame) : undefined),
      onFailed,
    })
  }

  /** Sends a frame to the guest. */
  send(frame: Uint8Array): void {
    this.#socket.send(frame)
  }

  setCondition(condition: Condition): void {
    this.#filter = this.#compile(condition)
    if (this.#frames < this.deps.framesPerSecondMax) this.#socket.setFilter(this.#filter)
  }

  close(): void {
    this.#cancelWindow()
    this.#socket.close()
  }

  /**
   * Compiles the socket filter. It excludes the host's own frames, as from a DHCP client that tries every interface.
   */
  #compile(condition: Condition): Uint8Array {
    const isOfHost = hasMac("src", guestVethMac(this.deps.state.endpointId))
    return compileFilter(all(not(OUTGOING), condition, not(isOfHost)), ETHERNET_BYTES + ETHERNET_MTU_BYTES)
  }

  #admitsFrame(): boolean {
    const { clock, framesPerSecondMax } = this.deps
    this.#frames++
    if (this.#frames === 1)
      this.#cancelWindow = clock.after(1_000, () => {
        if (this.#frames >= framesPerSecondMax) this.#socket.setFilter(this.#filter)
        this.#frames = 0
      })
    if (this.#frames === framesPerSecondMax) this.#socket.setFilter(NO_FRAMES)
    return this.#frames <= framesPerSecondMax
  }
}
