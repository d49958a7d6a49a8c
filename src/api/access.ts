/**
 * Access rules. The Unix socket is protected by its file permissions and allows everything. TCP is reachable by every
 * local process and by web pages in a local browser: it requires a token for everything except what an unsecured Consul
 * allows, keeps most of that to the users of `local-users.ts`, and refuses requests that a page of another site could have sent. A gateway address ignores tokens, and
 * gives workloads what the settings `--consul` and `--prometheus` of their network allow.
 */
import type { LocalNode } from "../agent/node-api.ts"
import { asOvlError, OvlError } from "../base/errors.ts"
import type { Cluster } from "../cluster/cluster.ts"
import { restartWith } from "../linux/host/installed-service.ts"
import { parseIpv4 } from "../model/addresses/ip.ts"
import { canonicalDomain } from "../model/dns/domain.ts"
import { ALL_TENANTS, DEFAULT_TENANT } from "../model/tenants/tenant.ts"
import { isRestrictedToken, parseToken } from "../transport/tls/join-token.ts"
import { type Bindings, type Listener, type LocalUser, pathOf, queryOf } from "./request-context.ts"
import { checkToken, type Grant } from "./token-watch.ts"
import { consulPrefixOf } from "../model/networks/consul-access.ts"

/** This limit exceeds the length of any token of ovl. A longer token is refused without a lookup. */
const TOKEN_MAX_CHARS = 1_024

/**
 * What a route or a path of Consul's API requires of a caller over TCP.
 * - `public`: nothing.
 * - `open`: nothing on a loopback listener; elsewhere `read` for reading requests and `write` for other requests.
 * - `read`: any token, within the token's tenant.
 * - `write`: a token with write access, within the token's tenant.
 * - `readAll`: a token for all tenants.
 * - `full`: a token with write access to all tenants.
 * - `socket`: the Unix socket only, whatever the token.
 */
export type Requirement = "public" | "open" | "read" | "write" | "readAll" | "full" | "socket"

/** The permissions of an admitted request. */
export interface Caller {
  /** The tenants that the caller may access, or null for all tenants. A caller without a token gets `default`. */
  tenants: readonly string[] | null
  mayWrite: boolean
  /** The token that admitted the request. If it is not null, the request must be served through `TokenWatch.serve`. */
  grant: Grant | null
  /** Set for a workload that calls at a gateway address. It gets only a part of what its tenant has. */
  workload?: CallingWorkload
}

export interface CallingWorkload {
  name: string
  networkId: string
  /** The prefix of the only keys that the workload may access, as Consul's clients write it. */
  prefix: string
}

const ADMINISTRATOR: Caller = { tenants: null, mayWrite: true, grant: null }
/** A caller without a token may read and write the tenant `default`, like a caller of a Consul without ACLs. */
const WITHOUT_TOKEN: Caller = { tenants: [DEFAULT_TENANT], mayWrite: true, grant: null }

/** The parts of a request that `authorize` checks. */
export interface AccessRequest {
  method: string
  target: string
  headers: Headers
  /** If set, the requirement `open` also needs an admitted user, or else a token. */
  localUser?: LocalUser | undefined
  /**
   * Called when the token is valid, before its permissions are checked. `tenant` is undefined for a token for all
   * tenants.
   */
  onToken?(tokenId: string, tenant: string | undefined): void
}

/**
 * Refuses requests that a web page of another site could have sent through a local browser: a Host that is a name other
 * than `localhost` (DNS rebinding), or an Origin other than the listener's own. Any Host is accepted where `authorize`
 * insists on a valid token: over TLS, behind a proxy, and with a token for the API.
 * Errors: host_refused, origin_refused (forbidden).
 */
