/** Reads networks, endpoints, rules, services and workloads from the daemons of a lab. */
import { vipsOf } from "../../model/services/settings.ts"
import { nullIfNotFound } from "../../base/errors.ts"
import type { Client } from "../../client/client.ts"
import type { ObservedCluster } from "./plan.ts"
import { bareIp } from "../../model/addresses/ip.ts"
import type { ViewOf } from "../../model/resources.ts"

/** API clients by host name. */
export type Clients = ReadonlyMap<string, Client>

/** `server`: the node that is asked for networks and endpoints. */
export async function observeCluster(clients: Clients, server: string): Promise<ObservedCluster> {
  const client = clients.get(server)!
  const [networks, endpoints, rules, services, workloads] = await Promise.all([
    client.list("networks"),
    client.list("endpoints"),
    listIfKnown(client, "rules"),
    listIfKnown(client, "services"),
    Promise.all([...clients].map(async ([host, each]) => [host, await each.workloads()] as const)),
  ])
  return {
    networks: networks.map((network) => network.name),
    plainNetworks: networks.filter(({ secure }) => !secure).map((network) => network.name),
    switches: networks,
    rules,
    services: services.map((service) => ({ ...service, vips: vipsOf(service) })),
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

/** The daemon may be of a release without them. */
export async function listIfKnown<P extends "rules" | "services">(client: Client, plural: P): Promise<ViewOf<P>[]> {
  return (await client.list(plural).catch(nullIfNotFound)) ?? []
}
