/**
 * An HTTP server for clients that are not trusted. It uses `node:http`, because `Bun.serve` reports no connections, so
 * that they could be neither counted nor closed one by one.
 */
import { once } from "node:events"
import type { IncomingMessage, Server, ServerResponse } from "node:http"
import type { AddressInfo, Socket } from "node:net"
import { type Clock, Timer } from "../../../base/clock.ts"
import { bodyOnDemand } from "../../body.ts"

/** The time in which a new connection must send the head of a request. */
export const FIRST_REQUEST_MS = 10_000
/** How long a connection stays open between requests. Go's clients close theirs first, after 90 s. */
const IDLE_MS = 120_000
/** The time for a whole request and its response. It outlasts the longest blocking query. */
export const EXCHANGE_MAX_MS = 720_000
/** The most requests that a connection may send before it has their responses. */
export const PIPELINED_MAX = 4
/** A response of this size is sent in chunks. Any single value of a key is shorter, also in JSON. */
const LONG_RESPONSE_BYTES = 1_048_576
/** The most long responses at a time for one client address, each of which takes memory until it is read. */
export const LONG_RESPONSES_MAX = 4
/** The most bytes of shorter responses that wait to be read, for one client address and for the whole server. */
const UNSENT_MAX_BYTES = { address: 32 * 1_048_576, server: 128 * 1_048_576 }
/** A response up to this size is never refused, so that a session can always be renewed. */
const SMALL_RESPONSE_BYTES = 4_096

/** The handlers of one accepted connection. */
export interface ConnectionHandler {
  /** Answers a request. `target` has its path and query as they were received. */
  answer(request: Request, target: string): Response | Promise<Response>
  onClose(): void
}

/** Returns the handlers for a new connection, or null to close it. */
export type Accept = (socket: Socket) => ConnectionHandler | null

interface Connection {
  address: string
  handler: ConnectionHandler
  deadline: Timer
  /** The requests in progress. Each is aborted when the connection closes. */
  requests: Set<AbortController>
}

export class BoundedServer {
  readonly #server: Server
  readonly #connections = new Map<Socket, Connection>()
  /** The long responses in progress, each with the address of its client. */
  readonly #longResponses = new Map<ServerResponse, string>()
  /** The bytes of the shorter responses in progress, by the address of their client. */
  readonly #unsentBytes = new Map<string, number>()

