/**
 * A persistent HTTP connection for tests and benchmarks. Unlike `fetch` it tells whether a failed request may have been
 * carried out, and can be opened in another network namespace, so that one process reaches every node over loopback.
 */
import { withNamespace } from "../../src/linux/namespaces.ts"

/** The address of an HTTP server. */
export type ServerAddress = { namespace: string | null; port: number } | { unix: string }

export interface HttpRequest {
  method: string
  target: string
  body: string
}

export interface HttpResponse {
  status: number
  /** Names in lower case. */
  headers: Map<string, string>
  body: string
}

/** The request got no response. */
export class NoResponse extends Error {
  /** False if the request was never sent. */
  readonly mayHaveHappened: boolean

  constructor(why: string, mayHaveHappened: boolean) {
    super(why)
    this.mayHaveHappened = mayHaveHappened
  }
}

const HEAD_END = "\r\n\r\n"
const CONNECT_TIMEOUT_MS = 1_000
const ASK_TIMEOUT_MS = 60_000

interface Waiting {
  resolve: (answer: HttpResponse) => void
  reject: (error: NoResponse) => void
  timer: Timer
}

export class HttpConnection {
  readonly #address: ServerAddress
  #socket: Bun.Socket<undefined> | null = null
  #received = Buffer.alloc(0)
  #unsent = Buffer.alloc(0)
  #waiting: Waiting | null = null

  constructor(address: ServerAddress) {
    this.#address = address
  }

  /** Sends one request at a time; connects first if necessary. Rejects only with NoResponse. */
  async request(request: HttpRequest, timeoutMs: number): Promise<HttpResponse> {
    if (this.#waiting !== null) throw new Error("the connection still waits for a response")
    const socket = this.#socket ?? (await this.#connect())
    const length = Buffer.byteLength(request.body)
    const head = `${request.method} ${request.target} HTTP/1.1\r\nHost: localhost\r\nContent-Length: ${length}${HEAD_END}`
    return new Promise((resolve, reject) => {
      const timer = setTimeout(() => this.#fail(`no response within ${timeoutMs} ms`), timeoutMs)
      this.#waiting = { resolve, reject, timer }
      this.#unsent = Buffer.from(head + request.body)
      this.#flush(socket)
    })
  }

  /** As `request`, for a status of 200; returns the body. Throws for any other status. */
  async ask(method: string, target: string, body = "", timeoutMs = ASK_TIMEOUT_MS): Promise<string> {
    const response = await this.request({ method, target, body }, timeoutMs)
    if (response.status !== 200) throw new Error(`${method} ${target}: ${response.status} ${response.body}`)
    return response.body
  }

  close(): void {
    this.#fail("closed by this side")
  }

  async #connect(): Promise<Bun.Socket<undefined>> {
    let socket: Bun.Socket<undefined> | null = null
    let isLate = false
    const opening = this.#open().then((opened) => {
      if (isLate) opened.terminate()
      else socket = opened
    })
    const timeout = Promise.withResolvers<never>()
    const timer = setTimeout(() => timeout.reject(new Error("connecting took too long")), CONNECT_TIMEOUT_MS)
    try {
      await Promise.race([opening, timeout.promise])
    } catch (error) {
      isLate = true
      opening.catch(() => {})
      throw new NoResponse(`connect: ${(error as Error).message}`, false)
    } finally {
      clearTimeout(timer)
    }
    this.#socket = socket
    return socket!
  }

  async #open(): Promise<Bun.Socket<undefined>> {
    const handlers: Bun.SocketHandler<undefined> = {
      data: (socket, bytes) => this.#take(socket, bytes),
      drain: (socket) => this.#flush(socket),
      close: (socket) => this.#lost(socket, "the connection was closed"),
      error: (socket, error) => this.#lost(socket, error.message),
    }
    if ("unix" in this.#address) return Bun.connect({ unix: this.#address.unix, socket: handlers })
    const { namespace, port } = this.#address
    const connect = () => Bun.connect({ hostname: "127.0.0.1", port, socket: handlers })
    // Bun.connect creates the socket before it returns, and a socket stays in its namespace.
    return namespace === null ? connect() : withNamespace(namespace, connect)
  }

  #flush(socket: Bun.Socket<undefined>): void {
    if (this.#unsent.length === 0) return
    const sent = socket.write(this.#unsent)
    this.#unsent = this.#unsent.subarray(Math.max(sent, 0))
  }

  #take(socket: Bun.Socket<undefined>, bytes: Buffer): void {
    if (socket !== this.#socket) return
    this.#received = this.#received.length === 0 ? Buffer.from(bytes) : Buffer.concat([this.#received, bytes])
    const answer = parseResponse(this.#received)
    if (answer === null) return
    this.#received = Buffer.alloc(0)
    const waiting = this.#waiting
    this.#waiting = null
    if (waiting === null) return
    clearTimeout(waiting.timer)
    waiting.resolve(answer)
  }

  #lost(socket: Bun.Socket<undefined>, why: string): void {
    if (socket === this.#socket) this.#fail(why)
  }

  #fail(why: string): void {
    const socket = this.#socket
    const waiting = this.#waiting
    this.#socket = null
    this.#waiting = null
    this.#received = Buffer.alloc(0)
    this.#unsent = Buffer.alloc(0)
    socket?.terminate()
    if (waiting === null) return
    clearTimeout(waiting.timer)
    waiting.reject(new NoResponse(why, true))
  }
}

/** The response, or null while it is incomplete (RFC 9112, sections 6 and 7). */
export function parseResponse(received: Buffer): HttpResponse | null {
  const headEnd = received.indexOf(HEAD_END)
  if (headEnd < 0) return null
  const [first = "", ...lines] = received.toString("latin1", 0, headEnd).split("\r\n")
  const headers = new Map(
    lines.map((line) => {
      const colon = line.indexOf(":")
      return [line.slice(0, colon).toLowerCase(), line.slice(colon + 1).trim()] as const
    }),
  )
  const rest = received.subarray(headEnd + HEAD_END.length)
  const body = headers.get("transfer-encoding") === "chunked" ? readChunks(rest) : readLength(rest, headers)
  if (body === null) return null
  return { status: Number(first.slice(9, 12)), headers, body: body.toString() }
}

function readLength(rest: Buffer, headers: Map<string, string>): Buffer | null {
  const length = Number(headers.get("content-length") ?? 0)
  return rest.length < length ? null : rest.subarray(0, length)
}

function readChunks(rest: Buffer): Buffer | null {
  const chunks: Buffer[] = []
  for (let at = 0; ;) {
    const lineEnd = rest.indexOf("\r\n", at)
    if (lineEnd < 0) return null
    const length = Number.parseInt(rest.toString("latin1", at, lineEnd), 16)
    const start = lineEnd + 2
    if (rest.length < start + length + 2) return null
    if (length === 0) return Buffer.concat(chunks)
    chunks.push(rest.subarray(start, start + length))
    at = start + length + 2
  }
}
