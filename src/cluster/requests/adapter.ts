/**
 * Relays requests between nodes at the leader. The leader cannot call nodes, so each long-polls `awaitOrders`.
 * Heartbeat responses carry the same orders; nodes of version 0.1 receive them only there.
 */
import type { Clock } from "../../base/clock.ts"
import type { Replication } from "../../store/replication.ts"
import type { Cluster, NodeOrders } from "../cluster.ts"
import { CaptureRelay } from "./stream-relay.ts"
import { DiagnosticRounds, OrderWaiters } from "./rounds.ts"

export function openOrders(clock: Clock, replication: Replication) {
  const rounds = new DiagnosticRounds(clock)
  const captures = new CaptureRelay(clock)
  const waiters = new OrderWaiters(clock)
  const of = (nodeId: string): NodeOrders => ({ ...rounds.ordersFor(nodeId), captures: captures.ordersFor(nodeId) })
  const waking = <T>(started: T, nodeIds: readonly string[]): T => {
    waiters.wake(new Set(nodeIds))
    return started
  }
  const unlisten = replication.onChange(() => {
    if (replication.status().role !== "leader") waiters.releaseAll()
  })
  const calls = {
    awaitOrders: async ({ nodeId, waitMs }) => ({ again: await waiters.wait(nodeId, waitMs), orders: of(nodeId) }),
    // Most probes run in the background, where heartbeats spread them over time.
    probeRound: (params) => rounds.probe(params),
    reportProbe: async (report) => rounds.reportProbe(report),
    pingRound: (params) => waking(rounds.ping(params), params.tasks.map(nodeIdOf)),
    reportPing: async (report) => rounds.reportPing(report),
    queryRound: (params) => waking(rounds.query(params), params.nodeIds),
    reportQuery: async (report) => rounds.reportQuery(report),
    openCapture: async (params) => waking(captures.open(params), params.parts.map(nodeIdOf)),
    readCapture: (params) => captures.read(params),
    sendCapture: (params) => captures.send(params),
  } satisfies Partial<Cluster>
  const close = () => {
    unlisten()
    waiters.releaseAll()
    rounds.close()
    captures.close()
  }
  return { of, calls, close }
}

function nodeIdOf({ nodeId }: { nodeId: string }): string {
  return nodeId
}
