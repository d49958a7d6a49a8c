/**
 * Maps requests between nodes to the calls that carry them. Probes, pings and captures have calls of their own; every
 * other request travels as a query. The leader cannot call nodes, so each node long-polls for its requests. Heartbeat
 * responses carry the same requests.
 */
import type { Clock } from "../../base/clock.ts"
import { OvlError } from "../../base/errors.ts"
import { PROBE_PEERS_AT_ONCE_MAX } from "../../base/limits.ts"
import type { RequestAnswer, RequestParams, StreamChunk, StreamParams } from "../../model/diagnostics/requests.ts"
import type { Cluster } from "../cluster.ts"
import type { Params } from "../rpc/methods.ts"
import { type PendingRequests, type REQUEST_METHODS, REQUESTS_WAIT_MS, STREAM_READ_WAIT_MS } from "./methods.ts"
import { PING_ROUNDS, PROBE_ROUNDS, QUERY_ROUNDS, RequestWaiters, Rounds } from "./rounds.ts"
import { StreamBroker } from "./stream-broker.ts"

export type RequestCalls = Pick<Cluster, keyof typeof REQUEST_METHODS>

export interface NodeRequest {
  requester: string
  /** The request's id, chosen by the requester: 16 hexadecimal digits. */
  round: string
  name: string
  params: unknown
  /** The name under which the request counts against limits that tenants share. Omitted for administrators. */
  share?: string | undefined
}

export interface Outcome {
  answer: unknown
  /** The reason why there is no answer, or null on success. */
  failure: string | null
}

/** A request to this node, with the function that sends its outcome back. */
export type IncomingCall = NodeRequest & { reply(outcome: Outcome): Promise<void> }
export type IncomingStream = NodeRequest & {
  /**
   * Sends a chunk of the stream. If `wanted` is false, the stream has ended. If `taken` is false, call again with the
   * same chunk.
   */
  write(chunk: Omit<StreamChunk, "nodeId">): Promise<{ wanted: boolean; taken: boolean }>
}

/** A node's side of the requests between nodes. Its methods reject with the errors of the underlying cluster calls. */
export class RequestAdapter {
  constructor(
    private readonly calls: RequestCalls,
    private readonly nodeId: string,
  ) {}

  /** Sends a request to the nodes. Returns the outcomes that arrived within `timeoutMs`, by node id. */
  async call(nodeIds: string[], request: NodeRequest, timeoutMs: number): Promise<Map<string, Outcome>> {
    const { requester, round, name, params, share } = request
    const header = { asker: requester, round, timeoutMs, ...(share && { share }) }
    if (name === "probe") {
      const { reports } = await this.calls.probeRound({ ...header, others: nodeIds })
      return new Map(reports.map(({ nodeId, small, full }) => [nodeId, { answer: { small, full }, failure: null }]))
    }
    if (name === "ping") {
      const byNode = params as RequestParams<"ping">
      const tasks = nodeIds.flatMap((nodeId) => (byNode[nodeId] ?? []).map((task) => ({ nodeId, ...task })))
      const { reports } = await this.calls.pingRound({ ...header, tasks })
      return new Map(reports.map(({ nodeId, results }) => [nodeId, { answer: results, failure: null }]))
    }
    const { reports } = await this.calls.queryRound({ ...header, name, params, nodeIds })
    return new Map(reports.map((report) => [report.nodeId, report]))
  }

  /** Opens a stream from each of the nodes. Captures are the only kind of stream that the calls support. */
  openStream(
    nodeIds: readonly string[],
    round: string,
    params: StreamParams<"capture">,
    share?: string,
  ): Promise<void> {
    const parts = nodeIds.map((nodeId) => ({ nodeId, part: params[nodeId]! }))
    return this.calls.openCapture({ asker: this.nodeId, round, parts, ...(share && { share }) })
  }

  /** Returns the next chunks of a stream, after waiting a moment for them. If `last` is set, ends the stream. */
  async readStream(round: string, last: boolean): Promise<StreamChunk[]> {
    return (await this.calls.readCapture({ asker: this.nodeId, round, waitMs: STREAM_READ_WAIT_MS / 4, last })).chunks
  }

  /**
   * Long-polls the leader for this node's requests. If `again` is false, poll again only after a heartbeat. `isFull`
   * means that the leader has no room for more polls.
   */
  async awaitRequests(): Promise<{ pending: PendingRequests; again: boolean; isFull: boolean }> {
    const { orders, again, isFull } = await this.calls.awaitOrders({ nodeId: this.nodeId, waitMs: REQUESTS_WAIT_MS })
    return { pending: orders, again, isFull: isFull ?? false }
  }

