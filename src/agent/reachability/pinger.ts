/**
 * Pings between workloads. This node sends for its own workloads; pings from other nodes' workloads are requested
 * through the leader, and their results return as a report.
 */
import type { Clock } from "../../base/clock.ts"
import { asOvlError } from "../../base/errors.ts"
import { PING_ORDERS_PER_NODE_MAX, PING_ROUND_MAX_MS } from "../../base/limits.ts"
import { PING_ANSWER_WAIT_MS } from "./limits.ts"
import type { Log } from "../../base/log.ts"
import { type Random, randomHex } from "../../base/random.ts"
import type { Catalog } from "../../model/catalog.ts"
import type {
  PingLine,
  PingNetworkRequest,
  PingNetworkView,
  PingOrder,
  PingReply,
  PingReport,
  PingRequest,
  PingResult,
  PingTask,
  PingView,
} from "../../model/diagnostics/ping.ts"
import { isAnswered, pingDurationMs, pingStatistics } from "../../model/diagnostics/ping-statistics.ts"
import type { Cluster } from "../../cluster/cluster.ts"
import { addressesOf } from "../../model/endpoint.ts"
import { bareIp, familyOf } from "../../model/addresses/ip.ts"
import type { sendEchoRequests } from "./icmp-echo.ts"
import { RequestedRounds } from "./requested-rounds.ts"
import { type PingPair, pairOf, pairsOf } from "./ping-pairs.ts"
import { notFound } from "../../model/lookup.ts"

/** Pings that a node has in flight at a time. */
export const PING_AT_ONCE_MAX = 64
/** Time for another node to receive a ping request, with its next heartbeat, and to report. */
const PING_ROUND_SLACK_MS = 5_500

export interface PingerOptions {
  replica: { readonly catalog: Catalog; completeCatalog(networkIds: readonly string[] | null): Promise<Catalog> }
  nodeId: string
  cluster: Pick<Cluster, "pingRound" | "reportPing">
  echo: typeof sendEchoRequests
  clock: Clock
  random: Random
  log: Log
}

type OnReply = (reply: PingReply) => void
type Pace = Pick<PingTask, "count" | "intervalMs">

export class Pinger {
  readonly #o: PingerOptions
  readonly #joined = new RequestedRounds(PING_ORDERS_PER_NODE_MAX)
  readonly #end = new AbortController()
  /** Pings in flight, and the callers waiting for a free slot. */
  #running = 0
  readonly #waiting: (() => void)[] = []

  constructor(options: PingerOptions) {
    this.#o = options
  }

  close(): void {
    this.#end.abort()
  }

  /**
   * Errors: those of `pairOf`, before the first call of `onLine`. Later failures are in the view. Answers are passed on
   * one by one only if the source is on this node.
   */
  async ping(request: PingRequest, onLine: (line: PingLine) => void = () => {}): Promise<PingView> {
    const pair = pairOf(await this.#allEndpoints(), request)
    onLine({ pair: pair.sides })
    const isHere = pair.source.nodeId === this.#o.nodeId
    const [view] = await this.#pingPairs([pair], request, isHere ? (reply) => onLine({ reply }) : undefined)
    onLine({ view: view! })
    return view!
  }

  /** Errors: network_not_found, those of `pairsOf`. */
  async pingNetwork(reference: string, request: PingNetworkRequest): Promise<PingNetworkView> {
    const known = this.#o.replica.catalog
    const network = known.findNetwork(reference)
    if (!network) throw notFound("network", reference, known.namesOf("networks"))
    const catalog = await this.#o.replica.completeCatalog([network.id])
    const pairs = await this.#pingPairs(pairsOf(catalog, network.id, request.family ?? null), request)
    return { network: network.name, pairs, failed: pairs.filter((pair) => !isAnswered(pair)).length }
  }

  /** All endpoints; without a server, those that this node knows. */
  async #allEndpoints(): Promise<Catalog> {
    const { replica } = this.#o
    return replica.completeCatalog(null).catch((error) => {
      if (asOvlError(error).kind === "unavailable") return replica.catalog
      throw error
    })
  }

