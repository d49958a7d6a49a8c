/**
 * Prepares the change of unencrypted networks into secure ones. The change cannot be undone, so their nodes first start
 * their tunnels and confirm a session with each other. Nothing is stored for that, so an interruption leaves no trace.
 */
import { sleep } from "../../base/clock.ts"
import { OvlError } from "../../base/errors.ts"
import { listOf } from "../../base/name-list.ts"
import { NODE_LEASE_TTL_MS } from "../../cluster/limits.ts"
import { systemClock } from "../../linux/runtime/system-clock.ts"
import type { ClusterState } from "../../model/cluster-state.ts"
import { REQUEST_NODES_MAX, type RequestParams, type RequestResult } from "../../model/diagnostics/requests.ts"
import type { NetworkRecord } from "../../model/networks/network.ts"
import { checkMayBeSecure, sendersOf } from "../../model/networks/securing.ts"
import { memberNodes } from "../../model/nodes/members.ts"
import { TUNNEL_PORT } from "../../model/tunnel/addresses.ts"
import type { RouteCall } from "../route.ts"
import type { Problem } from "../../model/problem.ts"

/** The time for all sessions. It suffices for an election, and for a node that has just died to count as failed. */
const SESSIONS_WAIT_MS = 2 * NODE_LEASE_TTL_MS + 5_000
const ROUND_PAUSE_MS = 200

type Call = Pick<RouteCall, "node" | "requests">
type Stage = RequestParams<"tryTunnel">["stage"]
type Results = Map<string, RequestResult<"tryTunnel">>

/** The networks that become secure together, and their nodes. */
interface Trial {
  networks: readonly NetworkRecord[]
  /** The ids of the nodes that need a tunnel. */
  senders: ReadonlySet<string>
  /** Whether the two nodes exchange frames of these networks. */
  isPair(a: string, b: string): boolean
}

/**
 * Resolves when every live node of the networks can carry them encrypted. A dry run starts no tunnel. Errors:
 * mtu_too_large, router_unsafe, tunnel_missing, peer_timeout.
 */
export async function prepareSecuring(call: Call, networks: readonly NetworkRecord[], isDryRun = false): Promise<void> {
  if (networks.length === 0) return
  const clusterState = await call.node.completeClusterState(null)
  checkMayBeSecure(clusterState, networks)
  const trial = trialOf(clusterState, networks)
  await untilPassed(call, trial, "check")
  if (isDryRun || trial.senders.size === 0) return
  try {
    await untilPassed(call, trial, "connect")
  } catch (error) {
    await ask(call, trial, "end")
    throw error
  }
}

function trialOf(clusterState: ClusterState, networks: readonly NetworkRecord[]): Trial {
  const groups = networks.map((network) => ({
    members: new Set(clusterState.nodesOf(network.id)),
    senders: new Set(sendersOf(clusterState, network).map(({ id }) => id)),
  }))
  return {
    networks,
    senders: new Set(groups.flatMap(({ senders }) => [...senders])),
    isPair: (a, b) =>
      groups.some(({ members, senders }) => senders.has(a) && senders.has(b) && (members.has(a) || members.has(b))),
  }
}

/** Repeats a stage until no live node has an obstacle. A node that lacks WireGuard ends the wait at once. */
async function untilPassed(call: Call, trial: Trial, stage: Stage): Promise<void> {
  const end = systemClock.monotonic() + SESSIONS_WAIT_MS
  for (;;) {
    const results = await ask(call, trial, stage)
    const obstacle = obstacleOf(call.node.clusterState, trial, results)
    if (obstacle === null) return
    if (obstacle.isFinal || systemClock.monotonic() >= end) throw obstacle.error
    await sleep(systemClock, ROUND_PAUSE_MS)
  }
}

/** The servers start their tunnels too, because they relay between nodes that have no direct path. */
async function ask({ node, requests }: Call, { networks, senders }: Trial, stage: Stage): Promise<Results> {
  const servers = memberNodes(node.clusterState.nodes).filter(({ role }) => role === "server")
  const nodeIds = [...senders.union(new Set(stage === "check" ? [] : servers.map(({ id }) => id)))]
  const params = { networkIds: networks.map(({ id }) => id), stage }
  const rounds: Promise<Results>[] = []
  for (let at = 0; at < nodeIds.length; at += REQUEST_NODES_MAX)
    rounds.push(requests.call(nodeIds.slice(at, at + REQUEST_NODES_MAX), "tryTunnel", params))
  return new Map((await Promise.all(rounds)).flatMap((results) => [...results]))
}

function obstacleOf(clusterState: ClusterState, { networks, senders, isPair }: Trial, results: Results) {
  const nameOf = (id: string) => clusterState.nameOf("nodes", id)
  const isAwaited = (id: string) => senders.has(id) && clusterState.alive.has(id)
  const unusable: string[] = []
  const failed: string[] = []
  const silent: string[] = []
  const pairs = new Set<string>()
  for (const [id, result] of results) {
    if (!isAwaited(id)) continue
    if ("failure" in result) silent.push(`node ${nameOf(id)} has not answered: ${result.failure}`)
    else if (!result.answer.hasWireguard) unusable.push(nameOf(id))
    else if (result.answer.failure !== null) failed.push(`node ${nameOf(id)} has no tunnel: ${result.answer.failure}`)
    else
      for (const peer of result.answer.unconnected.filter((each) => isAwaited(each) && isPair(id, each)))
        pairs.add([nameOf(id), nameOf(peer)].sort().join(" and "))
  }
  const refusal = (code: "tunnel_missing" | "peer_timeout", why: string, hint: string, isFinal = false) => {
    const message = `network ${listOf(networks.map(({ name }) => name))}: cannot become secure: ${why}`
    return { error: new OvlError(code, message, { hint: `nothing was changed; ${hint}` }), isFinal }
  }
  if (unusable.length > 0) {
    const why = `WireGuard is missing on ${listOf(unusable.sort())}`
    return refusal("tunnel_missing", why, "install the package wireguard-go there; the daemon needs no restart", true)
  }
  if (failed.length > 0) return refusal("tunnel_missing", listOf(failed), "remove that cause, then repeat the command")
  if (silent.length > 0)
    return refusal("peer_timeout", listOf(silent), "see `ovl status` there, then repeat the command")
  if (pairs.size === 0) return null
  const hint = `allow UDP port ${TUNNEL_PORT} between these nodes, and all input on their device ovl-wg`
  return refusal("tunnel_missing", `no packet passes the tunnel between ${listOf([...pairs].sort())}`, hint)
}

/** Adds to the warning about failed nodes what these nodes do with a network that has become secure. */
export function withUnencryptedNodes(problems: readonly Problem[]): Problem[] {
  const hint = "until their daemons return, their workloads on the network are cut off, and may still send unencrypted"
  return problems.map((problem) => (problem.code === "nodes_failed" ? { ...problem, hint } : problem))
}
