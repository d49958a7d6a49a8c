/**
 * Unary gRPC calls over HTTP/2 without TLS (RFC 9113; grpc/doc/PROTOCOL-HTTP2.md), one at a time. It costs about as
 * much processor time as `HttpConnection`: a general client would take that time from the server under test.
 */
import { withNamespace } from "../../src/linux/namespaces.ts"

const PREFACE = "PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n"
const FRAME_HEAD_BYTES = 9
/** A flag for compression, and the length. */
const MESSAGE_HEAD_BYTES = 5
const FRAME = { data: 0, headers: 1, reset: 3, settings: 4, ping: 6, goAway: 7, windowUpdate: 8 } as const
const FLAG = { endStream: 1, ack: 1, endHeaders: 4 } as const
/** Lets the server send 1 GiB without a further update. */
const WINDOW_INCREMENT = Buffer.from("40000000", "hex")
const CALL_TIMEOUT_MS = 10_000

/** Entries of HPACK's static table (RFC 7541, appendix A). Those of the dynamic table follow, the newest first. */
const INDEX = { authority: 1, post: 3, path: 4, http: 6, contentType: 31, dynamic: 62 } as const
const INDEXED = 0x80
const ADDED_TO_TABLE = 0x40

interface Call {
  resolve: (message: Buffer) => void
  reject: (error: Error) => void
  timer: Timer
  message: Buffer | null
}

export class GrpcConnection {
  readonly #method: string
  #socket!: Bun.Socket<undefined>
  #received: Buffer = Buffer.alloc(0)
  #stream = -1
  #call: Call | null = null

  private constructor(method: string) {
    this.#method = method
  }

  /** Connects to the loopback address of a namespace, for calls of one method: `/etcdserverpb.KV/Put`. */
  static async open({ namespace, port }: { namespace: string; port: number }, method: string): Promise<GrpcConnection> {
    const connection = new GrpcConnection(method)
    const socket: Bun.SocketHandler<undefined> = {
      data: (_, bytes) => connection.#take(bytes),
      close: () => connection.#end("the connection was closed"),
      error: (_, error) => connection.#end(error.message),
    }
    connection.#socket = await withNamespace(namespace, () => Bun.connect({ hostname: "127.0.0.1", port, socket }))
    const settings = frame(FRAME.settings, 0, 0, Buffer.alloc(0))
    connection.#send(Buffer.from(PREFACE), settings, frame(FRAME.windowUpdate, 0, 0, WINDOW_INCREMENT))
    return connection
  }

  /** Resolves to the answer's message. Both must fit into a frame. A failed unary call has no message, and rejects. */
  call(message: Buffer): Promise<Buffer> {
    this.#stream += 2
    return new Promise((resolve, reject) => {
      const timer = setTimeout(() => this.#end(`no answer within ${CALL_TIMEOUT_MS} ms`), CALL_TIMEOUT_MS)
      this.#call = { resolve, reject, timer, message: null }
      const data = withHead(MESSAGE_HEAD_BYTES, message)
      data[0] = 0
      data.writeUInt32BE(message.length, 1)
      const headers = this.#stream === 1 ? firstHeaders(this.#method) : REPEATED_HEADERS
      this.#send(
        frame(FRAME.headers, FLAG.endHeaders, this.#stream, headers),
        frame(FRAME.data, FLAG.endStream, this.#stream, data),
      )
    })
  }

  close(): void {
    this.#socket.terminate()
  }

  #send(...parts: Buffer[]): void {
    const bytes = Buffer.concat(parts)
    if (this.#socket.write(bytes) < bytes.length) this.#end("the request was not sent")
  }

  #take(bytes: Buffer): void {
    let rest = this.#received.length === 0 ? bytes : Buffer.concat([this.#received, bytes])
    while (rest.length >= FRAME_HEAD_BYTES) {
      const end = FRAME_HEAD_BYTES + rest.readUIntBE(0, 3)
      if (rest.length < end) break
      this.#onFrame(rest[3]!, rest[4]!, rest.subarray(FRAME_HEAD_BYTES, end))
      rest = rest.subarray(end)
    }
    this.#received = rest
  }

  #onFrame(type: number, flags: number, payload: Buffer): void {
    if (type === FRAME.data && this.#call) this.#call.message = payload.subarray(MESSAGE_HEAD_BYTES)
    else if (type === FRAME.headers && flags & FLAG.endStream) this.#end(null)
    else if (type === FRAME.settings && !(flags & FLAG.ack)) this.#send(frame(type, FLAG.ack, 0, Buffer.alloc(0)))
    else if (type === FRAME.ping && !(flags & FLAG.ack)) this.#send(frame(type, FLAG.ack, 0, payload))
    else if (type === FRAME.goAway) this.#end("the server has sent GOAWAY")
    else if (type === FRAME.reset) this.#end("the server has reset the stream")
  }

  #end(failure: string | null): void {
    const call = this.#call
    if (call === null) return
    this.#call = null
    clearTimeout(call.timer)
    if (failure === null && call.message !== null) call.resolve(call.message)
    else call.reject(new Error(`${this.#method}: ${failure ?? "the server has answered with an error"}`))
  }
}

/** A copy of `body` behind `headBytes` that the caller fills. */
function withHead(headBytes: number, body: Buffer): Buffer {
  const bytes = Buffer.allocUnsafe(headBytes + body.length)
  bytes.set(body, headBytes)
  return bytes
}

function frame(type: number, flags: number, stream: number, payload: Buffer): Buffer {
  const bytes = withHead(FRAME_HEAD_BYTES, payload)
  bytes.writeUIntBE(payload.length, 0, 3)
  bytes[3] = type
  bytes[4] = flags
  bytes.writeUInt32BE(stream, 5)
  return bytes
}

/** Adds four fields to the server's table, so that later calls name them by index, as gRPC's own clients do. */
function firstHeaders(method: string): Buffer {
  const text = (value: string) => [value.length, ...Buffer.from(value)]
  return Buffer.from([
    ...[INDEXED | INDEX.post, INDEXED | INDEX.http],
    ...[ADDED_TO_TABLE | INDEX.path, ...text(method)],
    ...[ADDED_TO_TABLE | INDEX.authority, ...text("localhost")],
    ...[ADDED_TO_TABLE | INDEX.contentType, ...text("application/grpc")],
    ...[ADDED_TO_TABLE, ...text("te"), ...text("trailers")],
  ])
}

const REPEATED_HEADERS = Buffer.from(
  [INDEX.post, INDEX.http, ...[3, 2, 1, 0].map((age) => INDEX.dynamic + age)].map((index) => INDEXED | index),
)