  /** Carries out pings that other nodes have requested; duplicates are ignored. */
  joinRounds(orders: readonly PingOrder[]): void {
    if (this.#end.signal.aborted) return
    for (const { asker, round, tasks } of orders)
      this.#joined.start(asker, round, () => this.#runAndReport(round, tasks))
  }

  async #runAndReport(round: string, tasks: readonly PingTask[]): Promise<void> {
    const { cluster, nodeId, log } = this.#o
    const results = await Promise.all(tasks.map((task) => this.#run(task)))
    if (this.#end.signal.aborted) return
    await cluster
      .reportPing({ nodeId, round, results })
      .catch((error) => log.debug("cannot report the results of a ping", { why: asOvlError(error).message }))
  }

  /** Views in the order of the pairs. */
  async #pingPairs(pairs: readonly PingPair[], pace: Pace, onReply?: OnReply): Promise<PingView[]> {
    const { nodeId } = this.#o
    const tasks = pairs.map(({ source, to, onLink }, task) => {
      const { count, intervalMs } = pace
      return { nodeId: source.nodeId, task, endpointId: source.id, to, onLink, count, intervalMs }
    })
    const remoteTasks = tasks.filter((task) => task.nodeId !== nodeId)
    const [localResults, remoteResults] = await Promise.all([
      Promise.all(tasks.filter((task) => task.nodeId === nodeId).map((task) => this.#run(task, onReply))),
      this.#requestPings(remoteTasks, pace),
    ])
    const results = new Map([...localResults, ...remoteResults].map((result) => [result.task, result]))
    return pairs.map(({ sides }, task) => {
      const { replies, problem } = results.get(task) ?? silent(task, sides.from.node)
      return { ...sides, ...pingStatistics(replies), replies, problem }
    })
  }

  /** Requests pings from other nodes. Never rejects: failures are in the results. */
  async #requestPings(tasks: readonly (PingTask & { nodeId: string })[], pace: Pace): Promise<PingResult[]> {
    const { cluster, nodeId, random } = this.#o
    const alive = tasks.filter((task) => this.#o.replica.catalog.alive.has(task.nodeId))
    if (alive.length === 0) return []
    const turns = Math.ceil(alive.length / PING_AT_ONCE_MAX)
    const timeoutMs = turns * (pingDurationMs(pace) + PING_ANSWER_WAIT_MS) + PING_ROUND_SLACK_MS
    const request = { asker: nodeId, round: randomHex(random, 16), tasks: alive }
    try {
      const { reports } = await cluster.pingRound({ ...request, timeoutMs: Math.min(timeoutMs, PING_ROUND_MAX_MS) })
      return reports.flatMap((report) => resultsOfOwn(report, alive))
    } catch (error) {
      const { message } = asOvlError(error)
      return alive.map(({ task }) => ({ task, replies: [], problem: `cannot reach its node: ${message}` }))
    }
  }

  /** Pings from an endpoint of this node. Never rejects. */
  async #run({ task, endpointId, to, onLink, count, intervalMs }: PingTask, onReply?: OnReply): Promise<PingResult> {
    const failed = (problem: string): PingResult => ({ task, replies: [], problem })
    await this.#acquireSlot()
    try {
      const { replica, nodeId, clock, random } = this.#o
      const endpoint = replica.catalog.endpoints.get(endpointId)
      if (endpoint?.nodeId !== nodeId) return failed("the source endpoint is gone")
      if (endpoint.netns === null || endpoint.state !== "up")
        return failed(`the source endpoint is ${endpoint.state}, not up`)
      const from = addressesOf(endpoint).find((each) => familyOf(each) === familyOf(to))
      const near = onLink && from !== undefined
      const replies = await this.#o.echo({
        namespace: endpoint.netns,
        from: near ? bareIp(from) : null,
        device: near ? endpoint.ifname : null,
        to,
        count,
        intervalMs,
        clock,
        random,
        signal: this.#end.signal,
        ...(onReply ? { onReply } : {}),
      })
      return { task, replies, problem: null }
    } catch (error) {
      return failed(asOvlError(error).message)
    } finally {
      this.#running--
      this.#waiting.shift()?.()
    }
  }

  async #acquireSlot(): Promise<void> {
    while (this.#running >= PING_AT_ONCE_MAX) await new Promise<void>((resolve) => this.#waiting.push(resolve))
    this.#running++
  }
}

/** Keeps only results for the reporting node's own workloads. */
function resultsOfOwn(
  { nodeId, results }: PingReport,
  tasks: readonly (PingTask & { nodeId: string })[],
): PingResult[] {
  const own = new Set(tasks.flatMap((each) => (each.nodeId === nodeId ? [each.task] : [])))
  return results.filter(({ task }) => own.has(task))
}

function silent(task: number, node: string): PingResult {
  return { task, replies: [], problem: `node ${node} does not answer` }
}
