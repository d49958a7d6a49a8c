/**
 * Requests between nodes on the wire. Probes, pings and captures have calls of their own, as in the releases; every
 * other request travels as a query. The leader cannot call nodes, so each long-polls for its requests. Heartbeat
 * responses carry the same ones, and nodes of version 0.1 receive them only there.
 */
import type { Clock } from "../../base/clock.ts"
import { OvlError } from "../../base/errors.ts"
import { PROBE_PEERS_AT_ONCE_MAX } from "../../base/limits.ts"
import type { RequestAnswer, RequestParams, StreamChunk, StreamParams } from "../../model/diagnostics/requests.ts"
import type { Cluster } from "../cluster.ts"
import type { Params } from "../rpc/methods.ts"
import { type PendingRequests, type REQUEST_METHODS, REQUESTS_WAIT_MS, STREAM_READ_WAIT_MS } from "./methods.ts"
import { PING_ROUNDS, PROBE_ROUNDS, QUERY_ROUNDS, RequestWaiters, Rounds } from "./rounds.ts"
import { StreamRelay } from "./stream-relay.ts"

export type RequestCalls = Pick<Cluster, keyof typeof REQUEST_METHODS>

export interface NodeRequest {
  requester: string
  /** Chosen by the requester: 16 hexadecimal digits. */
  round: string
  name: string
  params: unknown
  /** Left out for administrators. */
  share?: string | undefined
}

export interface Outcome {
  answer: unknown
  /** Why there is no answer. */
  failure: string | null
}

/** A request to this node, with the way back for its outcome. */
export type IncomingCall = NodeRequest & { reply(outcome: Outcome): Promise<void> }
export type IncomingStream = NodeRequest & {
  /** `wanted` false: the stream has ended. `taken` false: call again with the same chunk. */
  write(chunk: Omit<StreamChunk, "nodeId">): Promise<{ wanted: boolean; taken: boolean }>
}

/** A node's end of the wire. Its methods reject with the errors of the calls. */
export class RequestAdapter {
  readonly #calls: RequestCalls
  readonly #nodeId: string

  constructor(calls: RequestCalls, nodeId: string) {
    this.#calls = calls
    this.#nodeId = nodeId
  }

  /** The outcomes that came within `timeoutMs`, by node. */
  async call(nodeIds: string[], request: NodeRequest, timeoutMs: number): Promise<Map<string, Outcome>> {
    const { requester, round, name, params, share } = request
    const header = { asker: requester, round, timeoutMs, ...(share && { share }) }
    if (name === "probe") {
      const { reports } = await this.#calls.probeRound({ ...header, others: nodeIds })
      return new Map(reports.map(({ nodeId, small, full }) => [nodeId, { answer: { small, full }, failure: null }]))
    }
    if (name === "ping") {
      const byNode = params as RequestParams<"ping">
      const tasks = nodeIds.flatMap((nodeId) => (byNode[nodeId] ?? []).map((task) => ({ nodeId, ...task })))
      const { reports } = await this.#calls.pingRound({ ...header, tasks })
      return new Map(reports.map(({ nodeId, results }) => [nodeId, { answer: results, failure: null }]))
    }
    const { reports } = await this.#calls.queryRound({ ...header, name, params, nodeIds })
    return new Map(reports.map((report) => [report.nodeId, report]))
  }

  /** Captures are the only streams that the wire has. */
  openStream(
    nodeIds: readonly string[],
    round: string,
    params: StreamParams<"capture">,
    share?: string,
  ): Promise<void> {
    const parts = nodeIds.map((nodeId) => ({ nodeId, part: params[nodeId]! }))
    return this.#calls.openCapture({ asker: this.#nodeId, round, parts, ...(share && { share }) })
  }

  /** Waits a moment for chunks. `last` ends the stream. */
  async readStream(round: string, last: boolean): Promise<StreamChunk[]> {
    return (await this.#calls.readCapture({ asker: this.#nodeId, round, waitMs: STREAM_READ_WAIT_MS / 4, last })).chunks
  }

  /** The long poll. `again` false: poll again after a heartbeat. `isFull`: the leader has no room for more polls. */
  async awaitRequests(): Promise<{ pending: PendingRequests; again: boolean; isFull: boolean }> {
    const { orders, again, isFull } = await this.#calls.awaitOrders({ nodeId: this.#nodeId, waitMs: REQUESTS_WAIT_MS })
    return { pending: orders, again, isFull: isFull ?? false }
  }

  /** The reports of probes and pings have no place for a failure: the node then stays silent. */
  decode({ probes, pings, queries, captures }: PendingRequests): { calls: IncomingCall[]; streams: IncomingStream[] } {
    const [calls, nodeId] = [this.#calls, this.#nodeId]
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
    // Probes and pings have calls and limits of their own.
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

/** The leader's end of the wire. All of its state is in memory. */
export class RequestRelay {
  readonly #probes: Rounds<Pending<"probes">, Params<"reportProbe">>
  readonly #pings: Rounds<Pending<"pings">, Params<"reportPing">>
  readonly #queries: Rounds<Pending<"queries">, Params<"reportQuery">>
  readonly #captures: StreamRelay<Pending<"captures">>
  readonly #waiters: RequestWaiters

  constructor(clock: Clock) {
    this.#probes = new Rounds(clock, PROBE_ROUNDS)
    this.#pings = new Rounds(clock, PING_ROUNDS)
    this.#queries = new Rounds(clock, QUERY_ROUNDS)
    this.#captures = new StreamRelay(clock)
    this.#waiters = new RequestWaiters(clock)
  }

  readonly calls: RequestCalls = {
    awaitOrders: async ({ nodeId, waitMs }) => {
      const again = await this.#waiters.wait(nodeId, waitMs)
      return { again, orders: this.pendingFor(nodeId), ...(!again && this.#waiters.isFull && { isFull: true }) }
    },
    // Wakes no node: most probes run in the background, where heartbeats spread them over time.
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

  /** What the node has not reported on yet, oldest first. */
  pendingFor(nodeId: string): PendingRequests {
    return {
      probes: this.#probes.pendingFor(nodeId),
      pings: this.#pings.pendingFor(nodeId),
      queries: this.#queries.pendingFor(nodeId),
      captures: this.#captures.pendingFor(nodeId),
    }
  }

  /** Call when this server no longer leads. */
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
