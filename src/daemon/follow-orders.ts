/** Waits at the leader for what other nodes ask of this one, and has it carried out. */
import type { LocalNode } from "../agent/local-node.ts"
import { messageOf } from "../base/errors.ts"
import type { Log } from "../base/log.ts"
import type { NodeOrders } from "../cluster/cluster.ts"
import { ORDERS_WAIT_MS } from "../cluster/rpc/methods.ts"
import type { Agent } from "./assemble-agent.ts"

export interface FollowedOrders {
  /** Call with the answer to each heartbeat. It shows that there is a leader, so a wait that has failed begins again. */
  afterHeartbeat(orders: NodeOrders): void
  stop(): void
}

export function followOrders(node: Pick<LocalNode, "id" | "cluster">, agent: Agent, log: Log): FollowedOrders {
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
