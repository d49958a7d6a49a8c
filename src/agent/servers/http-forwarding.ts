/**
 * Forwards HTTP requests from a client node to a server. A request is a subscription, so that the server notices at
 * once when the caller has gone. The first message has the status, the headers and the first piece of the body. Further
 * pieces are requested one by one, at the caller's pace, so that neither side buffers more than one.
 */
import type { Clock } from "../../base/clock.ts"
import { OvlError } from "../../base/errors.ts"
import { PEER_CALL_TIMEOUT_MS } from "../../base/limits.ts"
import type { CallContext, PeerConnection, Publisher } from "../../transport/peer.ts"
import { answerDropped } from "../../transport/session/session-errors.ts"

/** Size of one piece of a long response. */
const FORWARD_CHUNK_BYTES = 1_048_576
/**
 * Timeout of one piece of a response. It is long because a piece may wait behind the pieces of many other responses;
 * the keep-alives notice a lost server sooner.
 */
const PIECE_TIMEOUT_MS = 60_000
/** Longest blocking query: ten minutes, and up to a sixteenth more that spreads the answers. */
const BLOCKING_QUERY_MAX_MS = 637_500

/** The subscription for a request, and the call for the next piece of its response. */
export const FORWARD_METHOD = "api/forward"
export const FORWARD_MORE_METHOD = "api/forward/more"

export interface HttpResponseMessage {
  status: number
  headers: [string, string][]
  /** The response body. A long body is a stream, which the caller must read to the end or cancel. */
  body: Uint8Array | ReadableStream<Uint8Array>
}

export interface HttpRequestMessage {
  method: string
  /** Path and query exactly as received. */
  target: string
  headers: [string, string][]
  body: Uint8Array
}

interface ForwardParams {
  id: string
  /** The HTTP request. The field's name is part of the protocol. */
  question: HttpRequestMessage
}

interface Piece {
  body: Uint8Array
  /** Whether more pieces of the body follow. */
  more: boolean
}

interface Head extends Piece {
  status: number
  headers: [string, string][]
}

/** Makes request ids unique across restarts. */
const PROCESS_ID_PREFIX = crypto.randomUUID()
let requests = 0

/**
 * Sends an HTTP request to a server over the connection. Errors: the connection's, `peer_timeout` (unavailable) after
 * `budgetMs` plus the longest wait of a blocking query, and `caller_gone` once `signal` is aborted. If the body breaks
 * off later, its stream fails.
 */
export function forwardRequest(
  connection: PeerConnection,
  question: HttpRequestMessage,
  { signal, clock, budgetMs = PEER_CALL_TIMEOUT_MS }: { signal: AbortSignal; clock: Clock; budgetMs?: number },
): Promise<HttpResponseMessage> {
  // Do not send the request of a caller that has gone: a late write could replace a write that it has made since.
  if (signal.aborted) return Promise.reject(callerGone())
  const id = `${PROCESS_ID_PREFIX}.${requests++}`
  // A blocking query may wait as long as Consul allows; everything else is answered soon.
  const timeoutMs = budgetMs + (isBlockingQuery(question) ? BLOCKING_QUERY_MAX_MS : 0)
  return new Promise((resolve, reject) => {
    const params: ForwardParams = { id, question }
    const finish = (error?: OvlError) => {
      cancelTimer()
      signal.removeEventListener("abort", gone)
      subscription.close()
      if (error) reject(error)
    }
    const gone = () => finish(callerGone())
    const onHead = (message: unknown) => {
      const { status, headers, body, more } = message as Head
      if (!more) finish()
      else cancelTimer()
      resolve({ status, headers, body: more ? pieces(connection, id, body, finish) : body })
    }
    const cancelTimer = clock.after(timeoutMs, () => finish(timedOut(connection, question)))
    const subscription = connection.subscribe(FORWARD_METHOD, params, onHead, (error) => finish(error ?? endedEarly()))
    signal.addEventListener("abort", gone)
  })
}

export function isBlockingQuery({ target }: HttpRequestMessage): boolean {
  return /[?&]index=/.test(target)
}

function pieces(connection: PeerConnection, id: string, first: Uint8Array, finish: () => void) {
  let next: Uint8Array | null = first
  return new ReadableStream<Uint8Array>({
    async pull(stream) {
      if (next !== null) {
        stream.enqueue(next)
        next = null
        return
      }
      const piece = connection.call(FORWARD_MORE_METHOD, { id }, { timeoutMs: PIECE_TIMEOUT_MS })
      const { body, more } = (await piece.catch((error) => {
        finish()
        throw error
      })) as Piece
      if (body.length > 0) stream.enqueue(body)
      if (more) return
      finish()
      stream.close()
    },
    cancel: finish,
  })
}

