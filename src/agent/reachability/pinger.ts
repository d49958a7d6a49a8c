/**
 * Pings between workloads. This node sends for its own workloads; pings from other nodes' workloads are requested
 * through the leader, and their results return as a report.
 */
import { asOvlError, OvlError } from "../../base/errors.ts"
import { PING_ROUND_MAX_MS } from "../../base/limits.ts"
import { ADMINISTRATORS, Shares } from "../../base/shares.ts"
import type { OwnProbes } from "../../model/flows/own-probes.ts"
import type { AgentContext } from "../components.ts"
import { PING_ANSWER_WAIT_MS } from "./limits.ts"
import type { ClusterState } from "../../model/cluster-state.ts"
import type {
  PingLine,
  PingNetworkRequest,
  PingNetworkView,
  PingReply,
  PingRequest,
  PingResult,
  PingTask,
  PingView,
} from "../../model/diagnostics/ping.ts"
import { isAnswered, pingDurationMs, pingStatistics } from "../../model/diagnostics/ping-statistics.ts"
import { addressesOf } from "../../model/endpoints/endpoint.ts"
import { pathViewSchema } from "../../model/nodes/node.ts"
import { isSecureAmong } from "../../model/tunnel/paths.ts"
import { DEFAULT_TENANT } from "../../model/tenants/tenant.ts"
import { judgeOf } from "../../model/rules/verdict.ts"
import { bareIp, familyOf } from "../../model/addresses/ip.ts"
import type { sendEchoRequests } from "./icmp-echo.ts"
import type { NodeRequests } from "../requests/node-requests.ts"
import { type PingPair, pairsOf } from "./ping-pairs.ts"
import { routedPairOf } from "./routed-pairs.ts"
import { refuseService } from "./service-target.ts"
import { namespaceSource } from "../../model/wireguard/client-namespace.ts"
import { egressVerdict, namedTarget } from "./egress-target.ts"
import { withExactNames } from "./typed-names.ts"

/** The most pings that a node runs at a time. */
export const PING_AT_ONCE_MAX = 64
/** Time for another node to receive a ping request, with its next heartbeat, and to report. */
const PING_ROUND_SLACK_MS = 5_500
/** Time for a node to report its paths. */
const PATH_WAIT_MS = 1_000

export interface PingerOptions extends Pick<AgentContext, "nodeId" | "clock" | "random"> {
  ownProbes?: Pick<OwnProbes, "announce">
  replica: {
    readonly clusterState: ClusterState
    completeClusterState(networkIds: readonly string[] | null): Promise<ClusterState>
  }
  requests: NodeRequests
  echo: typeof sendEchoRequests
}

type OnReply = (reply: PingReply) => void
type Pace = Pick<PingTask, "count" | "intervalMs">

export class Pinger {
  readonly #end = new AbortController()
  readonly #inFlight = new Shares(PING_AT_ONCE_MAX)

