/** Consul's `/v1/status/`: the leader and the servers. */
import { reachableClusterInfo } from "../../cluster-info.ts"
import type { ConsulEndpoint, LocalCall } from "../endpoint.ts"
import { raftAddress, servers } from "./members.ts"
import { consulJson } from "../respond.ts"

const common = {
  local: true,
  methods: ["GET"] as "GET"[],
  access: "reading",
  isForAllUsers: () => true,
  bodyMaxBytes: 0,
} as const

export const statusEndpoints: ConsulEndpoint[] = [
  {
    ...common,
    path: "/v1/status/leader",
    summary: "ADDR:PORT of the leader, or an empty string",
    async handle(call: LocalCall) {
      const leader = (await reachableClusterInfo(call.node))?.leader
      const record = leader ? call.node.clusterState.nodes.get(leader) : undefined
      return consulJson(record ? raftAddress(record) : "", call.pretty)
    },
  },
  {
    ...common,
    path: "/v1/status/peers",
    summary: "ADDR:PORT of every server",
    async handle(call: LocalCall) {
      const info = await reachableClusterInfo(call.node)
      return consulJson(info?.servers ?? servers(call.node.clusterState).map(raftAddress), call.pretty)
    },
  },
]
