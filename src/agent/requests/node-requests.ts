/**
 * Sends this node's requests to other nodes through the leader, and answers the requests of other nodes. `REQUESTS` and
 * `STREAMS` list the kinds of request. A request to this node itself needs no leader.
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
import type { AgentContext } from "../components.ts"
import { sendStream, StreamReader, type StreamSource } from "./streams.ts"

/**
 * The default timeout of a request. It exceeds the interval of heartbeats, which deliver it after a change of leader.
 */
export const REQUEST_TIMEOUT_MS = 4_000
/** The time beyond a request's timeout for which the leader's answer is awaited. */
const LEADER_MARGIN_MS = 500

export interface NodeRequestsOptions
  extends Pick<AgentContext, "nodeId" | "clusterState" | "clock" | "random" | "log"> {
  cluster: RequestCalls
}

type Handler<Params, Result> = (params: Params, request: Pick<NodeRequest, "requester" | "round" | "share">) => Result

export class NodeRequests {
  readonly #adapter: RequestAdapter
  readonly #calls = new Map<string, (request: NodeRequest) => Promise<unknown>>()
  readonly #streams = new Map<string, (request: NodeRequest) => StreamSource>()
  /**
   * The requests that this node is answering. The key, `<requester> <round>`, identifies a request. The value, `<name>
   * <share>`, is its kind and the tenant whose limit of concurrent requests it counts towards.
   */
  readonly #running = new Map<string, string>()
  #isPolling = false
  /**
   * Until when polling is paused because the leader has no room for the poll, on the monotonic clock. A poll that is
   * refused after each heartbeat would cost the leader more than the heartbeat.
   */
  #pausedUntil = Number.NEGATIVE_INFINITY
  #isClosed = false

  constructor(private readonly deps: NodeRequestsOptions) {
    this.#adapter = new RequestAdapter(deps.cluster, deps.nodeId)
  }

