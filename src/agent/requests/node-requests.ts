/**
 * Requests between nodes: sends this node's through the leader, and answers those of others. `REQUESTS` and `STREAMS`
 * list them. A call to this node itself needs no leader.
 */
import { messageOf } from "../../base/errors.ts"
import { randomHex } from "../../base/random.ts"
import { ADMINISTRATORS } from "../../base/shares.ts"
import { type NodeRequest, type Outcome, RequestAdapter, type RequestCalls } from "../../cluster/requests/adapter.ts"
import { type PendingRequests, REQUESTS_WAIT_MS } from "../../cluster/requests/methods.ts"
import {
  REQUESTS,
  type RequestAnswer,
  type RequestName,
  type RequestParams,
  type RequestResult,
  type RequestRules,
  STREAMS,
  type StreamName,
  type StreamParams,
} from "../../model/diagnostics/requests.ts"
import { nodesWithout } from "../../model/features.ts"
import type { AgentContext } from "../components.ts"
import { sendStream, StreamReader, type StreamSource } from "./streams.ts"

/** Longer than the interval of heartbeats, which deliver a request after a change of leader. */
export const REQUEST_TIMEOUT_MS = 4_000
/** Further time for the leader's answer. */
const LEADER_MARGIN_MS = 500

export interface NodeRequestsOptions extends Pick<AgentContext, "nodeId" | "catalog" | "clock" | "random" | "log"> {
  cluster: RequestCalls
}

type Handler<Params, Result> = (params: Params, request: Pick<NodeRequest, "requester" | "round" | "share">) => Result

export class NodeRequests {
  readonly #o: NodeRequestsOptions
  readonly #wire: RequestAdapter
  readonly #calls = new Map<string, (request: NodeRequest) => Promise<unknown>>()
  readonly #streams = new Map<string, (request: NodeRequest) => StreamSource>()
  /** Name and share of the requests that are being answered, by requester and round. */
  readonly #running = new Map<string, string>()
  #isPolling = false
  /** On the monotonic clock. A poll that is refused after each heartbeat would cost the leader more than the heartbeat. */
  #pausedUntil = Number.NEGATIVE_INFINITY
  #isClosed = false

  constructor(options: NodeRequestsOptions) {
    this.#o = options
    this.#wire = new RequestAdapter(options.cluster, options.nodeId)
  }

