/** Two connected byte streams in one process. Each delivers what the other writes, asynchronously and in order. */
import type { OvlError } from "../../base/errors.ts"
import type { Wire } from "../session/channel.ts"

/** Controls one connection, to simulate network failures. */
export interface Pipe {
  /** Delays all data and the end of the connection; neither side notices. */
  freeze(): void
  thaw(): void
  /** Breaks the connection; undelivered data are lost. */
  cut(): void
}

interface Sent {
  bytes: Uint8Array
  onWritten: () => void
}

type Schedule = (callback: () => void) => void

/** Creates a pipe. Returns the end that connects to `address`, the listening end, and the failure control of both. */
export function pipePair(address: string, from: string, schedule: Schedule): [PipeEnd, PipeEnd, Pipe] {
  const near = new PipeEnd(address, schedule)
  const far = new PipeEnd(from, schedule)
  near.connectTo(far)
  far.connectTo(near)
  const both = [near, far]
  return [
    near,
    far,
    {
      freeze: () => both.forEach((end) => void end.freeze()),
      thaw: () => both.forEach((end) => void end.thaw()),
      cut: () => both.forEach((end) => void end.disconnect()),
    },
  ]
}

class PipeEnd implements Wire {
  #other: PipeEnd = this
  /** Data for this end that are not delivered yet; null marks the end of the connection. */
  #inbox: (Sent | null)[] = []
  #inboxBytes = 0
  #scheduled = false
  #frozen = false
  #ending = false
  #gone = false
  #onBytes: ((bytes: Uint8Array) => void) | null = null
  readonly #onGone: ((error?: OvlError) => void)[] = []

  constructor(
    readonly address: string,
    private readonly schedule: Schedule,
  ) {}

  connectTo(other: PipeEnd): void {
    this.#other = other
  }

  write(bytes: Uint8Array, onWritten: () => void): void {
    if (!this.#gone && !this.#ending) this.#other.#enqueue({ bytes, onWritten })
  }

  pendingBytes(): number {
    return this.#other.#inboxBytes
  }

  end(): void {
    if (this.#gone || this.#ending) return
    this.#ending = true
    this.#other.#enqueue(null)
  }

  destroy(): void {
    if (this.#gone) return
    this.#other.#clear()
    this.#other.#enqueue(null)
    this.disconnect()
  }

  soon(callback: () => void): void {
    this.schedule(callback)
  }

  attach(onBytes: (bytes: Uint8Array) => void, onGone: (error?: OvlError) => void): void {
    this.#onBytes = onBytes
    this.onGone(onGone)
    this.#deliverNext()
  }

  /** Registers a callback for when this end has closed. If it is closed already, the callback runs immediately. */
  onGone(callback: () => void): void {
    if (this.#gone) callback()
    else this.#onGone.push(callback)
  }

  freeze(): void {
    this.#frozen = true
  }

  thaw(): void {
    this.#frozen = false
    this.#deliverNext()
  }

  /** Closes this end without notifying the other. */
  disconnect(): void {
    if (this.#gone) return
    this.#gone = true
    this.#clear()
    this.schedule(() => {
      for (const callback of this.#onGone.splice(0)) callback()
    })
  }

  #enqueue(item: Sent | null): void {
    if (this.#gone) return
    this.#inbox.push(item)
    this.#inboxBytes += item?.bytes.length ?? 0
    this.#deliverNext()
  }

  #clear(): void {
    this.#inbox = []
    this.#inboxBytes = 0
  }

  /** Delivers one item per scheduled callback. */
  #deliverNext(): void {
    if (this.#scheduled || this.#inbox.length === 0) return
    this.#scheduled = true
    this.schedule(() => {
      this.#scheduled = false
      if (this.#frozen || this.#onBytes === null) return
      const item = this.#inbox.shift()
      if (item === undefined) return
      this.#inboxBytes -= item?.bytes.length ?? 0
      if (item === null) this.#ended()
      else this.#deliver(item)
      this.#deliverNext()
    })
  }

  #deliver({ bytes, onWritten }: Sent): void {
    onWritten()
    this.#onBytes?.(bytes)
  }

  /** Closes this end after the other end has closed, as a TLS socket does. */
  #ended(): void {
    this.end()
    this.disconnect()
  }
}
