/** HTTP requests to a daemon over its Unix socket or TCP, with errors that name the cause. */
import { type ErrorBody, OvlError } from "../base/errors.ts"
import { START_BY_HAND } from "../base/matched-texts.ts"
import { isProxyFailure, KEEP_ALIVE_HEADER, unframed } from "./keep-alive.ts"

/**
 * Where a daemon listens: its Unix socket, or a URL. Most requests over TCP require a token, and requests from other
 * hosts require TLS.
 */
export type DaemonAddress = ({ socket: string } | { url: string; token?: string; trust?: () => Promise<Trust> }) & {
  /** The tenant that requests are about, or `*`. */
  tenant?: string
  /** An id of the running command. The history records the changes of requests with the same id as one change. */
  commandId?: string
}

/** The certificates to accept. Without `checkServerIdentity`, they must have the name of the URL's host. */
type Trust = Pick<Bun.TLSOptions, "ca"> & Pick<NonNullable<BunFetchRequestInit["tls"]>, "checkServerIdentity">

export interface HttpRequest {
  method: "GET" | "POST" | "PUT" | "DELETE"
  /** The path and query, already percent-encoded. */
  target: string
  /** A body that is sent as JSON. */
  body?: unknown
  /** A body that is sent unchanged. */
  bytes?: Uint8Array | Blob | ReadableStream<Uint8Array>
  signal?: AbortSignal
  /** True for a request that changes nothing although it is not a GET. */
  isQuery?: boolean
}

/**
 * The options of fetch with Bun's extensions. `timeout: false` is needed because some requests take as long as their
 * work does.
 */
type BunFetchOptions = RequestInit & { unix?: string; timeout?: false } & Pick<BunFetchRequestInit, "tls" | "proxy">

/**
 * Sends a request, and resolves to its successful response. Rejects with the daemon's error, or with an error of
 * `send`.
 */
export async function request(address: DaemonAddress, httpRequest: HttpRequest): Promise<Response> {
  const response = await send(address, httpRequest)
  if (!response.ok) throw await errorOf(response, address)
  return response
}

/**
 * Sends a request, and resolves to the response, whatever its status. Errors: no_daemon (unavailable), socket_forbidden
 * (forbidden), connection_lost (unavailable), name_invalid (usage). A hung daemon causes daemon_silent, or
 * outcome_unknown if the request is a change (both unavailable).
 */
export async function send(address: DaemonAddress, httpRequest: HttpRequest): Promise<Response> {
  const { method, target, isQuery = method === "GET" } = httpRequest
  refuseDotSegments(target)
  if (performance.now() < (silentUntil.get(address) ?? 0)) throw daemonSilent(address, false)
  const stop = new AbortController()
  const signal = httpRequest.signal ? AbortSignal.any([httpRequest.signal, stop.signal]) : stop.signal
  return watched(address, transmit(address, { ...httpRequest, signal }), !isQuery).catch((thrown) => {
    stop.abort()
    throw thrown
  })
}

/**
 * For this long after a daemon was found hung, requests fail at once, so that a command with many requests waits only
 * once.
 */
const SILENCE_KEPT_MS = 1_000
const silentUntil = new WeakMap<DaemonAddress, number>()

function watched<T>(address: DaemonAddress, work: Promise<T>, isChange = false): Promise<T> {
  return whileAnswering(work, {
    // The liveness test is a DELETE, which every version refuses at once, without a token or an audit record.
    test: async (signal) => (await transmit(address, { method: "DELETE", target: "/healthz", signal })).arrayBuffer(),
    onSilent: () => {
      silentUntil.set(address, performance.now() + SILENCE_KEPT_MS)
      return daemonSilent(address, isChange)
    },
  })
}