export function refuseCrossSite(listener: Listener, target: string, headers: Headers): void {
  if (listener.kind === "gateway") return refuseBrowser(listener, headers)
  if (listener.kind !== "tcp") return
  const host = headers.get("host") ?? ""
  const mayBeProxied = listener.scheme === "https" || listener.mayBeProxied
  if (host === acceptedHost || isAddressOrLoopbackName(host)) acceptedHost = host
  else if (!mayBeProxied && !isRestrictedToken(presentedToken({ target, headers }) ?? "")) {
    throw new OvlError(
      "host_refused",
      `request refused: Host ${JSON.stringify(host)} is neither an address nor localhost`,
      {
        hint: `use an address, such as http://127.0.0.1:8500; behind a proxy, ${restartWith("http-auth", "required")}`,
      },
    )
  }
  const origin = headers.get("origin")
  if (origin === null || isOwnOrigin(origin, listener.scheme, host)) return
  if (mayBeProxied && isOriginOfProxy(origin, host, headers)) return
  throw new OvlError("origin_refused", `request refused: Origin ${JSON.stringify(origin)} is not this host`, {
    hint: "pages of other sites cannot use this API",
  })
}

/** Refuses the requests of web pages at a gateway address, which a browser on a guest or WireGuard client reaches. */
function refuseBrowser({ isOwnName }: Extract<Listener, { kind: "gateway" }>, headers: Headers): void {
  const host = headers.get("host")
  const isRecord = (text: string) => isOwnName?.(canonicalDomain(HOST_WITH_PORT.exec(text)?.[2] ?? ""))
  if (host !== null && !isAddressOrLoopbackName(host) && !isRecord(host)) {
    const why = "is not an address, nor the exact name of a record of this network that points to the gateway"
    throw new OvlError("host_refused", `request refused: Host ${JSON.stringify(host)} ${why}`)
  }
  if (headers.has("origin")) throw new OvlError("origin_refused", "request refused: web pages cannot use this API")
}

/**
 * Whether the Origin is that of a reverse proxy in front of the listener. A proxy terminates TLS, and may replace the
 * Host. The headers read here can be trusted: a page cannot set Sec-Fetch-Site, and a page of another site can set
 * X-Forwarded-Host only after a preflight request, which is refused.
 */
function isOriginOfProxy(origin: string, host: string, headers: Headers): boolean {
  if (headers.get("sec-fetch-site") === "same-origin") return true
  const forwarded = headers.get("x-forwarded-host")?.split(",")[0]?.trim()
  return [host, forwarded ?? host].some((each) => isOwnOrigin(origin, "https", each))
}

/** The last accepted Host header. The next request with the same Host skips the check. */
let acceptedHost = "localhost"

/**
 * Checks that a request meets `requirement`, and returns the caller's permissions. Errors: socket_only, token_role,
 * forbidden (all forbidden), token_missing, http_user_refused (both unauthorized), and the errors of `checkToken`.
 */
export async function authorize(
  listener: Listener,
  requirement: Requirement,
  asking: AccessRequest,
  node: Pick<LocalNode, "cluster" | "clusterState" | "server">,
): Promise<Caller> {
  if (listener.kind === "unix") return ADMINISTRATOR
  if (requirement === "socket") throw socketOnly()
  if (listener.kind === "gateway") {
    const setting = isOfPrometheus(listener, asking.target) ? "prometheus" : "consul"
    return admit(workloadCaller(node, listener.networkId, listener.workload, setting), requirement)
  }
  if (listener.kind === "peer") {
    const forwarded = isOfWorkload(listener, asking.headers) ? forwardedWorkload : forwardedCaller
    return admit(forwarded(listener.tenants, asking.headers, node), requirement)
  }
  if (requirement === "public") return WITHOUT_TOKEN
  const token = presentedToken(asking)
  const isReading = ["GET", "HEAD", "OPTIONS"].includes(asking.method)
  const needed = requirement !== "open" ? requirement : isReading ? "read" : "write"
  const check = async () => admit(await callerWith(token, asking, node.cluster), needed)
  if (requirement !== "open" || !listener.loopback || isRestrictedToken(token ?? "")) return check()
  // Earlier releases have made tokens that both join nodes and open the API.
  const isDualUse = token?.startsWith("ovl1.")
  const { localUser } = asking
  const withoutToken = async () => {
    const refusal = await localUser?.users.refusalOf(localUser.uid(), isReading ? "read" : "write")
    if (refusal) throw refusal
    return WITHOUT_TOKEN
  }
  // On an open loopback route, any other invalid token is ignored, as in a Consul without ACLs. For an admitted user a
  // valid one only adds access to more tenants, so it is checked only if tenants exist.
  const mayAdd = isDualUse && (node.clusterState.records("tenants").size > 0 || !isAdmittedNow(localUser))
  if (!mayAdd) return withoutToken()
  return check().catch((error) => {
    // The caller would otherwise mistake the data of `default` for everything that its token can see.
    if (asOvlError(error).kind === "unavailable") throw error
    return withoutToken()
  })
}

