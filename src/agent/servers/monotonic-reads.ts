/**
 * Keeps the stale reads of a client node from going back when it changes servers. The node remembers the highest index
 * that it has passed on, and sends a stale read only to a server that has reached it. An empty transaction, which every
 * release answers, reports a server's revision; without `stale` it first makes the server catch up with the leader.
 */
import type { Clock } from "../../base/clock.ts"
import { asOvlError, OvlError } from "../../base/errors.ts"
import { SERVER_CALL_BUDGET_MS } from "../../base/limits.ts"
import { ANSWER_MIN_MS, connectWithin } from "../../cluster/rpc/remote-cluster.ts"
import {
  forwardRequest,
  type HttpRequestMessage,
  type HttpResponseMessage,
  isBlockingQuery,
} from "./http-forwarding.ts"
import type { ServerConnector } from "./server-connector.ts"

/**
 * A blocking query that loses its connection sooner than this is repeated only once: it has not really waited, and may
 * be the cause of the loss.
 */
const WAITED_MIN_MS = 1_000

/** A request that a server may answer without a leader. */
export interface StaleRead {
  /** The Consul index that the reader has already seen, or 0. */
  index: number
}

/**
 * Sends an HTTP request of a client to a server. Errors: `no_server` (unavailable). Aborting `signal` cancels the
 * request at the server and rejects. A `stale` read never shows an older state than an earlier read did.
 */
export type ForwardRequest = (
  question: HttpRequestMessage,
  signal: AbortSignal,
  stale: StaleRead | null,
) => Promise<HttpResponseMessage>

/** Returns the function that forwards HTTP requests: from a client to its server, or from a server to the leader. */
export function requestForwarder(link: Pick<ServerConnector, "connection">, clock: Clock): ForwardRequest {
  const reads = new MonotonicReads()
  return async (question, signal, stale) => {
    for (let isRepeat = false; ; isRepeat = true) {
      const end = clock.monotonic() + SERVER_CALL_BUDGET_MS
      const connection = await connectWithin({ connection: () => link.connection(), clock }, SERVER_CALL_BUDGET_MS)
      const sentAt = clock.monotonic()
      const send: ServerSender["send"] = (message, signal) =>
        forwardRequest(connection, message, {
          signal,
          clock,
          budgetMs: Math.max(ANSWER_MIN_MS, end - clock.monotonic()),
        })
      try {
        return await reads.forward({ connection, send }, question, stale, signal)
      } catch (error) {
        // A GET is safe to repeat once. Only a blocking query is repeated more often: it can outlive several
        // connections.
        const isLost = asOvlError(error).code === "peer_closed"
        const hasWaited = isBlockingQuery(question) && clock.monotonic() - sentAt >= WAITED_MIN_MS
        const mayRepeat = question.method === "GET" && (!isRepeat || hasWaited)
        if (!isLost || !mayRepeat || signal.aborted) throw error
      }
    }
  }
}

/** One connection to a server. The server's revision does not decrease while it lasts. */
export interface ServerSender {
  connection: object
  send(question: HttpRequestMessage, signal: AbortSignal): Promise<HttpResponseMessage>
}

interface ServerState {
  /** The server has at least this revision. */
  revision: number
  /**
   * A running request for the server's revision, shared by the blocking queries that arrive together after a change of
   * servers.
   */
  probe?: Promise<Probed>
}

interface Probed {
  Index: number
  KnownLeader: boolean
}

export class MonotonicReads {
  readonly #servers = new WeakMap<object, ServerState>()
  #highest = 0
  /** True until the first stale read, which asks the leader because an earlier process may have returned any index. */
  #isFirst = true

  /**
   * Forwards a request to the server. `stale` is null unless the request is a stale read. Errors: those of `send`;
   * no_leader if the server is behind and has no leader.
   */
  async forward(
    server: ServerSender,
    question: HttpRequestMessage,
    stale: StaleRead | null,
    signal: AbortSignal,
  ): Promise<HttpResponseMessage> {
    if (stale) await this.#catchUp(server, Math.max(this.#highest, stale.index))
    const answer = await server.send(question, signal)
    const headers = new Map(answer.headers)
    const index = headers.get("x-consul-index")
    if (index !== undefined) this.#passOn(server, Number(index))
    // A read-only transaction has no index header, so ask the server for its revision.
    else if (stale && headers.has("x-consul-knownleader")) this.#passOn(server, (await probe(server, "?stale")).Index)
    return answer
  }

  async #catchUp(server: ServerSender, revision: number): Promise<void> {
    const state = this.#stateOf(server)
    const isFirst = this.#isFirst
    if (state.revision >= revision && !isFirst) return
    state.probe ??= probe(server, "?stale").finally(() => {
      state.probe = undefined
    })
    const { Index, KnownLeader } = await state.probe
    state.revision = Math.max(state.revision, Index)
    if (state.revision < revision || (isFirst && KnownLeader)) {
      const highest = this.#highest
      const current = (await probe(server, "")).Index
      state.revision = Math.max(state.revision, current)
      // Lower the remembered index if the leader's is lower, which happens only if the cluster's history was replaced.
      if (current < highest) this.#highest = state.revision
    }
    this.#isFirst = false
  }

  #passOn(server: ServerSender, revision: number): void {
    const state = this.#stateOf(server)
    state.revision = Math.max(state.revision, revision)
    this.#highest = Math.max(this.#highest, revision)
  }

  #stateOf({ connection }: ServerSender): ServerState {
    return this.#servers.getOrInsert(connection, { revision: 0 })
  }
}

async function probe(server: ServerSender, query: "?stale" | ""): Promise<Probed> {
  const question = { method: "PUT", target: `/v1/txn${query}`, headers: [], body: new TextEncoder().encode("[]") }
  // The probe does not use the caller's abort signal, because other requests may wait for the same probe.
  const { status, body } = await server.send(question, new AbortController().signal)
  const text = await new Response(body as BodyInit).text()
  if (status === 200) return JSON.parse(text) as Probed
  throw new OvlError("no_leader", `cannot confirm the server's state: ${text}`)
}
