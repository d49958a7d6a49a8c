/** Lists the workloads of a lab for `ovl lab ls`. */
import { bareIp } from "../../model/addresses/ip.ts"
import type { ViewOf } from "../../model/resources.ts"
import { qualifiedName } from "../../model/tenants/tenant.ts"
import type { WorkloadView } from "../../model/workloads/workload.ts"
import { listedWorkloads, listInLab, listOnHosts } from "../cluster/observe.ts"
import { poweredOffHosts } from "../host/power-state.ts"
import type { LabPaths } from "../paths.ts"
import type { LabWorkload } from "../topology.ts"

export interface LabWorkloadView {
  name: string
  node: string
  /** `off` if the workload's host is powered off, and `unknown` if no daemon reports the workload. */
  status: "running" | "paused" | "restarting" | "exited" | "off" | "unknown"
  exitCode: number | null
  /** The first address on the workload's first network. */
  address: string | null
  /** The addresses by network, without prefix length. A workload of the file that does not run has its last ones. */
  addresses: Record<string, readonly string[]>
}

/** Returns the workloads of the lab's file and those that were started by hand, sorted by name. */
export async function listWorkloads(paths: LabPaths): Promise<LabWorkloadView[]> {
  const [views, endpoints] = await Promise.all([
    listedWorkloads(paths),
    listOnHosts(paths, async (client, host) =>
      (await listInLab(client, "endpoints")).filter(({ node }) => node === host),
    ),
  ])
  const inFile = paths.loadTopology()?.workloads ?? []
  const remembered = paths.loadAddresses()
  const addressFields = (name: string, node: string, networks: readonly string[]) => {
    const wanted = inFile.find((each) => each.name === name)
    const addressesOn = (network: string) => {
      const live = endpoints.find((each) => workloadOf(each) === name && each.node === node && each.network === network)
      const last = remembered.find((each) => each.workload === name && each.network === network)?.addresses ?? []
      const assigned = live ? [live.ip, live.ip6].filter((each) => each !== null) : last
      return [...assigned, ...ownAddressesOn(network, wanted)].map(bareIp)
    }
    const entries = networks.map((network) => [network, addressesOn(network)] as const)
    return { address: entries[0]?.[1][0] ?? null, addresses: Object.fromEntries(entries) }
  }
  const listed = views.map((view): LabWorkloadView => {
    const { name, node, tenant, exitCode } = view
    const networks = view.networks.map((network) => qualifiedName({ name: network, tenant }))
    return { name, node, status: statusOf(view), exitCode, ...addressFields(name, node, networks) }
  })
  const unlisted = inFile
    .filter(({ name, host }) => !views.some((view) => view.name === name && view.node === host))
    .map(({ name, host, networks }): LabWorkloadView => {
      const status = poweredOffHosts(paths).includes(host) ? "off" : "unknown"
      return { name, node: host, status, exitCode: null, ...addressFields(name, host, networks) }
    })
  return [...listed, ...unlisted].sort((a, b) => a.name.localeCompare(b.name))
}

function workloadOf(endpoint: ViewOf<"endpoints">): string {
  return endpoint.workload === undefined ? endpoint.name : qualifiedName({ ...endpoint, name: endpoint.workload })
}

/** Returns the addresses that the file gives a workload on a network without a subnet. */
function ownAddressesOn(network: string, workload: LabWorkload | undefined): string[] {
  const device = `eth${workload?.networks.indexOf(network)}`
  return (workload?.ownAddresses ?? []).filter(({ dev }) => dev === device).map(({ address }) => address)
}

function statusOf({ status, paused, restarting }: WorkloadView): LabWorkloadView["status"] {
  if (paused) return "paused"
  return restarting ? "restarting" : status
}
