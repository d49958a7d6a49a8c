/** The product's sessions and their limits over simulated sockets. A certificate is the node's identity as JSON. */
import { formatAddress } from "../../../src/transport/address.ts"
import { connectError, connectTimeout } from "../../../src/transport/connection-errors.ts"
import type { PeerConnection, PeerIdentity, PeerListener } from "../../../src/transport/peer.ts"
import { openSession } from "../../../src/transport/session/client-session.ts"
import { ConnectionManager } from "../../../src/transport/session/connection-manager.ts"
import { PEER_CONNECT_TIMEOUT_MS, peerLimits } from "../../../src/transport/session/peer-limits.ts"
import type { ConnectTlsOptions } from "../../../src/transport/tls/connect-tls.ts"
import type { ListenTlsOptions } from "../../../src/transport/tls/listen-tls.ts"
import { COSTS } from "../costs.ts"
import { Host } from "../host.ts"
import { Socket } from "../socket.ts"
import { systemClock as clock } from "./clock.ts"

interface Listener {
  host: Host
  identity: PeerIdentity
  connections: ConnectionManager
}

const listeners = new Map<string, Listener>()

export async function listenTls(options: ListenTlsOptions): Promise<PeerListener> {
  const connections = new ConnectionManager(options, clock)
  const identity = JSON.parse(options.credentials.cert)
  listeners.set(formatAddress(options), { host: Host.current, identity, connections })
  return { port: options.port, disconnect: (id) => connections.disconnect(id), close: async () => connections.close() }
}

export function connectTls(options: ConnectTlsOptions): Promise<PeerConnection> {
  const { address, credentials, expect, timeoutMs = PEER_CONNECT_TIMEOUT_MS } = options
  const listener = listeners.get(address)
  if (!listener?.host.isOn) return Promise.reject(connectError(address, { code: "ECONNREFUSED" }))
  const [wire, far] = Socket.pair(Host.current, listener.host, address)
  listener.host.after(3 * COSTS.latency, () => accept(listener, far, JSON.parse(credentials.cert)))
  return new Promise((resolve, reject) => {
    const cancel = clock.after(timeoutMs, () => {
      reject(connectTimeout(address, timeoutMs))
      wire.destroy()
    })
    openSession({ wire, identity: listener.identity, expect, limits: peerLimits(options.limits), clock })
      .then(resolve, reject)
      .finally(cancel)
  })
}

export function requestJoin(): never {
  throw new Error("joins are not simulated")
}

export function claimedIdentity(): never {
  throw new Error("calls to the servers of before a recovery are not simulated")
}

export function connectWithoutCertificate(): never {
  throw new Error("joins are not simulated")
}

export function dial(): never {
  throw new Error("calls to the server of another cluster are not simulated")
}

/** The server answers the client's hello, and a round trip later checks its certificate. */
function accept({ host, connections }: Listener, socket: Socket, peer: PeerIdentity): void {
  host.spend(COSTS.socketCall)
  const incoming = connections.accept(() => socket.destroy())
  if (incoming === null) return socket.destroy()
  socket.onGone(() => incoming.closed())
  const flight = (delayMs: number, then: () => void) =>
    host.after(delayMs, () => {
      if (!socket.isOpen) return
      host.spend(COSTS.handshake / 2)
      then()
    })
  flight(0, () => flight(2 * COSTS.latency + COSTS.handshake, () => incoming.start(socket, peer)))
}
