/**
 * Decides which HTTPS listener may receive a token. Certificates of the cluster's authority name no host, and every
 * node has such a certificate, even a node limited to tenants. Only a server's certificate is accepted, at any address:
 * a server has the authority's key anyway.
 */
import { checkServerIdentity, type PeerCertificate } from "node:tls"
import { asOvlError, OvlError, tryOr } from "../../base/errors.ts"
import { systemClock as clock } from "../../linux/runtime/system-clock.ts"
import { PEER_CONNECT_TIMEOUT_MS as timeoutMs } from "../session/peer-limits.ts"
import { fingerprint, identityOf } from "./certificates.ts"
import { dial } from "./connect-tls.ts"
import { parseToken } from "./join-token.ts"
import { findAuthority } from "./request-join.ts"

/** Options of the TLS library, which applies them to each connection before a request is written. */
export interface ApiTrust {
  ca: string
  checkServerIdentity(host: string, certificate: PeerCertificate): Error | undefined
}

const PEM_CERTIFICATE = /-----BEGIN CERTIFICATE-----[^-]+-----END CERTIFICATE-----/g

/**
 * Returns the TLS options that verify the API's listener. Without `ca`, the authority that the token names is fetched
 * from the listener's chain. With `ca`, those certificates are trusted and the host name is checked, as for a proxy. If
 * `ca` contains the token's authority, a server's certificate is required instead of the host name.
 * Errors: token_malformed, token_wrong_cluster (forbidden), no_daemon (unavailable).
 */
export async function apiTrust(url: string, token: string, ca?: string): Promise<ApiTrust> {
  const { authority } = parseToken(token)
  if (ca === undefined) return { ca: await fetchAuthority(url, authority), checkServerIdentity: requireServer }
  const own = ca.match(PEM_CERTIFICATE)?.find((pem) => tryOr("", () => fingerprint(pem)) === authority)
  return own ? { ca: own, checkServerIdentity: requireServer } : { ca, checkServerIdentity }
}

function requireServer(_host: string, certificate: PeerCertificate): Error | undefined {
  if (identityOf(certificate)?.role === "server") return undefined
  return Object.assign(new Error("not a server"), { code: "INVALID_PURPOSE" })
}

/** Fetches the certificate with the fingerprint `authority` over an unverified connection that carries no data. */
async function fetchAuthority(url: string, authority: string): Promise<string> {
  const { hostname, port } = new URL(url)
  const options = { address: `${hostname}:${port || 443}`, timeoutMs, clock, tls: { rejectUnauthorized: false } }
  const found = await dial(options, (socket) => {
    const chain = socket.getPeerCertificate(true)
    socket.destroy()
    return findAuthority(chain, authority)
  }).catch((cause) => {
    throw new OvlError("no_daemon", `cannot reach the daemon: ${asOvlError(cause).message}`, {
      hint: "check the address and the firewall; a server listens there only with an option such as --https 0.0.0.0:8501",
      cause,
    })
  })
  if (found !== null) return found
  throw new OvlError("token_wrong_cluster", `${url} is not of the token's cluster; the token was not sent`, {
    hint: "check the address and the token: `ovl authority rotate` revokes all earlier tokens; for a proxy, name its authority with --api-ca",
  })
}