  /** Sets this node's answer to a request. The message of an error becomes the failure. */
  handle<N extends RequestName>(name: N, handler: Handler<RequestParams<N>, Promise<RequestAnswer<N>>>): void {
    this.#calls.set(name, (request) =>
      handler(REQUESTS[name].params.parse(request.params) as RequestParams<N>, request),
    )
  }

  handleStream<N extends StreamName>(name: N, handler: Handler<StreamParams<N>, StreamSource>): void {
    this.#streams.set(name, (request) =>
      handler(STREAMS[name].params.parse(request.params) as StreamParams<N>, request),
    )
  }

  /**
   * A result for each of up to REQUEST_NODES_MAX nodes, by id. Nodes that are down or too old are not asked, and their
   * failure says so. Never rejects.
   */
  async call<N extends RequestName>(
    nodeIds: readonly string[],
    name: N,
    params: RequestParams<N>,
    { timeoutMs = REQUEST_TIMEOUT_MS, round = randomHex(this.#o.random, 16), share = ADMINISTRATORS } = {},
  ): Promise<Map<string, RequestResult<N>>> {
    const { nodeId: requester } = this.#o
    const rules: RequestRules = REQUESTS[name]
    const request = { requester, round, name, params, share }
    const others = nodeIds.filter((id) => id !== requester && this.#absenceOf(id, rules) === null)
    const relayed =
      others.length > 0 ? this.#relay(others, { ...request, share: this.#onWire(share) }, rules, timeoutMs) : null
    const own = nodeIds.includes(requester) ? await this.#answer(request) : undefined
    const { outcomes, leaderFailure } = (await relayed) ?? {}
    const resultOf = (id: string): RequestResult<N> => {
      const outcome = id === requester ? own : outcomes?.get(id)
      if (outcome) return parseOutcome(name, outcome)
      const absence = this.#absenceOf(id, rules)
      if (absence === null && leaderFailure) return { failure: leaderFailure, atLeader: true }
      return { failure: absence ?? "it does not answer" }
    }
    return new Map(nodeIds.map((id) => [id, resultOf(id)]))
  }

  /** For calls that count towards a tenant's part of the limits. */
  of(share: string): Pick<NodeRequests, "call"> {
    return { call: (nodeIds, name, params, options) => this.call(nodeIds, name, params, { ...options, share }) }
  }

  /** Opens a stream from other nodes. `absent`: why nodes take no part; `reader` is null if none does. Never rejects. */
  async stream<N extends StreamName>(
    nodeIds: readonly string[],
    name: N,
    params: StreamParams<N>,
    share = ADMINISTRATORS,
  ): Promise<{ absent: Map<string, string>; reader: StreamReader | null }> {
    const absent = new Map<string, string>()
    for (const id of nodeIds) {
      const why = this.#absenceOf(id, STREAMS[name])
      if (why !== null) absent.set(id, why)
    }
    const present = nodeIds.filter((id) => !absent.has(id))
    if (present.length === 0) return { absent, reader: null }
    const reader = new StreamReader({
      ...this.#o,
      wire: this.#wire,
      nodeIds: present,
      params,
      share: this.#onWire(share),
    })
    try {
      await reader.open()
      return { absent, reader }
    } catch (error) {
      for (const id of present) absent.set(id, messageOf(error))
      return { absent, reader: null }
    }
  }

  /** Those of up to REQUEST_NODES_MAX nodes whose daemon answers. Never rejects. */
  async answering(nodeIds: readonly string[]): Promise<string[]> {
    // A request that version 0.2 has too, for neither events nor traffic.
    const nothing = { since: Number.MAX_SAFE_INTEGER, traffic: false }
    const results = await this.call(nodeIds, "activity", Object.fromEntries(nodeIds.map((id) => [id, nothing])))
    return [...results].flatMap(([id, result]) => ("answer" in result ? [id] : []))
  }

  /** Begins to long-poll the leader, until that fails. Call with each heartbeat response too: it implies a leader. */
  poll(): void {
    if (!this.#isPolling && this.#o.clock.monotonic() >= this.#pausedUntil) void this.#poll()
  }

  /** Starts the handlers. The leader repeats a request until it has the report, so a running one is not started again. */
  receive(pending: PendingRequests): void {
    if (this.#isClosed) return
    const { calls, streams } = this.#wire.decode(pending)
    for (const call of calls)
      this.#start(call, async () => {
        const outcome = await this.#answer(call)
        if (!this.#isClosed) await call.reply(outcome)
      })
    for (const stream of streams) {
      const open = this.#streams.get(stream.name)
      if (open) this.#start(stream, async () => sendStream(open(stream), stream, this.#o.clock))
    }
  }

  close(): void {
    this.#isClosed = true
  }

  async #poll(): Promise<void> {
    try {
      for (this.#isPolling = true; this.#isPolling && !this.#isClosed; ) {
        const { pending, again, isFull } = await this.#wire.awaitRequests()
        if (isFull) this.#pausedUntil = this.#o.clock.monotonic() + REQUESTS_WAIT_MS
        this.#isPolling = again
        this.receive(pending)
      }
    } catch (error) {
      this.#isPolling = false
      this.#o.log.debug("cannot wait for requests", { why: messageOf(error) })
    }
  }

  #onWire(share: string): string | undefined {
    return share !== ADMINISTRATORS && nodesWithout(this.#o.catalog.nodes.values(), "tenant_shares").length === 0
      ? share
      : undefined
  }

  /** A request beyond `atOnceMax` of its share starts when it is repeated. */
  #start({ requester, round, name, share }: NodeRequest, run: () => Promise<void>): void {
    const key = `${requester} ${round}`
    const kind = `${name} ${share}`
    const running = [...this.#running.values()].filter((each) => each === kind).length
    if (this.#running.has(key) || running >= (RULES.get(name)?.atOnceMax ?? 1)) return
    this.#running.set(key, kind)
    void run()
      .catch((error) => this.#o.log.debug("cannot answer a request", { name, why: messageOf(error) }))
      .finally(() => this.#running.delete(key))
  }

  async #answer(request: NodeRequest): Promise<Outcome> {
    const handler = this.#calls.get(request.name)
    if (!handler) return { answer: null, failure: `its version has no query ${request.name}` }
    try {
      return { answer: await handler(request), failure: null }
    } catch (error) {
      return { answer: null, failure: messageOf(error) }
    }
  }

  #relay(nodeIds: string[], request: NodeRequest, { awaitsElection }: RequestRules, timeoutMs: number) {
    return new Promise<{ outcomes?: Map<string, Outcome>; leaderFailure?: string }>((resolve) => {
      const giveUp = () => resolve({ leaderFailure: "the leader cannot be reached" })
      const cancel = awaitsElection ? null : this.#o.clock.after(timeoutMs + LEADER_MARGIN_MS, giveUp)
      this.#wire
        .call(nodeIds, request, timeoutMs)
        .finally(cancel)
        .then(
          (outcomes) => resolve({ outcomes }),
          (error) => resolve({ leaderFailure: messageOf(error) }),
        )
    })
  }

  /** Why another node cannot take part; null if it can. */
  #absenceOf(nodeId: string, { since }: RequestRules): string | null {
    const node = this.#o.catalog.nodes.get(nodeId)
    if (!node || !this.#o.catalog.alive.has(nodeId)) return "it is down"
    return since !== null && nodesWithout([node], since).length > 0 ? `its version is ${node.version}` : null
  }
}

const RULES = new Map<string, RequestRules>(Object.entries({ ...REQUESTS, ...STREAMS }))

function parseOutcome<N extends RequestName>(name: N, { answer, failure }: Outcome): RequestResult<N> {
  if (failure !== null) return { failure }
  const parsed = REQUESTS[name].answer.safeParse(answer)
  return parsed.success ? { answer: parsed.data as RequestAnswer<N> } : { failure: "its answer is malformed" }
}
