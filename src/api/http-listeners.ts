/**
 * The HTTP listeners: the Unix socket, protected by its file permissions, and TCP. Both refuse KV paths with `..` segments
 * before Bun normalises them into another key.
 */
import { chownSync, lstatSync, rmSync } from "node:fs"
import { messageOf, OvlError } from "../base/errors.ts"
import { groupId } from "../linux/host/group-id.ts"
import { loopDelay } from "../linux/runtime/loop-delay.ts"
import { userOfSocket } from "../linux/net/socket-user.ts"
import { systemClock } from "../linux/runtime/system-clock.ts"
import { clientOwner } from "../netlink/socket-owner.ts"
import { formatAddress } from "../transport/address.ts"
import type { HttpAddress } from "./http-address.ts"
import { type Application, type Bindings, type Listener, type LocalUser, targetOf } from "./request-context.ts"
import { consulText } from "./errors.ts"
import { withKeepAlive } from "./keep-alive.ts"
import { ADMIN_GROUP, LocalUsers } from "./local-users.ts"

/** The idle timeout of API requests. Blocking queries are exempt. */
const API_IDLE_TIMEOUT_S = 30
/** How long requests in progress may continue when a listener is closed. */
const API_CLOSE_TIMEOUT_MS = 500
/** The longest path of a Unix socket: sockaddr_un's sun_path less its terminating zero (unix(7)). */
const SOCKET_PATH_MAX_BYTES = 107
/** Depth of KV paths up to which `..` segments are detected. */
const KV_DOT_SEGMENTS_MAX = 16

export interface ApiListener {
  /** The path of the socket, or the bound `ADDR:PORT`. */
  readonly address: string
  /** Stops listening; requests in progress have API_CLOSE_TIMEOUT_MS to finish. Idempotent. */
  close(): Promise<void>
}

/** A server certificate and its private key, as PEM text. */
export interface TlsIdentity {
  cert: string
  key: string
}

export interface TcpOptions {
  tls?: TlsIdentity
  /** Whether a token is required even on a loopback address, as it is on any other address. */
  requiresToken: boolean
  /** The users who need no token otherwise. Default: root, the daemon's user and the group `ovl`. */
  users?: LocalUsers
  /** Whether a reverse proxy may reach the listener under any host name. Defaults to `requiresToken`. */
  mayBeProxied?: boolean
  /** The option that has set the address, for hints. Default: `--http`. */
  option?: string
}

/**
 * Bun's own limit on request bodies is set out of reach, because Bun would close the connection without a response. The
 * application checks the size instead.
 */
const SERVER_BODY_MAX_BYTES = 2 ** 40

/** `server.timeout` has no effect on a Unix socket, so the idle timeout is disabled for all its requests. */
const NEVER_IDLE: object = { idleTimeout: 0 }

/**
 * Listens on a Unix socket for root and the group `ovl`, and replaces a stale socket. Errors: socket_in_use (conflict),
 * socket_path_taken (conflict), socket_path_invalid (usage), socket_failed.
 */
export async function listenUnix(app: Application, path: string): Promise<ApiListener> {
  if (Buffer.byteLength(path) > SOCKET_PATH_MAX_BYTES) {
    throw new OvlError("socket_path_invalid", `cannot listen on ${path}: longer than ${SOCKET_PATH_MAX_BYTES} bytes`, {
      hint: "choose a shorter --run-dir or --socket",
    })
  }
  await removeStale(path)
  // The umask makes sure that nobody else can connect before the group is set.
  const umask = process.umask(0o117)
  try {
    const options = serveOptions(app, { kind: "unix" }, { user: () => userOfSocket(path) })
    const server = Bun.serve({ unix: path, ...NEVER_IDLE, ...options })
    giveToGroup(path)
    return { address: path, close: () => closeServer(server) }
  } catch (error) {
    throw new OvlError("socket_failed", `cannot listen on ${path}: ${messageOf(error)}`, { cause: error })
  } finally {
    process.umask(umask)
  }
}

/**
 * Listens on a TCP address. An address that is not loopback requires TLS. Errors: port_in_use (conflict),
 * address_unavailable, tls_missing (usage).
 */
export function listenTcp(
  app: Application,
  address: HttpAddress,
  {
    tls,
    requiresToken,
    mayBeProxied = requiresToken,
    option = "--http",
    users = new LocalUsers([], systemClock),
  }: TcpOptions,
): ApiListener {
  const { hostname, port, loopback } = address
  if (!loopback && !tls) {
    throw new OvlError(
      "tls_missing",
      `cannot listen on ${hostname}:${port}: only loopback addresses can be used without TLS`,
      {
        hint: "use an address such as 127.0.0.1 for --http",
      },
    )
  }
  const scheme = tls ? "https" : "http"
  const listener: Listener = { kind: "tcp", loopback: loopback && !requiresToken, scheme, mayBeProxied }
  const local = { address: hostname, port }
  const localUser = (request: Request, server: Bun.Server<undefined>): LocalUser => ({
    users,
    uid() {
      const client = server.requestIP(request)
      const uid = client && clientOwner(client, local)
      // If the client has reset the connection meanwhile, the socket that was found may be a new one of another user.
      // `requestIP` then fails, as getpeername(2) does.
      return server.requestIP(request) && uid
    },
  })
  try {
    // With `development: false`, Bun sets SO_REUSEPORT by default: two daemons could share a port.
    const shared = {
      idleTimeout: API_IDLE_TIMEOUT_S,
      reusePort: false,
      ...serveOptions(app, listener, listener.loopback ? { localUser } : {}),
    }
    const server = Bun.serve({ hostname, port, ...(tls ? { tls } : {}), ...shared })
    local.port = server.port ?? port
    return { address: formatAddress({ host: hostname, port: local.port }), close: () => closeServer(server) }
  } catch (error) {
    throw listenError(formatAddress({ host: hostname, port }), error, option)
  }
}

