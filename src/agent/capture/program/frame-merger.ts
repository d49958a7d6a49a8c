/** Holds the frames of several sources as pcapng blocks, and passes them on in the order of their time. */
import { type CapturedFrame, packetBlockBytes, writePacketBlock } from "../../../packets/pcapng/blocks.ts"

const SLAB_BYTES = 1_048_576
/** When this many slabs are in use, all held frames are passed on without waiting for older frames. */
const SLABS_MAX = 64

/** A buffer for pcapng blocks, which is reused when all its blocks have been passed on. */
interface Slab {
  bytes: Uint8Array
  view: DataView
  used: number
  frames: number
}

interface Held {
  /** Nanoseconds since `#origin`. */
  time: number
  slab: Slab
  start: number
  end: number
}

export class FrameMerger {
  #held: Held[] = []
  readonly #slabs: Slab[] = []
  #current: Slab = this.#emptySlab()

  /** `origin` is roughly the time of the first frame. All times are nanoseconds since the epoch. */
  constructor(private readonly origin: bigint) {}

  get isEmpty(): boolean {
    return this.#held.length === 0
  }

  /** Adds a copy of the frame. `time` decides its place in the order. */
  add(frame: CapturedFrame, time = frame.time): void {
    if (this.#current.used + packetBlockBytes(frame.bytes.length) > SLAB_BYTES) this.#current = this.#emptySlab()
    const slab = this.#current
    const start = slab.used
    slab.used = writePacketBlock(slab.bytes, slab.view, start, frame)
    slab.frames++
    this.#held.push({ time: Number(time - this.origin), slab, start, end: slab.used })
  }

  /**
   * Writes the first `limit` frames up to the time `until`, and returns how many. The bytes are valid only during the call
   * of `write`.
   */
  take(until: bigint, limit: number, write: (blocks: Uint8Array, frames: number) => void): number {
    const isFull = this.#slabs.filter(({ frames }) => frames > 0).length >= SLABS_MAX
    const last = isFull ? Number.POSITIVE_INFINITY : Number(until - this.origin)
    const ready = this.#held.filter(({ time }) => time <= last).sort((a, b) => a.time - b.time)
    if (ready.length > 0) this.#held = this.#held.filter(({ time }) => time > last)
    const count = Math.min(ready.length, limit)
    // Frames that follow each other in memory are written at once.
    for (let first = 0, at = 0; at < count; at++) {
      const { slab, end } = ready[at]!
      const next = at + 1 < count ? ready[at + 1] : undefined
      if (next?.slab === slab && next.start === end) continue
      write(slab.bytes.subarray(ready[first]!.start, end), at + 1 - first)
      first = at + 1
    }
    for (const { slab } of ready) slab.frames--
    return count
  }

  #emptySlab(): Slab {
    const free = this.#slabs.find(({ frames }) => frames === 0)
    if (free) return Object.assign(free, { used: 0 })
    const bytes = new Uint8Array(SLAB_BYTES)
    const slab = { bytes, view: new DataView(bytes.buffer), used: 0, frames: 0 }
    this.#slabs.push(slab)
    return slab
  }
}