  constructor(accept: Accept, clock: Clock) {
    // The module is loaded here, so that it takes no memory in a daemon without such a server.
    const { createServer } = process.getBuiltinModule("node:http")
    this.#server = createServer({ keepAliveTimeout: IDLE_MS }, (from, to) => void this.#exchange(from, to))
    this.#server.on("connection", (socket) => {
      const handler = accept(socket)
      if (handler) this.#add(socket, handler, clock)
      else socket.destroy()
    })
  }

  /** Binds the socket at once, in the caller's namespace. Resolves to its port, or rejects with the system's error. */
  async listen(host: string, port: number): Promise<number> {
    await new Promise<void>((resolve, reject) => this.#server.on("error", reject).listen({ host, port }, resolve))
    return (this.#server.address() as AddressInfo).port
  }

  close(): void {
    for (const socket of this.#connections.keys()) socket.destroy()
    this.#server.close()
  }

  #add(socket: Socket, handler: ConnectionHandler, clock: Clock): void {
    const deadline = new Timer(clock, () => void socket.destroy())
    const requests = new Set<AbortController>()
    this.#connections.set(socket, { address: socket.remoteAddress ?? "", handler, deadline, requests })
    deadline.set(FIRST_REQUEST_MS)
    socket.once("close", () => {
      this.#connections.delete(socket)
      deadline.close()
      for (const request of requests) request.abort()
      handler.onClose()
    })
  }

  async #exchange(from: IncomingMessage, to: ServerResponse): Promise<void> {
    const { socket } = from
    const connection = this.#connections.get(socket)
    if (!connection || socket.destroyed || connection.requests.size >= PIPELINED_MAX) return void socket.destroy()
    const { address, handler, deadline, requests } = connection
    const request = new AbortController()
    requests.add(request)
    deadline.set(EXCHANGE_MAX_MS)
    try {
      const response = await handler.answer(requestOf(from, request.signal), from.url ?? "/")
      // The rest of a refused body is discarded, so that the client can finish sending and read the refusal.
      from.resume()
      await this.#send(address, response, to, request.signal)
    } catch {
      // The client has gone, or the body has broken off. A partial response must not look complete.
      socket.destroy()
    }
    requests.delete(request)
    if (requests.size === 0) deadline.set(IDLE_MS)
  }

  async #send(address: string, response: Response, to: ServerResponse, signal: AbortSignal): Promise<void> {
    const reader = response.body?.getReader()
    const start = reader ? await readAtLeast(reader, LONG_RESPONSE_BYTES) : new Uint8Array()
    const headers = Object.fromEntries(response.headers)
    if (!reader || start.length < LONG_RESPONSE_BYTES) {
      if (!this.#hasRoom(address, start.length))
        return void to.writeHead(429).end("too many bytes of earlier responses have not been read")
      to.writeHead(response.status, { ...headers, "content-length": start.length })
      this.#countUnsent(address, start.length)
      await write(to, start, signal).finally(() => this.#countUnsent(address, -start.length))
      return void to.end()
    }
    try {
      if ([...this.#longResponses.values()].filter((each) => each === address).length >= LONG_RESPONSES_MAX)
        return void to.writeHead(429).end(`${LONG_RESPONSES_MAX} long responses are being sent to this address already`)
      this.#longResponses.set(to, address)
      to.writeHead(response.status, headers)
      for (let chunk: Uint8Array | undefined = start; chunk; chunk = (await reader.read()).value)
        await write(to, chunk, signal)
      to.end()
    } finally {
      this.#longResponses.delete(to)
      await reader.cancel()
    }
  }

  #hasRoom(address: string, bytes: number): boolean {
    if (bytes <= SMALL_RESPONSE_BYTES) return true
    const ofAddress = (this.#unsentBytes.get(address) ?? 0) + bytes
    const ofServer = this.#unsentBytes.values().reduce((sum, each) => sum + each, bytes)
    return ofAddress <= UNSENT_MAX_BYTES.address && ofServer <= UNSENT_MAX_BYTES.server
  }

  #countUnsent(address: string, bytes: number): void {
    const total = (this.#unsentBytes.get(address) ?? 0) + bytes
    if (total > 0) this.#unsentBytes.set(address, total)
    else this.#unsentBytes.delete(address)
  }
}

/** Writes a chunk at the client's pace. Throws if the client has gone. */
async function write(to: ServerResponse, chunk: Uint8Array, signal: AbortSignal): Promise<void> {
  signal.throwIfAborted()
  if (chunk.length > 0 && !to.write(chunk)) await once(to, "drain", { signal })
}

/** Reads at least `bytes` bytes, or fewer if the stream ends first. */
async function readAtLeast(reader: ReadableStreamDefaultReader<Uint8Array>, bytes: number): Promise<Uint8Array> {
  const chunks: Uint8Array[] = []
  for (let length = 0; length < bytes;) {
    const { value } = await reader.read()
    if (!value) break
    chunks.push(value)
    length += value.length
  }
  return Buffer.concat(chunks)
}

function requestOf(from: IncomingMessage, signal: AbortSignal): Request {
  const headers = Object.entries(from.headers).map(([name, value]): [string, string] => [name, String(value)])
  const body = from.method === "PUT" ? bodyOnDemand(chunksOf(from)) : null
  return new Request("http://gateway/", { method: from.method, headers, body, signal })
}

async function* chunksOf(from: IncomingMessage): AsyncGenerator<Uint8Array, void> {
  yield* from.iterator({ destroyOnReturn: false })
}
