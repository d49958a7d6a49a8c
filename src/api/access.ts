/**
 * Access rules. The Unix socket is protected by its file permissions and allows everything. TCP is reachable by every
 * local process and by web pages in a local browser: it requires a token for everything except what an unsecured Consul
 * allows, and refuses requests that a page of another site could have sent.
 */
import { OvlError } from "../base/errors.ts"
import type { Cluster } from "../cluster/cluster.ts"
import { parseToken } from "../transport/tls/join-token.ts"
import { type Listener, queryOf } from "./request-context.ts"
import type { Grant } from "./token-watch.ts"

/** Longer than any token of ovl; longer ones are refused without a lookup. */
const TOKEN_MAX_CHARS = 1_024

/**
 * `open`: no token on a loopback listener. `read`: any valid token. `full`: a token of role server. `socket`: the Unix
 * socket only, whatever the token.
 * `public`: no token on any listener.
 * On a listener that is not loopback, `open` becomes `read` for reading requests and `full` for all others.
 */
export type Requirement = "public" | "open" | "read" | "full" | "socket"

/** The parts of a request that `authorize` checks. */
export interface AccessRequest {
  method: string
  target: string
  headers: Headers
  /** Called with the id of a valid token, whatever its role. */
  onToken?(tokenId: string): void
}

/**
 * Refuses requests that a web page of another site could have sent through a local browser: a Host that is a name other
 * than `localhost` (DNS rebinding), or an Origin other than the listener's own. Errors: host_refused, origin_refused
 * (forbidden).
 */
export function refuseCrossSite(listener: Listener, headers: Headers): void {
  if (listener.kind !== "tcp") return
  const host = headers.get("host") ?? ""
  if (host !== acceptedHost && !isAddressOrLoopbackName(host)) {
    throw new OvlError(
      "host_refused",
      `request refused: Host ${JSON.stringify(host)} is neither an address nor localhost`,
      {
        kind: "forbidden",
        hint: "use an address, such as http://127.0.0.1:8500, or the Unix socket",
      },
    )
  }
  acceptedHost = host
  const origin = headers.get("origin")
  if (origin !== null && !isOwnOrigin(origin, listener.scheme, host)) {
    throw new OvlError("origin_refused", `request refused: Origin ${JSON.stringify(origin)} is not this host`, {
      kind: "forbidden",
      hint: "pages of other sites cannot use this API",
    })
  }
}

/** The last accepted Host, to skip the check for the next request with the same one. */
let acceptedHost = "localhost"

/**
 * Checks the access to a request. Throws `socket_only` (forbidden), `token_missing` (unauthorized), `token_role`
 * (forbidden) for an insufficient role, and the errors of `checkToken`. A token that is not required is ignored, as in a
 * Consul without ACLs, and the result is null. Otherwise the caller must answer through `TokenWatch.serve`.
 */
export async function authorize(
  listener: Listener,
  requirement: Requirement,
  asking: AccessRequest,
  cluster: Pick<Cluster, "checkToken">,
): Promise<Grant | null> {
  if (requirement === "socket" && listener.kind !== "unix") throw socketOnly()
  const needed = tokenNeeded(listener, requirement, asking.method)
  if (needed === "none") return null
  const token = presentedToken(asking)
  if (token === null) {
    throw new OvlError("token_missing", "not permitted: a token or the Unix socket is required", {
      kind: "unauthorized",
      hint: "send `Authorization: Bearer TOKEN`; `ovl token create --role server` creates a token",
    })
  }
  if (token.length > TOKEN_MAX_CHARS) {
    throw new OvlError("token_malformed", "token refused: too long", { kind: "forbidden" })
  }
  const { role, expires } = await cluster.checkToken({ token })
  asking.onToken?.(parseToken(token).id)
  if (needed === "server" && role !== "server") {
    throw new OvlError("token_role", `not permitted: a token of role ${role} may only read`, {
      kind: "forbidden",
      hint: "`ovl token create --role server` creates one that may change everything",
    })
  }
  return { token, expires }
}

function socketOnly(): OvlError {
  return new OvlError("socket_only", "not permitted: only the node's Unix socket accepts this request", {
    kind: "forbidden",
    hint: "run ovl on the node itself",
  })
}

function tokenNeeded(listener: Listener, requirement: Requirement, method: string): "none" | "any" | "server" {
  // The forwarding node has already applied these rules.
  if (listener.kind !== "tcp" || requirement === "public") return "none"
  if (requirement !== "open") return requirement === "read" ? "any" : "server"
  if (listener.loopback) return "none"
  return method === "GET" || method === "HEAD" || method === "OPTIONS" ? "any" : "server"
}

/** In Consul's order: `?token=`, `X-Consul-Token`, `Authorization: Bearer`. Null without a token. */
export function presentedToken(asking: Pick<AccessRequest, "target" | "headers">): string | null {
  const inQuery = new URLSearchParams(queryOf(asking.target)).get("token")
  if (inQuery) return inQuery
  const inHeader = asking.headers.get("x-consul-token")
  if (inHeader) return inHeader
  const bearer = /^bearer +(\S+)/i.exec(asking.headers.get("authorization") ?? "")
  return bearer?.[1] ?? null
}

const HOST_WITH_PORT = /^(?:\[([0-9a-f:.]+)\]|([^[\]:]+))(?::\d{1,5})?$/i

function isAddressOrLoopbackName(host: string): boolean {
  const parts = HOST_WITH_PORT.exec(host)
  if (!parts) return false
  const [, ipv6, name = ""] = parts
  if (ipv6 !== undefined) return URL.canParse(`http://[${ipv6}]/`)
  return name.toLowerCase() === "localhost" || isIpv4(name)
}

function isIpv4(text: string): boolean {
  const bytes = text.split(".")
  return bytes.length === 4 && bytes.every((byte) => /^(0|[1-9]\d{0,2})$/.test(byte) && Number(byte) <= 255)
}

function isOwnOrigin(origin: string, scheme: string, host: string): boolean {
  if (!URL.canParse(origin)) return false
  const url = new URL(origin)
  // The URL parser removes a default port, so the Host is parsed the same way.
  return url.protocol === `${scheme}:` && url.origin === origin && url.host === new URL(`${scheme}://${host}/`).host
}
