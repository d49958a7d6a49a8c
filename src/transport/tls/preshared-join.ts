/**
 * The joining host's side of a join with a preshared token. The host cannot verify the server's certificate. It sends
 * its proof, checks the server's proof, and only then sends its request, on the same connection.
 */
import type { Clock } from "../../base/clock.ts"
import { asOvlError, OvlError } from "../../base/errors.ts"
import { JOIN_TIMEOUT_MS } from "../../base/limits.ts"
import type { PeerConnection } from "../peer.ts"
import { openSession } from "../session/client-session.ts"
import { PEER_CONNECT_TIMEOUT_MS, peerLimits } from "../session/peer-limits.ts"
import { JOIN_METHOD, PROVE_TOKEN_METHOD } from "../session/server-session.ts"
import { identityOf, keyHash } from "./certificates.ts"
import { dial } from "./connect-tls.ts"
import { isTokenProof, type PresharedToken, tokenProof } from "./preshared-token.ts"
import type { JoinParams } from "./request-join.ts"
import { channelBindingOf, tlsWire } from "./tls-wire.ts"

export interface ProofOptions {
  address: string
  token: PresharedToken
  clock: Clock
  /** Called with the hash of the peer's public key if its certificate has the form of an ovl server's. */
  onServer?: (keyHash: string) => void
}

/** A connection to a server that has proved the token. The caller must close it. */
export interface ProvenServer {
  clusterId: string
  /** Sends the params of the `join` call, together with this host's proof. */
  join(request: JoinParams): Promise<unknown>
  close(): void
}

/** Connects to a server and exchanges the proofs. Errors: server_unproven (unavailable), and those of `dial`. */
export async function connectProven(options: ProofOptions): Promise<ProvenServer> {
  const { address, token } = options
  const { connection, binding } = await connectUnverified(options)
  const credentials = { token: token.id, proof: tokenProof(token, "host", binding) }
  try {
    const answer = await connection.call(PROVE_TOKEN_METHOD, credentials).catch((thrown) => {
      throw refusedBy(address, thrown)
    })
    if (!isTokenProof(answer, token, "server", binding)) throw unproven(address, "its proof of the token is wrong")
  } catch (error) {
    connection.close()
    throw error
  }
  return {
    clusterId: connection.remote.cluster.clusterId,
    join: async (request) => {
      const params = { ...(await request(connection.remote.advertised)), ...credentials }
      return connection.call(JOIN_METHOD, params, { timeoutMs: JOIN_TIMEOUT_MS })
    },
    close: () => connection.close(),
  }
}

function connectUnverified(options: ProofOptions): Promise<{ connection: PeerConnection; binding: string }> {
  const { address, clock, onServer } = options
  const tls = { rejectUnauthorized: false }
  return dial({ address, timeoutMs: PEER_CONNECT_TIMEOUT_MS, clock, tls }, async (socket) => {
    const certificate = socket.getPeerCertificate()
    const identity = identityOf(certificate)
    if (identity?.role !== "server") throw unproven(address, "it is not a server of ovl")
    onServer?.(keyHash(certificate.raw))
    const binding = channelBindingOf(socket)
    const session = { wire: tlsWire(socket, address), identity, expect: null, limits: peerLimits(), clock }
    const connection = await openSession(session).catch((thrown) => {
      throw refusedBy(address, thrown)
    })
    return { connection, binding }
  })
}

const REFUSALS = new Map([
  ["token_unknown", "it does not have the token, which was revoked or belongs to another cluster"],
  ["server_starting", "it is starting, or waits to found the cluster"],
])

/** Replaces the error of an unproven server, whose text and hint must not reach the operator. */
function refusedBy(address: string, thrown: unknown): OvlError {
  return unproven(address, REFUSALS.get(asOvlError(thrown).code) ?? "it has sent no proof of the token")
}

function unproven(address: string, why: string): OvlError {
  return new OvlError("server_unproven", `server ${address}: ${why}`, {
    hint: "if this lasts, check the address, and that `ovl token ls` on that server lists the token",
  })
}