  /**
   * Registers the handler that answers a kind of request. If it throws, the error's message is the request's failure.
   */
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
   * Sends a request to up to REQUEST_NODES_MAX nodes, and returns each node's result by id. Nodes that are down or too
   * old are not asked, and their failure says so. Never rejects.
   */
  async call<N extends RequestName>(
    nodeIds: readonly string[],
    name: N,
    params: RequestParams<N>,
    { timeoutMs = REQUEST_TIMEOUT_MS, round = randomHex(this.deps.random, 16), share = ADMINISTRATORS } = {},
  ): Promise<Map<string, RequestResult<N>>> {
    const { nodeId: requester } = this.deps
    const rules: RequestRules = REQUESTS[name]
    const request = { requester, round, name, params, share }
    const others = nodeIds.filter((id) => id !== requester && this.#isUp(id))
    const brokered =
      others.length > 0
        ? this.#askThroughLeader(others, { ...request, share: shareToSend(share) }, rules, timeoutMs)
        : null
    const own = nodeIds.includes(requester) ? await this.#answer(request) : undefined
    const { outcomes, leaderFailure } = (await brokered) ?? {}
    const resultOf = (id: string): RequestResult<N> => {
      const outcome = id === requester ? own : outcomes?.get(id)
      if (outcome) return parseOutcome(name, outcome)
      if (!this.#isUp(id)) return { failure: "it is down" }
      return leaderFailure ? { failure: leaderFailure, atLeader: true } : { failure: "it does not answer" }
    }
    return new Map(nodeIds.map((id) => [id, resultOf(id)]))
  }

  /** Returns a `call` whose requests count towards the limits of the tenant that `share` names. */
  of(share: string): Pick<NodeRequests, "call"> {
    return { call: (nodeIds, name, params, options) => this.call(nodeIds, name, params, { ...options, share }) }
  }

  /**
   * Opens a stream of captured frames from other nodes. `absent` says why each missing node takes no part, and
   * `reader` is null if no node takes part. Never rejects.
   */
  async streamCapture(
    nodeIds: readonly string[],
    params: StreamParams<"capture">,
    share = ADMINISTRATORS,
  ): Promise<{ absent: Map<string, string>; reader: StreamReader | null }> {
    const absent = new Map(nodeIds.filter((id) => !this.#isUp(id)).map((id) => [id, "it is down"]))
    const present = nodeIds.filter((id) => !absent.has(id))
    if (present.length === 0) return { absent, reader: null }
    const reader = new StreamReader({
      ...this.deps,
      adapter: this.#adapter,
      nodeIds: present,
      params,
      share: shareToSend(share),
    })
    try {
      await reader.open()
      return { absent, reader }
    } catch (error) {
      for (const id of present) absent.set(id, messageOf(error))
      return { absent, reader: null }
    }
  }

  /** Returns the ids of the nodes whose daemon answers, of at most REQUEST_NODES_MAX nodes. Never rejects. */
  async answering(nodeIds: readonly string[]): Promise<string[]> {
    // Any request would do. This one asks for neither events nor traffic.
    const nothing = { since: Number.MAX_SAFE_INTEGER, traffic: false }
    const results = await this.call(nodeIds, "activity", Object.fromEntries(nodeIds.map((id) => [id, nothing])))
    return [...results].flatMap(([id, result]) => ("answer" in result ? [id] : []))
  }

  /**
   * Long-polls the leader for requests, until a poll fails. Also call it with each heartbeat response, which shows that
   * a leader exists.
   */
  poll(): void {
    if (!this.#isPolling && this.deps.clock.monotonic() >= this.#pausedUntil) void this.#poll()
  }

  /**
   * Starts the handlers of pending requests. The leader repeats a request until it has the answer, so a request that is
   * already running is not started again.
   */
  receive(pending: PendingRequests): void {
    if (this.#isClosed) return
    const { calls, streams } = this.#adapter.decode(pending)
    for (const call of calls)
      this.#start(call, async () => {
        const outcome = await this.#answer(call)
        if (!this.#isClosed) await call.reply(outcome)
      })
    for (const stream of streams) {
      const open = this.#streams.get(stream.name)
      if (open) this.#start(stream, async () => sendStream(open(stream), stream, this.deps.clock))
    }
  }

  close(): void {
    this.#isClosed = true
  }

  async #poll(): Promise<void> {
    try {
      for (this.#isPolling = true; this.#isPolling && !this.#isClosed;) {
        const { pending, again, isFull } = await this.#adapter.awaitRequests()
        if (isFull) this.#pausedUntil = this.deps.clock.monotonic() + REQUESTS_WAIT_MS
        this.#isPolling = again
        this.receive(pending)
      }
    } catch (error) {
      this.#isPolling = false
      this.deps.log.debug("cannot wait for requests", { why: messageOf(error) })
    }
  }

  /**
   * Runs a request, unless `atOnceMax` of its kind are running for its tenant. It then starts when the leader repeats
   * it.
   */
  #start({ requester, round, name, share }: NodeRequest, run: () => Promise<void>): void {
    const key = `${requester} ${round}`
    const kind = `${name} ${share}`
    const running = [...this.#running.values()].filter((each) => each === kind).length
    if (this.#running.has(key) || running >= (RULES.get(name)?.atOnceMax ?? 1)) return
    this.#running.set(key, kind)
    void run()
      .catch((error) => this.deps.log.debug("cannot answer a request", { name, why: messageOf(error) }))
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

  #askThroughLeader(nodeIds: string[], request: NodeRequest, { awaitsElection }: RequestRules, timeoutMs: number) {
    return new Promise<{ outcomes?: Map<string, Outcome>; leaderFailure?: string }>((resolve) => {
      const giveUp = () => resolve({ leaderFailure: "the leader cannot be reached" })
      const cancel = awaitsElection ? null : this.deps.clock.after(timeoutMs + LEADER_MARGIN_MS, giveUp)
      this.#adapter
        .call(nodeIds, request, timeoutMs)
        .finally(cancel)
        .then(
          (outcomes) => resolve({ outcomes }),
          (error) => resolve({ leaderFailure: messageOf(error) }),
        )
    })
  }

  #isUp(nodeId: string): boolean {
    const { nodes, alive } = this.deps.clusterState
    return nodes.has(nodeId) && alive.has(nodeId)
  }
}

/** A request without a share counts as the administrators'. */
function shareToSend(share: string): string | undefined {
  return share === ADMINISTRATORS ? undefined : share
}

const RULES = new Map<string, RequestRules>(Object.entries({ ...REQUESTS, ...STREAMS }))

function parseOutcome<N extends RequestName>(name: N, { answer, failure }: Outcome): RequestResult<N> {
  if (failure !== null) return { failure }
  const parsed = REQUESTS[name].answer.safeParse(answer)
  return parsed.success ? { answer: parsed.data as RequestAnswer<N> } : { failure: "its answer is malformed" }
}
