/** Reads the current state of a lab: saved state, underlay, daemons, and the cluster as they report it. */
import { OvlError } from "../base/errors.ts"
import { endpointName } from "../model/names.ts"
import { type UsedAddresses, usedAddresses } from "./cluster/addresses.ts"
import { type Clients, observeCluster } from "./cluster/observe.ts"
import { type ObservedCluster, EMPTY_CLUSTER } from "./cluster/plan.ts"
import { partsAfterUp } from "./cluster/plan-parts.ts"
import { clientOf, daemonPid } from "./host/daemon.ts"
import { LabPaths } from "./paths.ts"
import type { LabState } from "./saved-state.ts"
import { endpointNameOf } from "./tenants.ts"
import type { Topology } from "./topology.ts"
import { observeUnderlay } from "./underlay/observe.ts"
import { NO_UNDERLAY, type ObservedUnderlay } from "./underlay/plan.ts"
import type { ForeignAddress } from "./file/resolve-workloads.ts"

export interface CurrentState {
  saved: LabState | null
  underlay: ObservedUnderlay
  /** Hosts whose daemon runs. */
  running: ReadonlySet<string>
  cluster: ObservedCluster
}

export const NO_LAB: CurrentState = {
  saved: null,
  underlay: NO_UNDERLAY,
  running: new Set(),
  cluster: EMPTY_CLUSTER,
}

export async function readCurrentState(paths: LabPaths): Promise<CurrentState> {
  const before = paths.loadState()
  const underlay = observeUnderlay(paths)
  const running = new Set([...underlay.hosts.keys()].filter((name) => daemonPid(paths, name) !== null))
  const cluster = { ...(await observedOrSavedCluster(paths, before, running)), remembered: paths.loadAddresses() }
  return { saved: before, underlay, running, cluster }
}

/**
 * Reads the cluster's objects from the lab's daemons. If no server answers, everything created for the lab is assumed
 * to exist.
 */
async function observedOrSavedCluster(
  paths: LabPaths,
  before: LabState | null,
  running: Set<string>,
): Promise<ObservedCluster> {
  if (before === null) return EMPTY_CLUSTER
  const server = before.nodes.find((node) => node.role === "server" && running.has(node.name))
  const nodes = before.nodes.filter((node) => running.has(node.name))
  try {
    const clients: Clients = new Map(nodes.map(({ name }) => [name, clientOf(paths, name)]))
    if (server) return await observeCluster(clients, server.name)
  } catch (error) {
    if (!(error instanceof OvlError)) throw error
  }
  return savedCluster(before.topology)
}

function savedCluster(topology: Topology): ObservedCluster {
  const { tenants, networks, workloads, hosts } = topology
  return {
    tenants,
    networks: networks.map((network) => ({ ...network, secure: network.secure ?? false })),
    parts: partsAfterUp(topology),
    endpoints: workloads.flatMap(({ name, tenant, networks: on, host }) =>
      on.map((network, at) => ({ name: endpointNameOf({ name, tenant }, network, at === 0), network, node: host })),
    ),
    workloads: new Map(
      hosts.map(({ name: host }) => [
        host,
        workloads.filter((each) => each.host === host).map(({ name }) => ({ name, isRunning: true })),
      ]),
    ),
  }
}

/**
 * Returns the addresses in a running lab that its file does not fix: addresses of workloads that were created by hand,
 * and addresses on a workload's further networks. The list is empty if the lab is not up. Needs root.
 */
export async function foreignAddresses(lab: string): Promise<ForeignAddress[]> {
  const paths = new LabPaths(lab)
  const topology = paths.loadTopology()
  if (topology === null) return []
  const { saved, cluster } = await readCurrentState(paths)
  const isFirst = ({ workload, network }: UsedAddresses) =>
    topology.workloads.some(({ name, networks }) => name === workload && networks[0] === network)
  // After an interrupted `up`, the lab may still run workloads that are no longer in its topology.
  const isRemoved = ({ workload }: UsedAddresses) =>
    !topology.workloads.some(({ name }) => name === workload) && saved?.workloads.some(({ name }) => name === workload)
  return usedAddresses(topology, cluster.endpoints, cluster.remembered)
    .filter((each) => !isFirst(each) && !isRemoved(each))
    .flatMap(({ workload, network, addresses }) =>
      addresses.map((address) => ({ network, address, owner: endpointName(workload, network, false) })),
    )
}
