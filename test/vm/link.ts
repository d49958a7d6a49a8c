/** The Ethernet link between the machines: a hub on a Unix socket, with no way to the host's network. */
import { createServer, type Server, type Socket } from "node:net"

/** QEMU's stream back end sends each frame after its length, big-endian. */
const LENGTH_BYTES = 4
/** A machine that does not read, as during its boot, loses the frames beyond this. */
const QUEUE_MAX_BYTES = 1_048_576

export class Link {
  readonly path: string
  readonly #server: Server
  readonly #ports = new Set<Socket>()
  readonly #taps: ((frame: Buffer) => void)[] = []

  constructor(path: string) {
    this.path = path
    this.#server = createServer((port) => this.#plug(port)).listen(path)
  }

  /** Counts the frames from now on that contain `text`. The returned function reads the count. */
  countFramesWith(text: string): () => number {
    let count = 0
    this.#taps.push((frame) => {
      if (frame.includes(text)) count++
    })
    return () => count
  }

  close(): void {
    this.#server.close()
  }

  #plug(port: Socket): void {
    let unread = Buffer.alloc(0)
    this.#ports.add(port)
    port.on("close", () => this.#ports.delete(port)).on("error", () => port.destroy())
    port.on("data", (data: Buffer) => {
      unread = Buffer.concat([unread, data])
      while (unread.length >= LENGTH_BYTES) {
        const end = LENGTH_BYTES + unread.readUInt32BE(0)
        if (unread.length < end) return
        this.#forward(port, unread.subarray(0, end))
        unread = unread.subarray(end)
      }
    })
  }

  #forward(from: Socket, message: Buffer): void {
    for (const tap of this.#taps) tap(message.subarray(LENGTH_BYTES))
    for (const port of this.#ports) if (port !== from && port.writableLength < QUEUE_MAX_BYTES) port.write(message)
  }
}