async function transmit(
  address: DaemonAddress,
  { method, target, body, bytes, signal }: HttpRequest,
): Promise<Response> {
  // A route that otherwise answers with 204 sends its warnings to a caller with this preference.
  const headers: Record<string, string> = method === "GET" ? {} : { Prefer: "return=representation" }
  const options: BunFetchOptions = { method, headers, signal, timeout: false }
  // Changes use a new connection. When a reused connection breaks, Bun sends the request again, so a change could be
  // made twice or look as if it was never sent.
  if (method !== "GET") options.keepalive = false
  if (body !== undefined) {
    headers["Content-Type"] = "application/json"
    options.body = JSON.stringify(body)
  }
  // `default` and `*` go into a header and other tenants into a query parameter, which can encode any text that
  // a user has typed.
  const isNamed = address.tenant !== undefined && !["default", "*"].includes(address.tenant)
  const query = isNamed ? `${target.includes("?") ? "&" : "?"}tenant=${encodeURIComponent(address.tenant!)}` : ""
  if (address.tenant !== undefined && !isNamed) headers["X-Ovl-Tenant"] = address.tenant
  if (address.commandId !== undefined) headers["X-Ovl-Command"] = address.commandId
  if (bytes !== undefined) options.body = bytes as BodyInit
  if ("socket" in address) options.unix = address.socket
  else {
    if (address.token !== undefined) headers.Authorization = `Bearer ${address.token}`
    headers[KEEP_ALIVE_HEADER] = "1"
    // Neither HTTP_PROXY nor NODE_TLS_REJECT_UNAUTHORIZED may lead the token elsewhere.
    options.proxy = false
    options.tls = { ...(await address.trust?.()), rejectUnauthorized: true }
  }
  const base = "socket" in address ? "http://localhost" : address.url.replace(/\/$/, "")
  const response = await fetch(base + target + query, options).catch((thrown) => {
    throw signal?.aborted ? thrown : connectionError(address, thrown)
  })
  if ("url" in address && isProxyFailure(response)) throw proxyFailure(address.url, response.status)
  return unframed(response).catch((thrown) => {
    throw signal?.aborted ? thrown : connectionLost(address, thrown)
  })
}

/** URL parsers resolve `.` and `..` in a path, encoded or not, so objects with these names cannot be requested. */
function refuseDotSegments(target: string): void {
  const path = target.split("?", 1)[0]!
  const dots = path.split("/").find((part) => part === "." || part === "..")
  if (dots === undefined) return
  throw new OvlError("name_invalid", `name ${JSON.stringify(dots)}: malformed`, {
    hint: "a name cannot consist of dots",
  })
}

/** Reads the whole body. Errors: connection_lost, daemon_silent (unavailable). */
export async function readBody(address: DaemonAddress, response: Response): Promise<Uint8Array> {
  try {
    return new Uint8Array(await watched(address, response.arrayBuffer()))
  } catch (thrown) {
    throw connectionLost(address, thrown)
  }
}

/** Yields the body as it arrives. Errors: connection_lost, daemon_silent (unavailable). */
export async function* bodyChunks(address: DaemonAddress, response: Response): AsyncGenerator<Uint8Array> {
  const reader = response.body?.getReader()
  if (!reader) return
  try {
    for (;;) {
      const { done, value } = await watched(address, reader.read())
      if (done) return
      yield value
    }
  } catch (thrown) {
    throw connectionLost(address, thrown)
  } finally {
    // `cancel` rejects for a stream that has failed, which does not matter here.
    reader.cancel().catch(() => {})
  }
}

/** Sends a request and yields the body as it arrives. Leaving the loop, or the request's signal, ends the request. */
export async function* streamBody(address: DaemonAddress, httpRequest: HttpRequest): AsyncGenerator<Uint8Array> {
  const stop = new AbortController()
  const signal = httpRequest.signal ? AbortSignal.any([httpRequest.signal, stop.signal]) : stop.signal
  try {
    yield* bodyChunks(address, await request(address, { ...httpRequest, signal }))
  } catch (thrown) {
    if (!signal.aborted) throw thrown
  } finally {
    stop.abort()
  }
}

/** Splits a stream of text at a separator. Text after the last separator is dropped. */
export async function* splitStream(chunks: AsyncIterable<Uint8Array>, separator: string): AsyncGenerator<string> {
  const decoder = new TextDecoder()
  let rest = ""
  for await (const chunk of chunks) {
    const parts = (rest + decoder.decode(chunk, { stream: true })).split(separator)
    rest = parts.pop() ?? ""
    yield* parts
  }
}

function nameOf(address: DaemonAddress): string {
  return "socket" in address ? address.socket : address.url
}

async function errorOf(response: Response, address: DaemonAddress): Promise<OvlError> {
  const text = new TextDecoder().decode(await readBody(address, response))
  try {
    const body = JSON.parse(text) as ErrorBody
    if (typeof body.error.code === "string") return OvlError.fromHttp(response.status, body)
  } catch {
    // The body is not an error of ovl, so its first line is reported below.
  }
  const [line = ""] = text.split("\n")
  return new OvlError("answer_malformed", `${nameOf(address)} answered ${response.status}: ${line.slice(0, 200)}`, {
    hint: "check that an ovl daemon listens there",
  })
}

const REASONS: Record<string, string> = {
  ENOENT: "no such file",
  ENOTDIR: "no such file",
  ECONNREFUSED: "connection refused",
  ENAMETOOLONG: "the path is too long for a socket",
  Malformed_HTTP_Response: "its answer is not HTTP; the API has the port of --http or --https, not that of `ovl join`",
}