/**
 * Listens on a Unix socket to which another process forwards a loopback port. Requests count as TCP and need a token:
 * they get none of the rights of the daemon's own socket.
 */
export function listenForwarded(app: Application, path: string): ApiListener {
  rmSync(path, { force: true })
  const listener: Listener = { kind: "tcp", loopback: false, scheme: "http", mayBeProxied: false }
  const server = Bun.serve({ unix: path, ...NEVER_IDLE, ...serveOptions(app, listener) })
  return { address: path, close: () => closeServer(server) }
}

/** The ways in which a listener identifies its callers. */
interface Callers extends Pick<Bindings, "user"> {
  localUser?(request: Request, server: Bun.Server<undefined>): LocalUser
}

function serveOptions(app: Application, listener: Listener, { user, localUser }: Callers = {}) {
  const served = listener.kind === "tcp" ? withKeepAlive(app, systemClock) : app
  return {
    maxRequestBodySize: SERVER_BODY_MAX_BYTES,
    development: false,
    routes: dotSegmentRoutes(),
    fetch: (request: Request, server: Bun.Server<undefined>) => {
      loopDelay.observeTurn()
      return served.fetch(request, {
        listener,
        target: targetOf(request.url),
        remote: () => remoteOf(server.requestIP(request)),
        user,
        localUser: localUser?.(request, server),
        disableIdleTimeout: () => server.timeout(request, 0),
      })
    },
  }
}

/**
 * Bun normalises `..` in `request.url`, so that `PUT /v1/kv/a/../b` would write `b`. Its router matches the original path:
 * these routes match the segment at each depth and in each possible encoding.
 */
function dotSegmentRoutes() {
  const refuse = () => consulText(400, "Invalid key: '..' is not allowed as a path segment")
  // The routes cover only the methods of /v1/kv, because Bun takes three times as long to register all methods.
  const methods = { GET: refuse, PUT: refuse, DELETE: refuse }
  const routes: Record<string, typeof methods> = {}
  for (let depth = 0; depth < KV_DOT_SEGMENTS_MAX; depth++) {
    const before = Array.from({ length: depth }, (_, i) => `:part${i}/`).join("")
    for (const dots of ["..", "%2e%2e", "%2E%2E", ".%2e", ".%2E", "%2e.", "%2E."]) {
      routes[`/v1/kv/${before}${dots}`] = methods
      routes[`/v1/kv/${before}${dots}/*`] = methods
    }
  }
  return routes
}

async function closeServer(server: Bun.Server<undefined>): Promise<void> {
  await Promise.race([server.stop(false), Bun.sleep(API_CLOSE_TIMEOUT_MS)])
  await server.stop(true)
}

/** Removes a socket without a listener; anything else at the path is an error. */
async function removeStale(path: string): Promise<void> {
  const found = lstatSync(path, { throwIfNoEntry: false })
  if (!found) return
  if (!found.isSocket()) {
    throw new OvlError("socket_path_taken", `cannot listen on ${path}: the file exists and is not a socket`, {
      hint: "remove it, or choose another --socket",
    })
  }
  if (await hasListener(path)) {
    throw new OvlError("socket_in_use", `cannot listen on ${path}: another daemon is listening there`, {
      hint: "each daemon needs its own --run-dir",
    })
  }
  rmSync(path, { force: true })
}

/** Only ECONNREFUSED proves that there is no listener: a daemon with a full backlog causes other errors. */
async function hasListener(path: string): Promise<boolean> {
  try {
    const socket = await Bun.connect({ unix: path, socket: { data: () => {} } })
    socket.end()
    return true
  } catch (error) {
    return (error as NodeJS.ErrnoException).code !== "ECONNREFUSED"
  }
}

function giveToGroup(path: string): void {
  const group = process.getuid?.() === 0 ? groupId(ADMIN_GROUP) : null
  if (group !== null) chownSync(path, 0, group)
}

function listenError(address: string, error: unknown, option: string): OvlError {
  const hint = `choose another one with ${option} ADDR:PORT, or \`${option} off\` for none`
  const code = (error as NodeJS.ErrnoException).code
  if (code === "EADDRINUSE") {
    return new OvlError("port_in_use", `cannot listen on ${address}: the port is in use`, {
      hint,
      cause: error,
    })
  }
  const why = code === "EADDRNOTAVAIL" ? "this host has no such address" : messageOf(error)
  return new OvlError("address_unavailable", `cannot listen on ${address}: ${why}`, {
    hint,
    cause: error,
  })
}

/** Formats the address and port of a TCP client. `client` is null when the client has disconnected. */
function remoteOf(client: Bun.SocketAddress | null): string {
  return client === null ? "unknown" : formatAddress({ host: client.address, port: client.port })
}