export interface ForwardingNode {
  client: string
  /** The tenants to which the forwarding node is limited; undefined if it is not limited. */
  tenants?: readonly string[]
  signal: AbortSignal
}

/** Answers a request; `client` is the name of the client node. `signal` is aborted when the caller has gone. */
export type AnswerForwardedRequest = (
  question: HttpRequestMessage,
  caller: ForwardingNode,
) => Promise<HttpResponseMessage>

/**
 * Answers forwarded HTTP requests on a server. A node can continue only its own responses, and only while it still has
 * the access with which it requested them.
 */
export class ForwardedRequestHandler {
  readonly #open = new Map<string, { reader: PieceReader; publisher: Publisher; checkAccess(): void }>()

  constructor(
    private readonly answer: AnswerForwardedRequest,
    private readonly tenantsOf: (nodeId: string) => ForwardingNode["tenants"],
  ) {}

  /** The number of responses that are not yet read to the end. */
  get size(): number {
    return this.#open.size
  }

  subscribe(params: unknown, { peer }: CallContext, publisher: Publisher): void {
    const { id, question } = params as ForwardParams
    const key = `${peer?.nodeId}/${id}`
    const stop = new AbortController()
    publisher.onClose(() => {
      stop.abort()
      void this.#open.get(key)?.reader.cancel()
      this.#open.delete(key)
    })
    const tenants = () => this.tenantsOf(peer?.nodeId ?? "")
    const caller = { client: peer?.name ?? "", tenants: tenants(), signal: stop.signal }
    // The node's access is checked again before each piece is sent: a blocking query is answered minutes after it was
    // authorised, and a long response is read at the caller's pace.
    const checkAccess = () => {
      if (!Bun.deepEquals(tenants(), caller.tenants)) throw accessChanged(caller.client)
    }
    const send = async () => {
      const { status, headers, body } = await this.answer(question, caller)
      const reader = body instanceof Uint8Array ? null : new PieceReader(body)
      const piece = reader ? await reader.next() : { body: body as Uint8Array, more: false }
      if (stop.signal.aborted) return void reader?.cancel()
      if (reader && piece.more) this.#open.set(key, { reader, publisher, checkAccess })
      // A blocking query gets low priority, because only it has the time to wait behind other answers.
      await publisher.waitForRoom(piece.body.length, isBlockingQuery(question) ? "low" : "high").catch((error) => {
        throw question.method === "GET" ? error : answerDropped(error)
      })
      checkAccess()
      const head: Head = { status, headers, ...piece }
      publisher.send(head)
    }
    send().catch((error) => publisher.end(error instanceof OvlError ? error : new OvlError("internal", String(error))))
  }

  async more(params: unknown, { peer }: CallContext): Promise<Piece> {
    const open = this.#open.get(`${peer?.nodeId}/${(params as ForwardParams).id}`)
    if (!open) throw new OvlError("answer_gone", "cannot continue a response: it does not exist or is complete")
    const piece = await open.reader.next()
    await open.publisher.waitForRoom(piece.body.length, "high")
    open.checkAccess()
    return piece
  }
}

/** Splits a stream into pieces of about FORWARD_CHUNK_BYTES. */
class PieceReader {
  readonly #reader: ReadableStreamDefaultReader<Uint8Array>

  constructor(body: ReadableStream<Uint8Array>) {
    this.#reader = body.getReader()
  }

  async next(): Promise<Piece> {
    const chunks: Uint8Array[] = []
    let length = 0
    while (length < FORWARD_CHUNK_BYTES) {
      const { done, value } = await this.#reader.read()
      if (done) return { body: Buffer.concat(chunks), more: false }
      chunks.push(value)
      length += value.length
    }
    return { body: Buffer.concat(chunks), more: true }
  }

  async cancel(): Promise<void> {
    await this.#reader.cancel().catch(() => {})
  }
}

function timedOut(connection: PeerConnection, { method, target }: HttpRequestMessage): OvlError {
  // Leave the query string out of the message, because it may contain a token.
  const path = target.split("?", 1)[0]
  return new OvlError("peer_timeout", `${method} ${path} at ${connection.remote.address}: timed out`, {
    hint: "it may still be carried out; check before repeating it",
  })
}

function accessChanged(name: string): OvlError {
  const message = `node ${name}: its access has changed during the request`
  return new OvlError("outcome_unknown", message, {
    hint: "repeat a request that only reads; before you repeat a change, check whether it was made",
  })
}

function callerGone(): OvlError {
  return new OvlError("caller_gone", "cannot forward a request: the caller has disconnected")
}

function endedEarly(): OvlError {
  return new OvlError("peer_closed", "cannot forward a request: the server closed it without an answer")
}
