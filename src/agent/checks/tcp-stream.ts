/** A probe's connection as a stream, which TLS needs. */
import { Duplex } from "node:stream"
import type { TcpClient } from "../../linux/net/tcp-client.ts"

/** Wraps the TCP client in a duplex stream. Destroying the stream closes the client. */
export function streamOf(client: TcpClient, signal: AbortSignal): Duplex {
  const destroyed = new AbortController()
  const ended = AbortSignal.any([signal, destroyed.signal])
  let reading: Promise<unknown> = Promise.resolve()
  let writing: Promise<unknown> = Promise.resolve()
  const stream = new Duplex({
    read() {
      const push = (chunk: Buffer) => stream.push(chunk.length > 0 ? chunk : null)
      reading = client.read(ended).then(push, (error) => stream.destroy(error))
    },
    write(chunk: Buffer, _encoding, done) {
      writing = client.writeAll(chunk, ended).then(() => done(), done)
    },
    destroy(error, done) {
      destroyed.abort()
      void Promise.allSettled([reading, writing]).then(() => client.close())
      done(error)
    },
  })
  return stream
}

export function untilAborted<T>(promise: Promise<T>, signal: AbortSignal): Promise<T> {
  return new Promise((resolve, reject) => {
    if (signal.aborted) reject(new Error("timed out"))
    signal.addEventListener("abort", () => reject(new Error("timed out")))
    promise.then(resolve, reject)
  })
}