  /**
   * Turns pending requests into calls and streams that can be answered. The reports of probes and pings have no field
   * for a failure, so the node sends no report if one fails.
   */
  decode({ probes, pings, queries, captures }: PendingRequests): { calls: IncomingCall[]; streams: IncomingStream[] } {
    const calls = this.calls
    const nodeId = this.nodeId
    const decodedProbes = probes.map(({ asker, round }): IncomingCall => {
      const reply = async ({ answer, failure }: Outcome) => {
        if (failure === null) await calls.reportProbe({ nodeId, asker, round, ...(answer as RequestAnswer<"probe">) })
      }
      return { requester: asker, round, name: "probe", params: null, reply }
    })
    const decodedPings = pings.map(({ asker, round, share, tasks }): IncomingCall => {
      const reply = async ({ answer, failure }: Outcome) => {
        if (failure === null) await calls.reportPing({ nodeId, round, results: answer as RequestAnswer<"ping"> })
      }
      return { requester: asker, round, share, name: "ping", params: { [nodeId]: tasks }, reply }
    })
    // A query named `probe` or `ping` is ignored, because probes and pings have calls and limits of their own.
    const others = queries.filter(({ name }) => name !== "probe" && name !== "ping")
    const decodedQueries = others.map(({ asker, round, share, name, params }): IncomingCall => {
      const reply = (outcome: Outcome) => calls.reportQuery({ nodeId, round, ...outcome })
      return { requester: asker, round, share, name, params, reply }
    })
    const streams = captures.map(({ asker, round, share, part }): IncomingStream => {
      const write: IncomingStream["write"] = (chunk) => calls.sendCapture({ nodeId, round, ...chunk })
      return { requester: asker, round, share, name: "capture", params: { [nodeId]: part }, write }
    })
    return { calls: [...decodedProbes, ...decodedPings, ...decodedQueries], streams }
  }
}

type Pending<Kind extends keyof PendingRequests> = PendingRequests[Kind][number]

/** The leader's side of the requests between nodes. All of its state is in memory. */
export class RequestBroker {
  readonly #probes: Rounds<Pending<"probes">, Params<"reportProbe">>
  readonly #pings: Rounds<Pending<"pings">, Params<"reportPing">>
  readonly #queries: Rounds<Pending<"queries">, Params<"reportQuery">>
  readonly #captures: StreamBroker<Pending<"captures">>
  readonly #waiters: RequestWaiters

  constructor(clock: Clock) {
    this.#probes = new Rounds(clock, PROBE_ROUNDS)
    this.#pings = new Rounds(clock, PING_ROUNDS)
    this.#queries = new Rounds(clock, QUERY_ROUNDS)
    this.#captures = new StreamBroker(clock)
    this.#waiters = new RequestWaiters(clock)
  }

  readonly calls: RequestCalls = {
    awaitOrders: async ({ nodeId, waitMs }) => {
      const again = await this.#waiters.wait(nodeId, waitMs)
      return { again, orders: this.pendingFor(nodeId), ...(!again && this.#waiters.isFull && { isFull: true }) }
    },
    // A request for probes wakes no node's long poll: most probes run in the background, where heartbeats spread them
    // over time.
    probeRound: async ({ asker, round, others, timeoutMs }) => {
      if (others.length > PROBE_PEERS_AT_ONCE_MAX) throw tooManyNodes()
      const requests = new Map(others.filter((id) => id !== asker).map((id) => [id, { asker, round }]))
      return { reports: await this.#probes.start({ asker, round }, requests, timeoutMs) }
    },
    reportProbe: async (report) => this.#probes.report(report, report.asker),
    pingRound: async ({ tasks, timeoutMs, ...header }) => {
      const requests = new Map<string, Pending<"pings">>()
      for (const [nodeId, own] of Map.groupBy(tasks, (task) => task.nodeId))
        requests.set(nodeId, { ...header, tasks: own.map(({ nodeId: _, ...task }) => task) })
      const reports = this.#pings.start(header, requests, timeoutMs)
      this.#waiters.wake(requests.keys())
      return { reports: await reports }
    },
    reportPing: async (report) => this.#pings.report(report),
    queryRound: async ({ nodeIds, timeoutMs, ...query }) => {
      const requests = new Map(nodeIds.map((nodeId) => [nodeId, query]))
      const reports = this.#queries.start(query, requests, timeoutMs)
      this.#waiters.wake(requests.keys())
      return { reports: await reports }
    },
    reportQuery: async (report) => this.#queries.report(report),
    openCapture: async ({ parts, ...header }) => {
      const requests = new Map(parts.map(({ nodeId, part }) => [nodeId, { ...header, part }]))
      this.#captures.open(header, requests)
      this.#waiters.wake(requests.keys())
    },
    readCapture: ({ asker, ...reading }) => this.#captures.read({ requester: asker, ...reading }),
    sendCapture: ({ round, ...chunk }) => this.#captures.send(round, chunk),
  }

  /** Returns the requests that the node has not answered yet, oldest first. */
  pendingFor(nodeId: string): PendingRequests {
    return {
      probes: this.#probes.pendingFor(nodeId),
      pings: this.#pings.pendingFor(nodeId),
      queries: this.#queries.pendingFor(nodeId),
      captures: this.#captures.pendingFor(nodeId),
    }
  }

  /** Ends the nodes' long polls. Call it when this server is no longer the leader. */
  endLongPolls(): void {
    this.#waiters.releaseAll()
  }

  close(): void {
    this.endLongPolls()
    for (const each of [this.#probes, this.#pings, this.#queries, this.#captures]) each.close()
  }
}

function tooManyNodes(): OvlError {
  const message = `probe: more than ${PROBE_PEERS_AT_ONCE_MAX} nodes in one round`
  return new OvlError("probe_too_many", message)
}