function isAdmittedNow(localUser: LocalUser | undefined): boolean {
  return localUser?.users.admitsNow(localUser.uid()) ?? true
}

export function reaches({ tenants }: Pick<Caller, "tenants">, tenant: string): boolean {
  return tenants?.includes(tenant) ?? true
}

/** Whether `authorize` admits any `open` request for `default`, whatever the servers say about its token. */
export function isOpenForDefault(
  { listener, localUser }: Pick<Bindings, "listener" | "localUser">,
  asking: Presenting,
  node: Pick<LocalNode, "clusterState">,
): boolean {
  if (listener.kind === "gateway" || isOfWorkload(listener, asking.headers)) return false
  if (listener.kind === "peer") return reaches(forwardedCaller(listener.tenants, asking.headers, node), DEFAULT_TENANT)
  if (listener.kind === "unix") return true
  return listener.loopback && !isRestrictedToken(presentedToken(asking) ?? "") && isAdmittedNow(localUser)
}

/**
 * The prefix of the `Authorization` value in which a forwarding node names its caller's tenants. A node never forwards a
 * caller's own `Authorization` header, so a caller cannot forge the value.
 */
const FORWARDED_SCHEME = "Ovl-Tenants="
/** The prefix of the `Authorization` value that names a calling workload, as `NETWORK_ID/NAME`. */
const WORKLOAD_SCHEME = "Ovl-Workload="

/** Whether a workload has sent the request to a gateway address, of this node or of the node that forwards it. */
export function isOfWorkload(listener: Listener, headers: Headers): boolean {
  if (listener.kind === "peer") return headers.get("authorization")?.startsWith(WORKLOAD_SCHEME) ?? false
  return listener.kind === "gateway"
}

export const DISCOVERY_PATH = "/api/v1/discovery/prometheus"

/** Whether a workload asks its gateway for one of the two routes of `--prometheus`. */
export function isOfPrometheus(listener: Listener, target: string): boolean {
  return listener.kind === "gateway" && [DISCOVERY_PATH, "/metrics"].includes(pathOf(target))
}

type NetworkReader = Pick<LocalNode, "clusterState" | "server">

/**
 * Returns the present permissions of a network's workload. A server takes them from its store, so that a client with an
 * outdated cluster state cannot prolong them. Errors: forbidden.
 */
export function workloadCaller(
  node: NetworkReader,
  networkId: string,
  name: string,
  setting: "consul" | "prometheus" = "consul",
): Caller {
  const network = (node.server?.storedClusterState() ?? node.clusterState).networks.get(networkId)
  if (!network?.[setting]) throw notOffered(setting)
  const workload = { name, networkId, prefix: consulPrefixOf(network) }
  return { tenants: [network.tenant], mayWrite: network.consul === "write", grant: null, workload }
}

/** Returns the permissions of a workload whose node, which has the tenants `limit`, has forwarded its request. */
function forwardedWorkload(limit: readonly string[] | undefined, headers: Headers, node: NetworkReader): Caller {
  const [networkId = "", name = ""] = headers.get("authorization")!.slice(WORKLOAD_SCHEME.length).split("/")
  const caller = workloadCaller(node, networkId, name)
  if (limit && !limit.some((tenant) => reaches(caller, tenant))) throw notOffered("consul")
  return caller
}

function notOffered(setting: string): OvlError {
  return new OvlError("forbidden", `Permission denied: the network does not have --${setting}`)
}