  constructor(private readonly deps: PingerOptions) {
    deps.requests.handle("ping", (tasks, { share = ADMINISTRATORS }) => this.#runAll(tasks[deps.nodeId] ?? [], share))
  }

  close(): void {
    this.#end.abort()
  }

  /**
   * Pings from a workload. Throws rule_missing for a name that closed egress refuses, and the errors of `pairOf`,
   * `namedTarget` and `refuseService`, before the first call of `onLine`; later failures are in the view.
   * Answers are passed to `onLine` one by one only if the source is on this node.
   */
  async ping(
    typed: PingRequest,
    tenant = DEFAULT_TENANT,
    share = ADMINISTRATORS,
    onLine: (line: PingLine) => void = () => {},
  ): Promise<PingView> {
    const clusterState = (await this.#allEndpoints()).of(tenant)
    const context = { clusterState, requests: this.deps.requests.of(share) }
    const request = await withExactNames(context, typed)
    refuseService(clusterState, request)
    const named = await namedTarget(context, request, { protocol: "icmp" })
    if (named && "refusal" in named) {
      const { detail, hint } = named.refusal
      throw new OvlError("rule_missing", `ping from ${request.from} to ${named.name}: ${detail}`, { hint: hint! })
    }
    const pair = await routedPairOf(context, { ...request, to: named?.address ?? request.to }, "ping")
    onLine({ pair: pair.sides })
    const isHere = pair.source.nodeId === this.deps.nodeId
    const [result] = await this.#pingPairs([pair], request, share, isHere ? (reply) => onLine({ reply }) : undefined)
    const leaving = { address: pair.to, name: named?.name, protocol: "icmp" } as const
    const verdict = pair.onLink ? undefined : await egressVerdict(context, pair.source, leaving)
    const judged = verdict ? { ...result!, verdict } : withVerdicts(clusterState, pair.source.networkId, [result!])[0]!
    const view = await this.#withPath(judged, pair, share)
    onLine({ view })
    return view
  }

  /** Asks the source's node for the path on which packets were lost. Never rejects. */
  async #withPath(view: PingView, { source: { nodeId, networkId } }: PingPair, share: string): Promise<PingView> {
    const { requests, replica } = this.deps
    const { network, from, to, problem } = view
    if (
      isAnswered(view) ||
      view.verdict?.hint ||
      problem !== null ||
      network === null ||
      to.node === null ||
      to.node === from.node
    )
      return view
    const wanted = { [nodeId]: { since: Number.MAX_SAFE_INTEGER, traffic: true } }
    const result = (await requests.call([nodeId], "activity", wanted, { timeoutMs: PATH_WAIT_MS, share })).get(nodeId)!
    const { clusterState } = replica
    const ends = [nodeId, to.node].flatMap((each) => clusterState.find("nodes", each) ?? [])
    const isSecure = isSecureAmong(clusterState, clusterState.networks.get(networkId) ?? { secure: false }, ends)
    const paths = ("answer" in result && result.answer.paths) || []
    const found = paths.find(({ node, secure }) => node === to.node && secure === isSecure)
    return found ? { ...view, path: pathViewSchema.parse(found) } : view
  }

  /** Pings between all pairs of a network's endpoints. Throws network_not_found, and the errors of `pairsOf`. */
  async pingNetwork(
    reference: string,
    request: PingNetworkRequest,
    tenant = DEFAULT_TENANT,
    share = ADMINISTRATORS,
  ): Promise<PingNetworkView> {
    const network = this.deps.replica.clusterState.of(tenant).get("networks", reference)
    const clusterState = (await this.deps.replica.completeClusterState([network.id])).of(network.tenant)
    const results = await this.#pingPairs(pairsOf(clusterState, network.id, request.family ?? null), request, share)
    const pairs = withVerdicts(clusterState, network.id, results)
    return { network: network.name, pairs, failed: pairs.filter((pair) => !isAnswered(pair)).length }
  }

  /** Returns the cluster state with all endpoints or, if no server answers, with the endpoints that this node has. */
  async #allEndpoints(): Promise<ClusterState> {
    const { replica } = this.deps
    return replica.completeClusterState(null).catch((error) => {
      if (asOvlError(error).kind === "unavailable") return replica.clusterState
      throw error
    })
  }

