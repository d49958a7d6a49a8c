/**
 * Captures frames at an interface and finds markers in them: unique strings that a check puts into its own frames to
 * tell them from other traffic.
 */
import { REPLY_TIMEOUT_MS, SETTLE_MS } from "../limits.ts"
import { type Frame, PacketSocket } from "../../linux/net/packet-socket.ts"

/** The most frames that one capture stores. */
const CAPTURE_MAX_FRAMES = 16_384

const READ_INTERVAL_MS = 2

export class Capture {
  readonly frames: Frame[] = []
  readonly #socket: PacketSocket

  constructor(namespace: string, device: string) {
    this.#socket = PacketSocket.open({ namespace, device, promiscuous: true })
  }

  /** Sends a raw frame. It does not appear in this capture. */
  send(frame: Uint8Array): void {
    this.#socket.send(frame)
  }

  /** Reads the frames that arrived since the last call. */
  read(): void {
    for (const frame of this.#socket.drain(CAPTURE_MAX_FRAMES - this.frames.length)) this.frames.push(frame)
  }

  /** Whether an incoming frame has this marker. */
  received(marker: string): boolean {
    return this.frames.some((frame) => !frame.outgoing && hasMarker(frame.bytes, marker))
  }

  /** Whether an incoming or outgoing frame has this marker. */
  passed(marker: string): boolean {
    return this.frames.some((frame) => hasMarker(frame.bytes, marker))
  }

  [Symbol.dispose](): void {
    this.#socket.close()
  }
}

export function hasMarker(bytes: Uint8Array, marker: string): boolean {
  return Buffer.from(bytes.buffer, bytes.byteOffset, bytes.length).includes(marker)
}

/** Checks that run at the same time share the capture of an interface, because a packet socket is slow to close. */
const shared = new Map<string, { capture: Capture; users: number }>()

/** Captures that are read and released together. */
export class CaptureSet {
  readonly #keys: string[] = []

  open(namespace: string, device: string): Capture {
    const key = `${namespace} ${device}`
    const entry = shared.get(key) ?? { capture: new Capture(namespace, device), users: 0 }
    entry.users++
    shared.set(key, entry)
    this.#keys.push(key)
    return entry.capture
  }

  /**
   * Reads until `hasArrived` returns true or `timeoutMs` have passed, then for SETTLE_MS more to catch frames that
   * should not arrive. Send such frames first.
   */
  async waitUntil(hasArrived: () => boolean, timeoutMs = REPLY_TIMEOUT_MS): Promise<void> {
    const until = performance.now() + timeoutMs
    this.#read()
    while (!hasArrived() && performance.now() < until) {
      await Bun.sleep(READ_INTERVAL_MS)
      this.#read()
    }
    await Bun.sleep(SETTLE_MS)
    this.#read()
  }

  /** Reads while the work is done, so that the kernel's buffers do not overflow. */
  async readDuring<T>(work: Promise<T>): Promise<T> {
    const timer = setInterval(() => this.#read(), READ_INTERVAL_MS)
    return work.finally(() => clearInterval(timer))
  }

  #read(): void {
    for (const key of this.#keys) shared.get(key)!.capture.read()
  }

  [Symbol.dispose](): void {
    for (const key of this.#keys.splice(0)) {
      const entry = shared.get(key)!
      if (--entry.users > 0) continue
      shared.delete(key)
      entry.capture[Symbol.dispose]()
    }
  }
}

/** Returns a function that makes unique markers: `ovl-verify/<random>/<check>/<name>/`. */
export function newMarkers(check: string): (name: string) => string {
  const nonce = crypto.randomUUID().slice(0, 8)
  return (name) => `ovl-verify/${nonce}/${check}/${name}/`
}