/** Returns the header in which a forwarding node passes its caller's tenants to the server. */
export function forwardedAuthorization({ tenants, workload }: Caller): [string, string] {
  if (workload) return ["authorization", `${WORKLOAD_SCHEME}${workload.networkId}/${workload.name}`]
  return ["authorization", FORWARDED_SCHEME + (tenants?.join() ?? ALL_TENANTS)]
}

/**
 * Returns the permissions of a forwarded request, whose token the forwarding node has checked. The caller gets at most
 * `limit`, the tenants of that node. A request that names no tenants gets `default`.
 */
function forwardedCaller(
  limit: readonly string[] | undefined,
  headers: Headers,
  { clusterState }: Pick<LocalNode, "clusterState">,
): Caller {
  const unnamed = clusterState.records("tenants").size > 0 ? DEFAULT_TENANT : ALL_TENANTS
  const named = headers.get("authorization")?.slice(FORWARDED_SCHEME.length) ?? unnamed
  const tenants = named === ALL_TENANTS ? limit : named.split(",").filter((each) => limit?.includes(each) ?? true)
  return { tenants: tenants ?? null, mayWrite: true, grant: null }
}

async function callerWith(token: string | null, asking: AccessRequest, cluster: Cluster): Promise<Caller> {
  if (token === null) {
    throw new OvlError("token_missing", "not permitted: a token or the Unix socket is required", {
      kind: "unauthorized",
      hint: "send `Authorization: Bearer TOKEN`; `ovl token create --access write` creates a token",
    })
  }
  if (token.length > TOKEN_MAX_CHARS) {
    throw new OvlError("token_malformed", "token refused: too long")
  }
  const { role, expires, access, tenant } = await checkToken(cluster, token)
  asking.onToken?.(parseToken(token).id, tenant)
  const mayWrite = access === undefined ? role === "server" : access === "write"
  return { tenants: tenant === undefined ? null : [tenant], mayWrite, grant: { token, expires } }
}

/** Maps each requirement to whether it needs write access, and whether it needs access to all tenants. */
const NEEDS: Partial<Record<Requirement, { write?: true; all?: true }>> = {
  public: {},
  open: {},
  read: {},
  write: { write: true },
  readAll: { all: true },
  full: { write: true, all: true },
}

/**
 * Returns `caller` if it meets the requirement, and throws otherwise. A requirement that is not in `NEEDS` is always
 * refused. Errors: token_role, forbidden (both forbidden).
 */
export function admit(caller: Caller, requirement: Requirement, what = "this"): Caller {
  const needs = NEEDS[requirement]
  if (!needs) throw socketOnly()
  if (needs.write && !caller.mayWrite) {
    throw new OvlError("token_role", "not permitted: the token may only read", {
      hint: "`ovl token create --access write` creates one that may change things",
    })
  }
  if (!needs.all || caller.tenants === null) return caller
  throw new OvlError("forbidden", `not permitted: ${what} is for administrators, not for a tenant`, {
    hint: "it needs a token of all tenants, or the socket of a node that is not limited",
  })
}

function socketOnly(): OvlError {
  return new OvlError("socket_only", "not permitted: only the node's Unix socket accepts this request", {
    hint: "run ovl on the node itself",
  })
}

type Presenting = Pick<AccessRequest, "target" | "headers">

/**
 * Returns the request's token, or null. Looks in Consul's order: `?token=`, `X-Consul-Token`, `Authorization: Bearer`.
 */
export function presentedToken(asking: Presenting): string | null {
  const inQuery = asking.target.includes("?") && new URLSearchParams(queryOf(asking.target)).get("token")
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
  return name.toLowerCase() === "localhost" || parseIpv4(name) !== null
}

function isOwnOrigin(origin: string, scheme: string, host: string): boolean {
  if (!URL.canParse(origin)) return false
  const url = new URL(origin)
  // The URL parser removes a default port, so the Host is parsed the same way.
  return url.protocol === `${scheme}:` && url.origin === origin && url.host === URL.parse(`${scheme}://${host}/`)?.host
}