  /** Runs the pings that another node has requested. */
  async #runAll(tasks: readonly PingTask[], share: string): Promise<PingResult[]> {
    const results = await Promise.all(tasks.map((task) => this.#run(task, share)))
    this.#end.signal.throwIfAborted()
    return results
  }

  /** Pings each pair, and returns the results in the order of the pairs. */
  async #pingPairs(pairs: readonly PingPair[], pace: Pace, share: string, onReply?: OnReply): Promise<PingView[]> {
    const { nodeId } = this.deps
    const { count, intervalMs } = pace
    const tasks = pairs.map(({ source, to, onLink }, task) => {
      return { task, endpointId: source.id, to, onLink, count, intervalMs }
    })
    const byNode = Map.groupBy(tasks, ({ task }) => pairs[task]!.source.nodeId)
    const [localResults, remoteResults] = await Promise.all([
      Promise.all((byNode.get(nodeId) ?? []).map((task) => this.#run(task, share, onReply))),
      this.#requestPings(byNode, pace, share),
    ])
    const results = new Map([...localResults, ...remoteResults].map((result) => [result.task, result]))
    return pairs.map(({ sides }, task) => {
      const { replies, problem } = results.get(task) ?? silent(task, sides.from.node)
      return { ...sides, ...pingStatistics(replies), replies, problem }
    })
  }

  /** Requests pings from other nodes. Never rejects: failures are in the results. */
  async #requestPings(byNode: ReadonlyMap<string, PingTask[]>, pace: Pace, share: string): Promise<PingResult[]> {
    const { requests, replica, nodeId } = this.deps
    const others = [...byNode.keys()].filter((id) => id !== nodeId && replica.clusterState.alive.has(id))
    const turns = Math.ceil(others.flatMap((id) => byNode.get(id)!).length / PING_AT_ONCE_MAX)
    const neededMs = turns * (pingDurationMs(pace) + PING_ANSWER_WAIT_MS) + PING_ROUND_SLACK_MS
    const timeoutMs = Math.min(neededMs, PING_ROUND_MAX_MS)
    const results = await requests.call(others, "ping", Object.fromEntries(byNode), { timeoutMs, share })
    return [...results].flatMap(([id, result]) => {
      const own = new Set(byNode.get(id)!.map(({ task }) => task))
      // A node's answer counts only for its own workloads.
      if ("answer" in result) return result.answer.filter(({ task }) => own.has(task))
      const problem = `cannot reach its node: ${result.failure}`
      return result.atLeader ? [...own].map((task) => ({ task, replies: [], problem })) : []
    })
  }

  /** Pings from an endpoint of this node. Never rejects. */
  async #run(
    { task, endpointId, to, onLink, count, intervalMs }: PingTask,
    share: string,
    onReply?: OnReply,
  ): Promise<PingResult> {
    const failed = (problem: string): PingResult => ({ task, replies: [], problem })
    const release = await this.#inFlight.acquire(share)
    try {
      const { replica, nodeId, clock, random } = this.deps
      const endpoint = replica.clusterState.endpoints.get(endpointId)
      if (endpoint?.nodeId !== nodeId) return failed("the source endpoint is gone")
      if (endpoint.netns === null || endpoint.state !== "up")
        return failed(`the source endpoint is ${endpoint.state}, not up`)
      const from = addressesOf(endpoint).find((each) => familyOf(each) === familyOf(to))
      const near = onLink && from !== undefined
      const during = { time: clock.now(), durationMs: count * intervalMs }
      this.deps.ownProbes?.announce({ workload: endpoint.workload, to, protocol: "icmp", port: null, ...during })
      const replies = await this.deps.echo({
        namespace: endpoint.netns,
        from: near ? bareIp(from) : namespaceSource(endpoint, to),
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
      release()
    }
  }
}

/** Adds what the rules of a closed network say about each pair of its endpoints. */
function withVerdicts(clusterState: ClusterState, networkId: string, views: PingView[]): PingView[] {
  const network = clusterState.networks.get(networkId)
  const judge = network && judgeOf(clusterState, network)
  if (!judge) return views
  const members = new Map(Array.from(clusterState.endpointsOf(networkId), (each) => [each.name, each]))
  return views.map((view) => {
    const [from, to] = [view.from, view.to].map(({ name, ip }) => ({ address: ip, endpoint: members.get(name ?? "") }))
    const isJudged = view.network !== null && to!.endpoint && to!.endpoint !== from!.endpoint
    return isJudged ? { ...view, verdict: judge({ from: from!, to: to!, protocol: "icmp" }) } : view
  })
}

function silent(task: number, node: string): PingResult {
  return { task, replies: [], problem: `node ${node} does not answer` }
}
