/** Long-polls the leader for other nodes' requests to this node, and dispatches them. */
import type { LocalMember } from "../agent/services.ts"
import { messageOf } from "../base/errors.ts"
import type { Log } from "../base/log.ts"
import type { NodeOrders } from "../cluster/cluster.ts"
import { ORDERS_WAIT_MS } from "../cluster/rpc/methods.ts"
import type { Agent } from "./assemble-agent.ts"

export interface FollowedOrders {
  /** Call with each heartbeat response. A response implies a leader, so a failed long poll is restarted. */
  afterHeartbeat(orders: NodeOrders): void
  stop(): void
}

export function followOrders(node: Pick<LocalMember, "id" | "cluster">, agent: Agent, log: Log): FollowedOrders {
  let isStopped = false
  let isWaiting = false
  const carryOut = ({ probes, pings, captures, queries }: NodeOrders) => {
    if (isStopped) return
    agent.prober.joinRounds(probes)
    agent.pinger.joinRounds(pings)
    agent.capturer.joinCaptures(captures)
    agent.queries.joinRounds(queries)
  }
  const wait = async () => {
    try {
      for (isWaiting = true; isWaiting && !isStopped; ) {
        const { orders, again } = await node.cluster.awaitOrders({ nodeId: node.id, waitMs: ORDERS_WAIT_MS })
        isWaiting = again
        carryOut(orders)
      }
    } catch (error) {
      isWaiting = false
      log.debug("cannot wait for orders", { why: messageOf(error) })
    }
  }
  void wait()
  return {
    afterHeartbeat: (orders) => {
      carryOut(orders)
      if (!isWaiting) void wait()
    },
    stop: () => {
      isStopped = true
    },
  }
}
