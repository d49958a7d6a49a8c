/** A TLS socket as a `Wire`. The socket's own queue is unlimited; the channel limits it. */
import type { TLSSocket } from "node:tls"
import type { OvlError } from "../../base/errors.ts"
import type { Wire } from "../session/channel.ts"
import { connectError } from "../connection-errors.ts"

/** Returns the channel binding `tls-exporter` of RFC 9266: a value that only the two ends of this connection share. */
export function channelBindingOf(socket: TLSSocket): string {
  return socket.exportKeyingMaterial(32, "EXPORTER-Channel-Binding", Buffer.alloc(0)).toString("hex")
}

/** Wraps a TLS socket as a `Wire`. The socket must have completed its handshake. */
export function tlsWire(socket: TLSSocket, address: string): Wire {
  // Turn off Nagle's algorithm, because the channel batches small messages itself.
  socket.setNoDelay(true)
  let failure: OvlError | undefined
  // An unhandled error event of a socket would end the process.
  socket.on("error", (error) => {
    failure = connectError(address, error)
  })
  return {
    address,
    write: (bytes, onWritten) => {
      if (!socket.writable) return
      socket.write(bytes, (error) => {
        if (!error) onWritten()
      })
    },
    pendingBytes: () => socket.writableLength,
    end: () => socket.end(),
    destroy: () => socket.destroy(),
    soon: (callback) => setImmediate(callback),
    attach: (onBytes, onGone) => {
      if (socket.destroyed) return onGone(failure)
      socket.on("data", onBytes)
      socket.once("close", () => onGone(failure))
    },
  }
}
