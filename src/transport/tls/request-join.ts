/**
 * The joining node's request to a server. The token is sent only after the server has proved to belong to the cluster
 * that issued it.
 *
 * This takes two connections: the first one only fetches the authority's certificate and compares it with the
 * fingerprint in the token; the second one trusts that authority alone, so that the TLS library verifies the server.
 */
import type { DetailedPeerCertificate } from "node:tls"
import type { Clock } from "../../base/clock.ts"
import type { KindOf } from "../../base/codes/codes.ts"
import { OvlError } from "../../base/errors.ts"
import { JOIN_SERVERS_MAX, JOIN_TIMEOUT_MS } from "../../base/limits.ts"
import { systemClock } from "../../linux/runtime/system-clock.ts"
import { parseAddress } from "../address.ts"
import { connectWithoutCertificate, dial } from "./connect-tls.ts"
import { connectError } from "../connection-errors.ts"
import { askForServers } from "../server-referral.ts"
import { parseToken } from "./join-token.ts"
import { PEER_CONNECT_TIMEOUT_MS } from "../session/peer-limits.ts"
import { JOIN_METHOD } from "../session/server-session.ts"

/** Returns the params of the `join` call. `advertised` is the field of that name in the verified server's greeting. */
export type JoinParams = (advertised: string | undefined) => Promise<Record<string, unknown>>

export interface JoinOptions {
  /** `host:port` of servers, tried in order. */
  servers: string[]
  token: string
  /** The params of the `join` call; the token is added to them as `token`. */
  request: JoinParams
  /** The expected cluster of a node that joins again. A server of another cluster gets no request (`wrong_cluster`). */
  clusterId?: string
  clock?: Clock
  /** Timeout of each attempt to connect. Default PEER_CONNECT_TIMEOUT_MS. */
  connectTimeoutMs?: number
  /** Timeout of the response to the join request. Default JOIN_TIMEOUT_MS. */
  timeoutMs?: number
}

/**
 * Sends the join request to the servers in order and returns the first response. The refusal of a server that was
 * reached is final: its error is thrown unchanged. When a server cannot be reached or belongs to another cluster
 * (`token_wrong_cluster`, kind forbidden: the token was not sent), the next one is tried. If all fail, a single error
 * is thrown unchanged, several are combined in `join_failed`. Throws `token_malformed`, `address_malformed` or
 * `servers_invalid` before anything is opened.
 */
export async function requestJoin(options: JoinOptions): Promise<unknown> {
  const { authority } = parseToken(options.token)
  if (options.servers.length === 0 || options.servers.length > JOIN_SERVERS_MAX) {
    throw new OvlError("servers_invalid", `join: give 1 to ${JOIN_SERVERS_MAX} servers`)
  }
  for (const address of options.servers) parseAddress(address)
  const failures: OvlError[] = []
  for (const address of options.servers) {
    const connection = await connectVerified(address, authority, options).catch(async (thrown) => {
      failures.push(await explainFailure(address, authority, connectError(address, thrown)))
      return null
    })
    if (connection === null) continue
    try {
      if (options.clusterId && options.clusterId !== connection.remote.cluster.clusterId)
        throw new OvlError("wrong_cluster", `joining at ${address}: another cluster answers there`)
      return await connection.call(
        JOIN_METHOD,
        { ...(await options.request(connection.remote.advertised)), token: options.token.trim() },
        { timeoutMs: options.timeoutMs ?? JOIN_TIMEOUT_MS },
      )
    } catch (thrown) {
      if (!(thrown instanceof OvlError) || thrown.kind !== "unavailable") throw thrown
      failures.push(thrown)
    } finally {
      connection.close()
    }
  }
  throw joinError(failures)
}

/**
 * Improves the error if the node at `address` is a client, which closes the connection but lists the servers when
 * asked.
 */
async function explainFailure(address: string, authority: string, error: OvlError): Promise<OvlError> {
  if (error.code !== "peer_closed") return error
  const servers = await askForServers(address, authority, REFERRAL_TIMEOUT_MS)
  if (servers.length === 0) return error
  return new OvlError("peer_not_server", `joining at ${address}: that node is a client, not a server`, {
    hint: `join at a server: ovl join ${servers[0]}${servers.length > 1 ? `, or at ${servers.slice(1).join(", ")}` : ""}`,
  })
}

async function connectVerified(address: string, authority: string, options: JoinOptions) {
  const { clock = systemClock, connectTimeoutMs: timeoutMs = PEER_CONNECT_TIMEOUT_MS } = options
  const ca = await dial({ address, timeoutMs, clock, tls: { rejectUnauthorized: false } }, (socket) => {
    const found = findAuthority(socket.getPeerCertificate(true), authority)
    if (found === null) throw wrongCluster(address)
    socket.destroy()
    return found
  })
  return await connectWithoutCertificate({ address, ca, timeoutMs, clock })
}

/** How long to wait for a client node's list of the servers. */
const REFERRAL_TIMEOUT_MS = 1_000

/** At most this many certificates of a chain are searched. The chain of an ovl server has two. */
const CHAIN_MAX_CERTIFICATES = 4

/** The certificate with the fingerprint `authority` in the server's chain, as PEM; or null. */
export function findAuthority(chain: DetailedPeerCertificate, authority: string): string | null {
  let certificate: DetailedPeerCertificate | undefined = chain
  for (let depth = 0; certificate?.raw && depth < CHAIN_MAX_CERTIFICATES; depth++) {
    if (Bun.SHA256.hash(certificate.raw, "hex") === authority) {
      const base64 = certificate.raw.toString("base64")
      return `-----BEGIN CERTIFICATE-----\n${base64.replace(/.{64}/g, "$&\n")}\n-----END CERTIFICATE-----\n`
    }
    certificate = certificate.issuerCertificate
  }
  return null
}

function wrongCluster(address: string): OvlError {
  return new OvlError(
    "token_wrong_cluster",
    `joining at ${address}: the token is for another cluster, or from before \`ovl authority rotate\``,
    {
      hint: "create a new token on a server of the cluster to join: ovl token create",
    },
  )
}

function joinError(failures: OvlError[]): OvlError {
  const [first] = failures
  if (first !== undefined && failures.length === 1) return first
  const mostSpecific = failures.find((failure) => failure.kind !== "unavailable") ?? first
  return new OvlError(
    "join_failed",
    `join: no server accepted a connection: ${failures.map((f) => f.message).join("; ")}`,
    {
      kind: (mostSpecific?.kind as KindOf<"join_failed"> | undefined) ?? "unavailable",
      hint: mostSpecific?.hint ?? "",
      cause: failures,
    },
  )
}