function connectionError(address: DaemonAddress, thrown: unknown): OvlError {
  const where = nameOf(address)
  const { code = "", message } = thrown as NodeJS.ErrnoException
  if (CERTIFICATE_ERROR.test(code)) return untrusted(where, thrown as NodeJS.ErrnoException)
  if ("socket" in address && (code === "EACCES" || code === "EPERM")) {
    return new OvlError("socket_forbidden", `cannot use the daemon's socket at ${where}: permission denied`, {
      hint: "become root, or join the group `ovl` if it exists",
      cause: thrown,
    })
  }
  if (code === "ECONNRESET" || code === "EPIPE") return connectionLost(address, thrown)
  return new OvlError("no_daemon", `cannot reach the daemon at ${where}: ${REASONS[code] ?? message}`, {
    hint:
      "socket" in address
        ? `${START_BY_HAND}, or name its socket with --socket`
        : "start the daemon on that host, or check the address",
    cause: thrown,
  })
}

/**
 * Builds the error for a proxy's failure. Status 503 means that the proxy has not passed the request on. 502 and 504
 * mean that it has lost the answer or never connected.
 */
function proxyFailure(url: string, status: number): OvlError {
  const message = `the proxy at ${url} got no answer from the daemon (HTTP status ${status})`
  const hint = "check that the daemon runs, and that the proxy forwards to its --http"
  if (status === 503) return new OvlError("no_daemon", message, { hint })
  return new OvlError("connection_lost", message, { hint: `the request may have been carried out; ${hint}` })
}

/** The codes of OpenSSL's X509_verify_cert(3), and of Node.js for a wrong host name. */
const CERTIFICATE_ERROR = /CERT|^UNABLE_TO_|^INVALID_(PURPOSE|CA)$/

function untrusted(where: string, cause: NodeJS.ErrnoException): OvlError {
  const isClient = cause.code === "INVALID_PURPOSE"
  const why = isClient ? "it is not a server of the cluster" : `its certificate is refused (${cause.code})`
  return new OvlError("api_untrusted", `the token was not sent to ${where}: ${why}`, {
    hint: isClient ? "use the address of a server" : "check the address, the clocks and --api-ca",
    cause,
  })
}

function daemonSilent(address: DaemonAddress, isChange: boolean): OvlError {
  const seconds = (WATCHDOG_LIMITS.answerTicks * WATCHDOG_LIMITS.tickMs) / 1_000
  const message = `the daemon at ${nameOf(address)} hangs: it accepts connections, but has not answered for ${seconds} s`
  const hint = "it is stopped (SIGSTOP), waits for a disk, or is overloaded: see `ps -o pid,stat,wchan,cmd -C ovl`"
  if (!isChange) return new OvlError("daemon_silent", message, { hint })
  const unknown = `${message}; the request may still be carried out`
  return new OvlError("outcome_unknown", unknown, { hint })
}

function connectionLost(address: DaemonAddress, cause: unknown): OvlError {
  if (cause instanceof OvlError) return cause
  return new OvlError("connection_lost", `the daemon at ${nameOf(address)} closed the connection`, {
    hint: "the request may have been carried out; `ovl status` says whether the daemon runs",
    cause,
  })
}

// The code below tells a hung daemon from a request that takes long. While a request waits, the daemon is sent a
// trivial test request from time to time, and the wait ends only if a test gets no answer.

interface WatchdogLimits {
  /**
   * The length of a tick. Time is counted in ticks, so that it does not pass while this process is itself stopped or
   * starved.
   */
  tickMs: number
  /** The ticks to wait before each test request. `answerTicks` is the wait for its answer. */
  quietTicks: number
  answerTicks: number
}

const WATCHDOG_LIMITS: WatchdogLimits = { tickMs: 1_000, quietTicks: 5, answerTicks: 20 }

interface WatchdogOptions {
  /**
   * Sends a trivial request to test that the daemon is not hung. Any outcome is a sign of life: a daemon that is ending
   * refuses new connections.
   */
  test: (signal: AbortSignal) => Promise<unknown>
  /** Returns the error for a silent daemon. */
  onSilent: () => Error
  limits?: WatchdogLimits
}

/** Settles as `work` does, unless the daemon falls silent first. */
export function whileAnswering<T>(work: Promise<T>, options: WatchdogOptions): Promise<T> {
  const { test, onSilent, limits: { tickMs, quietTicks, answerTicks } = WATCHDOG_LIMITS } = options
  const { promise, resolve, reject } = Promise.withResolvers<T>()
  let running: AbortController | undefined
  let ticks = 0
  const answered = () => {
    ticks = 0
  }
  const timer = setInterval(() => {
    if (++ticks === quietTicks + answerTicks) reject(onSilent())
    if (ticks !== quietTicks) return
    running = new AbortController()
    test(running.signal).then(answered, answered)
  }, tickMs)
  work.then(resolve, reject)
  return promise.finally(() => {
    clearInterval(timer)
    running?.abort()
  })
}
