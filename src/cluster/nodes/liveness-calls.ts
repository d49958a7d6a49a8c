/**
 * The calls that depend on heartbeats. The answer to a heartbeat carries other nodes' pending requests to its sender.
 */
import { rotateAuthority } from "../authority/rotation.ts"
import type { Cluster } from "../cluster.ts"
import type { ClusterContext } from "../context.ts"
import type { RequestBroker } from "../requests/adapter.ts"
import type { Answer, Params } from "../rpc/methods.ts"
import { Heartbeats } from "./heartbeat.ts"
import { admitInstance, NodeInstances } from "./instances.ts"
import type { LeaseGrace } from "./lease-grace.ts"

export interface LivenessCalls extends Pick<Cluster, "announceNode" | "rotateAuthority"> {
  announceNodes(params: Params<"announceNodes">): Promise<Answer<"announceNodes">>
}

export function livenessCalls(context: ClusterContext, requests: RequestBroker, grace: LeaseGrace): LivenessCalls {
  const heartbeats = new Heartbeats(context)
  const instances = new NodeInstances(context.clock)
  const hasRequests = (nodeId: string) => Object.values(requests.pendingFor(nodeId)).some(({ length }) => length > 0)
  return {
    announceNode: async (params) => {
      await admitInstance(context, instances, params)
      await heartbeats.receive(params.nodeId)
      return requests.pendingFor(params.nodeId)
    },
    // This call reads only the cluster state in memory, and nothing from the store.
    announceNodes: async ({ via, announcements }) => {
      const { nodes, alive } = context.clusterState()
      const { term } = context.replication.status()
      const admitted: string[] = []
      const declined: string[] = []
      for (const announcement of announcements) {
        const { nodeId } = announcement
        const node = nodes.get(nodeId)
        const isAlive = node?.state === "member" && alive.has(nodeId)
        if (isAlive && instances.admitAtOnce(announcement, { address: node.address, isAlive, term }))
          admitted.push(nodeId)
        else declined.push(nodeId)
      }
      grace.heardThrough(via, admitted)
      const expired = await heartbeats.renew(admitted)
      return { declined: [...declined, ...expired, ...admitted.filter(hasRequests)] }
    },
    rotateAuthority: (params) => rotateAuthority(context, heartbeats, params),
  }
}
