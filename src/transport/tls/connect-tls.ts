/**
 * Connects to a server over mutual TLS. The server is identified by its certificate, which the cluster's authority must
 * have signed for the role server, and not by its address, which may change.
 */
import type { LookupFunction } from "node:net"
import { type ConnectionOptions, connect, type TLSSocket } from "node:tls"
import { type Clock, Timer } from "../../base/clock.ts"
import { systemClock } from "../../linux/runtime/system-clock.ts"
import { familyOf } from "../../model/addresses/ip.ts"
import { parseAddress } from "../address.ts"
import { resolveHost } from "../resolve.ts"
import { openSession } from "../session/client-session.ts"
import { identityOf, keyHash } from "./certificates.ts"
import type { CheckedSockets } from "./checked-sockets.ts"
import { peerLimits, PEER_CONNECT_TIMEOUT_MS } from "../session/peer-limits.ts"
import type { ClusterIdentity, ConnectOptions, NodeCredentials, PeerConnection, PeerIdentity } from "../peer.ts"
import { connectError, connectTimeout, wrongNode } from "../connection-errors.ts"
import { tlsWire } from "./tls-wire.ts"

export interface ConnectTlsOptions extends ConnectOptions {
  credentials: NodeCredentials
  sockets?: CheckedSockets
}

/**
 * Connects a node to a server. Rejects with kind unavailable when the server cannot be reached (`peer_refused`,
 * `peer_timeout`, `peer_unreachable`, `peer_unknown_host`, `peer_closed`, `peer_not_ovl`); with kind forbidden when it
 * is the wrong one (`peer_wrong_cluster`, `peer_not_server`, `peer_wrong_node`, `peer_certificate_expired`) or one side
 * refuses the other (`certificate_refused`, `not_member`, `wrong_cluster`, `wrong_recovery_epoch`, `wrong_protocol`).
 */
export function connectTls(options: ConnectTlsOptions): Promise<PeerConnection> {
  return connectWithCredentials(options, options.credentials, options.expect)
}

/** Connects a joining node, which has no certificate yet, to a server that the authority `ca` has certified. */
export function connectWithoutCertificate(
  options: Omit<ConnectOptions, "expect"> & { ca: string },
): Promise<PeerConnection> {
  return connectWithCredentials(options, { ca: options.ca }, null)
}

async function connectWithCredentials(
  options: Omit<ConnectTlsOptions, "expect" | "credentials">,
  { cert, key, ca, alsoTrusted = [] }: Partial<NodeCredentials> & { ca: string },
  expect: ClusterIdentity | null,
): Promise<PeerConnection> {
  const { address, onStep, clock = systemClock, timeoutMs = PEER_CONNECT_TIMEOUT_MS } = options
  const tls = { cert, key, ca: [ca, ...alsoTrusted], rejectUnauthorized: true }
  return await dial({ address, timeoutMs, onStep, clock, tls }, (socket) => {
    const certificate = socket.getPeerCertificate()
    const peer = identityOf(certificate)
    if (peer?.role !== "server") throw connectError(address, { code: "INVALID_PURPOSE" })
    if (options.nodeId !== undefined && options.nodeId !== peer.nodeId) throw wrongNode(address, peer.name)
    // Report a rejected server as a wrong peer, not as a refusal of this node: another address may have the right
    // server.
    if (options.sockets?.admit(socket, peer, certificate.raw))
      throw connectError(address, { code: "CERT_SIGNATURE_FAILURE" })
    const limits = peerLimits(options.limits)
    return openSession({ wire: tlsWire(socket, address), identity: peer, expect, limits, clock })
  })
}

/**
 * Resolves with the identity in the certificate at `address`, which is unverified and fit only for reports. Resolves with
 * null if nothing answers, or if the address leads to the caller, whose certificate is `ownPem`.
 */
export function claimedIdentity(address: string, ownPem: string, clock: Clock): Promise<PeerIdentity | null> {
  const options = { address, clock, timeoutMs: PEER_CONNECT_TIMEOUT_MS, tls: { rejectUnauthorized: false } }
  return dial(options, (socket) => {
    const certificate = socket.getPeerCertificate()
    socket.destroy()
    return keyHash(certificate.raw) === keyHash(ownPem) ? null : identityOf(certificate)
  }).catch(() => null)
}

export interface DialOptions {
  address: string
  timeoutMs: number
  onStep?: () => void
  clock: Clock
  tls: ConnectionOptions
}

/**
 * Opens a TLS 1.3 connection and passes it to `then` after the handshake. The socket is destroyed on failure. Host
 * names in certificates are not checked.
 *
 * TCP, TLS and `then` have `timeoutMs` each. A silent server is given up after that time. A slow server that makes
 * progress is not, because each retry would cost it a new handshake in place of an almost finished one.
 */
export function dial<T>(options: DialOptions, then: (socket: TLSSocket) => T | Promise<T>): Promise<T> {
  const { address, timeoutMs, clock } = options
  const { host, port } = parseAddress(address)
  return new Promise<T>((resolve, reject) => {
    const socket = connect({
      ...options.tls,
      host,
      port,
      lookup,
      minVersion: "TLSv1.3",
      checkServerIdentity: () => undefined,
    })
    const fail = (thrown: unknown) => {
      deadline.close()
      reject(connectError(address, thrown))
      socket.destroy()
    }
    const deadline = new Timer(clock, () => fail(connectTimeout(address, timeoutMs)))
    deadline.set(timeoutMs)
    const beginNextStep = () => {
      deadline.set(timeoutMs)
      options.onStep?.()
    }
    const closedEarly = () => fail(Object.assign(new Error("closed"), { code: "ECONNRESET" }))
    // The error handler is never removed: an unhandled error event of a socket would end the process.
    socket.on("error", fail)
    socket.once("close", closedEarly)
    socket.once("connect", beginNextStep)
    socket.once("secureConnect", async () => {
      beginNextStep()
      // From here on the session handles closing and errors.
      socket.off("close", closedEarly)
      try {
        const result = await then(socket)
        deadline.close()
        resolve(result)
      } catch (thrown) {
        fail(thrown)
      }
    })
  })
}

/**
 * Resolves a host name with IPv4 first, because only a connection over IPv4 shows a server whether a joining node is
 * behind NAT.
 */
const lookup: LookupFunction = (name, { all }, callback) => {
  resolveHost(name).then(
    (addresses) => {
      const found = addresses.map((address) => ({ address, family: familyOf(address) }))
      callback(null, all ? found : (addresses[0] ?? ""), found[0]?.family)
    },
    (error) => callback(error, ""),
  )
}
