/** Tests whether a TCP port can be reached, without sending anything. */
import { connect } from "node:net"
import { parseAddress } from "./address.ts"

const CONNECT_TIMEOUT_MS = 5_000

/** `source` is this host's address on a connection that has succeeded. */
export type ConnectionAttempt = { address: string; source?: string; failure?: string }

/** Connects to `HOST:PORT`, and closes the connection at once. */
export function tryConnection(address: string, timeoutMs = CONNECT_TIMEOUT_MS): Promise<ConnectionAttempt> {
  return new Promise((resolve) => {
    const socket = connect(parseAddress(address))
    const timer = setTimeout(() => end({ failure: "no answer" }), timeoutMs)
    const end = (result: Omit<ConnectionAttempt, "address">) => {
      clearTimeout(timer)
      socket.destroy()
      resolve({ address, ...result })
    }
    socket.on("connect", () => end({ source: socket.localAddress }))
    socket.on("error", ({ code, message }: NodeJS.ErrnoException) => end({ failure: code ?? message }))
  })
}
