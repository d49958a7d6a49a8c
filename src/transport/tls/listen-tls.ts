/**
 * Listens for other nodes over mutual TLS. The TLS layer requests a certificate but accepts every connection; the
 * decision is made here: a certificate signed by the cluster's authority identifies a node, without a certificate only
 * a join is allowed, and any other certificate is refused with an error message.
 */
import { createServer, type Server, type TLSSocket } from "node:tls"
import { OvlError } from "../../base/errors.ts"
import { setsockopt } from "../../linux/net/sockets.ts"
import { systemClock } from "../../linux/runtime/system-clock.ts"
import { unmapped } from "../../model/nodes/node-addresses.ts"
import { formatAddress } from "../address.ts"
import { type AdoptingListener, type IncomingConnection, ConnectionManager } from "../session/connection-manager.ts"
import { identityOf } from "./certificates.ts"
import type { CheckedSockets } from "./checked-sockets.ts"
import type { ListenOptions, NodeCredentials, PeerIdentity } from "../peer.ts"
import { certificateRefused, isOtherAuthority, listenError } from "../connection-errors.ts"
import { channelBindingOf, tlsWire } from "./tls-wire.ts"

export interface ListenTlsOptions extends ListenOptions {
  host: string
  /** The port to listen on; 0 takes any free port. */
  port: number
  credentials: NodeCredentials
  sockets?: CheckedSockets
  /** Called for a certificate of another authority that names a node. Nothing about `claimed` is verified. */
  onForeignNode?: (claimed: PeerIdentity, address: string) => void
}

export interface TlsListener extends AdoptingListener {
  /** Replaces the credentials for new connections. Open connections are not affected. */
  setCredentials(credentials: NodeCredentials): void
}

/** Listens for peers. Rejects with `port_in_use`, `address_not_local`, `port_forbidden` or `listen_failed`. */
export async function listenTls(options: ListenTlsOptions): Promise<TlsListener> {
  const { host, port, credentials } = options
  const connections = new ConnectionManager(options, options.clock ?? systemClock)
  const arrivals = new WeakMap<object, IncomingConnection>()
  const server = createServer({ ...secureContextOf(credentials), requestCert: true, rejectUnauthorized: false })
  server.on("connection", (socket) => {
    const arrival = connections.accept(() => socket.destroy())
    if (arrival === null) return socket.destroy()
    arrivals.set(socket, arrival)
    socket.once("close", () => arrival.closed())
  })
  server.on("secureConnection", (socket) => {
    const arrival = arrivals.get(socket)
    if (arrival === undefined) socket.destroy()
    else startConnection(socket, arrival, options)
  })
  server.on("tlsClientError", (error, socket) => {
    options.log?.debug("handshake failed", { address: remoteOf(socket), reason: error.message })
    socket.destroy()
  })
  await listen(server, host, port)
  server.on("error", (error) => options.log?.error("listening failed", { reason: error.message }))
  const bound = server.address()
  let closed: Promise<void> | undefined
  return {
    port: typeof bound === "object" && bound !== null ? bound.port : port,
    adopt: (wire, peer) => connections.adopt(wire, peer),
    disconnect: (nodeId, why) => connections.disconnect(nodeId, why),
    setCredentials: (changed) => server.setSecureContext(secureContextOf(changed)),
    close: () => {
      closed ??= new Promise((resolve) => {
        server.close(() => resolve())
        connections.close()
      })
      return closed
    },
  }
}

function secureContextOf({ cert, key, ca, alsoTrusted = [] }: NodeCredentials) {
  // The chain includes the authority, so that a joining node can compare it with its token.
  return { cert: `${cert.trim()}\n${ca.trim()}\n`, key, ca: [ca, ...alsoTrusted], minVersion: "TLSv1.3" as const }
}

/**
 * The TCP segment size of peer connections. TCP hangs on a path that drops large packets without an ICMP message.
 * Segments of this size fit into the 1,280 bytes that every IPv6 path carries, also inside a tunnel. It is Linux's own
 * choice for such paths (`tcp_base_mss`).
 */
const SEGMENT_MAX_BYTES = 1_024
const IPPROTO_TCP = 6
const TCP_MAXSEG = 2

async function listen(server: Server, host: string, port: number): Promise<void> {
  try {
    await new Promise<void>((resolve, reject) => {
      server.once("error", reject)
      server.listen(port, host, () => {
        server.off("error", reject)
        resolve()
      })
    })
    // Accepted sockets inherit the segment size and announce it to the peer, so the limit holds in both directions.
    setsockopt(
      (server as unknown as { _handle: { fd: number } })._handle.fd,
      IPPROTO_TCP,
      TCP_MAXSEG,
      SEGMENT_MAX_BYTES,
    )
  } catch (thrown) {
    server.close()
    throw listenError(formatAddress({ host, port }), thrown)
  }
}

function startConnection(
  socket: TLSSocket,
  arrival: IncomingConnection,
  { sockets, onForeignNode }: ListenTlsOptions,
): void {
  const wire = tlsWire(socket, remoteOf(socket))
  const certificate = socket.getPeerCertificate()
  const shown = certificate !== null && certificate !== undefined && Object.keys(certificate).length > 0
  const peer = shown ? identityOf(certificate) : null
  if (!shown) return arrival.start({ ...wire, binding: channelBindingOf(socket) }, null)
  if (!socket.authorized) {
    const reason = String(socket.authorizationError)
    if (peer && isOtherAuthority(reason)) onForeignNode?.(peer, wire.address)
    return arrival.refuse(wire, certificateRefused(reason))
  }
  const refusal = peer === null ? foreignCertificate() : sockets?.admit(socket, peer, certificate.raw)
  if (refusal) arrival.refuse(wire, refusal)
  else arrival.start(wire, peer)
}

function foreignCertificate(): OvlError {
  return new OvlError("certificate_refused", "the certificate of this node was refused: it has no node identity", {
    hint: "only certificates issued by `ovl join` are accepted",
  })
}

function remoteOf(socket: TLSSocket): string {
  return formatAddress({ host: unmapped(socket.remoteAddress ?? "unknown"), port: socket.remotePort ?? 0 })
}
