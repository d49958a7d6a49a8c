import type { Client } from "../../client/client.ts"
import { PART_KINDS, type PartKind } from "../../model/file/parts.ts"
import { LAB_PARTS, type ObservedParts } from "./parts.ts"
import type { ObservedCluster } from "./plan.ts"
import { bareIp, formatSubnet, subnetOfInterface } from "../../model/addresses/ip.ts"
import type { ViewOf } from "../../model/resources.ts"
import { ALL_TENANTS, qualifiedName } from "../../model/tenants/tenant.ts"
import type { WorkloadView } from "../../model/workloads/workload.ts"
import { clientOf, requireAwakeDaemon } from "../host/daemon.ts"
import { listHosts } from "../host/namespaces.ts"
import { LIST_TIMEOUT_MS } from "../limits.ts"
import type { LabPaths } from "../paths.ts"

/** API clients by host name. */
export type Clients = ReadonlyMap<string, Client>

/** Reads the cluster: the workloads from each node, and everything else from the node named `server`. */
export async function observeCluster(clients: Clients, server: string): Promise<ObservedCluster> {
  const client = clients.get(server)!
  const [tenants, networks, endpoints, parts, workloads] = await Promise.all([
    client.list("tenants"),
    listInLab(client, "networks"),
    listInLab(client, "endpoints"),
    observeParts(client),
    Promise.all([...clients].map(async ([host, each]) => [host, await workloadsInLab(each)] as const)),
  ])
  return {
    tenants,
    networks,
    parts,
    endpoints: endpoints.map(({ name, tenant, network, node, ip, ip6, mac, ports, egress }) => {
      return {
        name,
        tenant,
        network,
        node,
        mac,
        ports,
        egressSubnet: egress && formatSubnet(subnetOfInterface(egress.ip)),
        addresses: [ip, ip6].flatMap((each) => (each === null ? [] : [bareIp(each)])),
      }
    }),
    workloads: new Map(
      workloads.map(([host, all]) => [
        host,
        all.map(({ name, tenant, status }) => ({ name, tenant, isRunning: status === "running" })),
      ]),
    ),
  }
}

async function observeParts(client: Client): Promise<ObservedParts> {
  const observe = async (kind: PartKind) => [kind, await LAB_PARTS[kind].observe((plural) => listInLab(client, plural))]
  return Object.fromEntries(await Promise.all(PART_KINDS.map(observe)))
}

type Listed = "networks" | "endpoints" | `${PartKind}s`

/**
 * Functions that replace the names in an API view by the lab's names, which end in the tenant. A service keeps its
 * name, which is unique within its network.
 */
const IN_LAB: { [P in Listed]: (view: ViewOf<P>) => ViewOf<P> } = {
  networks: (view) => ({ ...view, name: qualifiedName(view), endpoints: view.endpoints.map(IN_LAB.endpoints) }),
  endpoints: (view) => ({ ...view, name: qualifiedName(view), network: networkOf(view) }),
  rules: (view) => ({ ...view, network: networkOf(view) }),
  routes: (view) => ({ ...view, network: networkOf(view) }),
  names: (view) => ({ ...view, network: networkOf(view) }),
  services: (view) => {
    const members = view.members.map((each) => ({ ...each, name: qualifiedName({ ...each, tenant: view.tenant }) }))
    return { ...view, network: networkOf(view), members }
  },
}

function networkOf({ network, tenant }: { network: string; tenant?: string }): string {
  return qualifiedName({ name: network, tenant })
}

/** Lists one resource's objects of all tenants, under the lab's names. */
export async function listInLab<P extends Listed>(client: Client, plural: P): Promise<ViewOf<P>[]> {
  return (await client.of(ALL_TENANTS).list(plural)).map(IN_LAB[plural])
}

export async function workloadsInLab(client: Client): Promise<WorkloadView[]> {
  return (await client.of(ALL_TENANTS).workloads()).map((view) => ({ ...view, name: qualifiedName(view) }))
}

/** Returns the workloads of all hosts whose daemon answers in time. */
export function listedWorkloads(paths: LabPaths): Promise<WorkloadView[]> {
  return listOnHosts(paths, workloadsInLab)
}

/** Joins the lists of all hosts whose daemon answers in time. */
export async function listOnHosts<T>(
  paths: LabPaths,
  list: (client: Client, host: string) => Promise<T[]>,
): Promise<T[]> {
  const timeout = Bun.sleep(LIST_TIMEOUT_MS).then(() => [])
  const ask = async (host: string) => {
    requireAwakeDaemon(paths, host)
    return list(clientOf(paths, host), host)
  }
  const listed = await Promise.all(listHosts(paths).map((host) => Promise.race([ask(host).catch(() => []), timeout])))
  return listed.flat()
}
