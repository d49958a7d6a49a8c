/** Reads networks, endpoints and workloads from the daemons of a lab. */
import type { Client } from "../../client/client.ts"
import type { ObservedCluster } from "./plan.ts"
import { bareIp } from "../../model/addresses/ip.ts"

/** API clients by host name. */
export type Clients = ReadonlyMap<string, Client>

/** `server`: the node that is asked for networks and endpoints. */
export async function observeCluster(clients: Clients, server: string): Promise<ObservedCluster> {
  const client = clients.get(server)!
  const [networks, endpoints, workloads] = await Promise.all([
    client.list("networks"),
    client.list("endpoints"),
    Promise.all([...clients].map(async ([host, each]) => [host, await each.workloads()] as const)),
  ])
  return {
    networks: networks.map((network) => network.name),
    plainNetworks: networks.filter(({ secure }) => !secure).map((network) => network.name),
    endpoints: endpoints.map(({ name, network, node, ip, ip6 }) => {
      return {
        name,
        network,
        node,
        addresses: [ip, ip6].flatMap((each) => (each === null ? [] : [bareIp(each)])),
      }
    }),
    workloads: new Map(
      workloads.map(([host, all]) => [
        host,
        all.map(({ name, status }) => ({ name, isRunning: status === "running" })),
      ]),
    ),
  }
}
