/** Creates the parts of the agent that manage endpoints and what is attached through them. */
import { catchUp } from "../agent/cluster-state/catch-up.ts"
import { askResolver, HostResolvers } from "../agent/dns/host-resolvers.ts"
import { EgressLookups } from "../agent/dns/egress-lookups.ts"
import { LearntAddresses } from "../agent/dns/learnt-addresses.ts"
import { NameServers } from "../agent/dns/name-servers.ts"
import { OutsideNames } from "../agent/dns/outside-names.ts"
import { EndpointManager } from "../agent/endpoints/endpoint-manager.ts"
import { HostAttachments } from "../agent/endpoints/host-attachments.ts"
import { LostAttachments } from "../agent/endpoints/lost-attachments.ts"
import { RestoredEndpoints } from "../agent/endpoints/restored-endpoints.ts"
import { SecureContainers } from "../agent/endpoints/secure-containers.ts"
import { TakenEndpoints } from "../agent/endpoints/taken-endpoints.ts"
import { GuestManager } from "../agent/guests/guest-manager.ts"
import { DaemonNamespaces } from "../agent/namespaces/daemon-namespaces.ts"
import { probe } from "../agent/checks/probes.ts"
import { RouterNamespaces } from "../agent/routing/router-namespaces.ts"
import { FormerAddresses } from "../agent/reservations/former-addresses.ts"
import { Reservations } from "../agent/reservations/reservations.ts"
import { ClientAttach } from "../agent/wireguard/client-attach.ts"
import { ClientExpiry } from "../agent/wireguard/client-expiry.ts"
import { ServerConfigs } from "../agent/wireguard/server-configs.ts"
import { ClientNamespaces, type ClientNamespacesOptions, keyOfDevice } from "../agent/wireguard/client-namespaces.ts"
import { NetworkConnections } from "../agent/workload/network-connections.ts"
import { WorkloadManager } from "../agent/workload/workload-manager.ts"
import type { WorkloadOptions } from "../agent/workload/workload-options.ts"
import { tryOr } from "../base/errors.ts"
import { HOST_NAMESPACE } from "../model/kernel/dataplane.ts"
import type { EndpointSpec } from "../cluster/cluster.ts"
import { ContainerLabels } from "../plugins/containers/container-labels.ts"
import { ContainerAliases } from "../plugins/containers/names/container-aliases.ts"
import { DnsRedirects } from "../plugins/containers/names/dns-redirects.ts"
import type { Common } from "./agent-options.ts"
import type { ClusterStateParts } from "./assemble-cluster-state.ts"
import type { KernelParts } from "./assemble-kernel.ts"
import { ForwardedZones } from "../agent/dns/forwarded-zones.ts"
import { askZoneServer } from "../agent/dns/zone-sockets.ts"
import { LabelRules } from "../agent/services/label-rules.ts"

type SettlePaths = (networkIds: readonly string[]) => Promise<void>
export type EndpointParts = ReturnType<typeof createEndpointParts>

/** Creates the parts that manage endpoints, the workloads and guests attached through them, and their DNS names. */
export function createEndpointParts(
  common: Common,
  clusterStateParts: ClusterStateParts,
  { dataplane, tunnel, ownRoutes, watch }: KernelParts,
  settlePaths: SettlePaths,
  serviceHooks: Pick<WorkloadOptions, "leaveServices" | "pauseChanged">,
) {
  const { cache, contact, unreported, withdrawals: pendingRemovals } = clusterStateParts
  const former = new FormerAddresses(common)
  const reservations = new Reservations({ ...common, former, contact })
  common.requests.handle("release", (params) => reservations.release(params))
  const saveClusterState = async () => cache?.flush()
  const offline = { contact, unreported, pendingRemovals, former, reservations, saveClusterState }
  const wasTaken = (spec: EndpointSpec): boolean => taken.isOfFormerOwner(spec)
  const endpoints = new EndpointManager({ ...common, ...offline, tunnel, settlePaths, dataplane, wasTaken })
  const upstreams = new HostResolvers(common.clock)
  const nameParts = createNameParts(common, dataplane, upstreams)
  const searchDomains = () => upstreams.searchDomains()
  const restoredEndpoints = new RestoredEndpoints({ ...common, dataplane })
  const taken: TakenEndpoints = new TakenEndpoints({
    ...common,
    ...offline,
    records: endpoints.allocator.records,
    isInSync: async () => {
      await dataplane.settled()
      return dataplane.health().inSync
    },
    hasWorkload: (workload) => workloads.has(workload),
  })
  const labelRules = new LabelRules(common)
  const workloads = new WorkloadManager({
    ...common,
    endpoints,
    restoredEndpoints,
    taken,
    searchDomains,
    saveClusterState,
    ...serviceHooks,
    edge: dataplane.edge,
    labelRules,
    nodeName: common.identity.name,
    synced: common.replica.synced,
    catchUp: () => catchUp({ ...common, contact }),
  })
  const daemonNamespaces = new DaemonNamespaces({ ...common, restoredEndpoints })
  const guests = new GuestManager({ ...common, endpoints, daemonNamespaces, searchDomains, dataplane })
  const clientParts = createClientParts(common, { endpoints, daemonNamespaces, dataplane, saveClusterState })
  const routerNamespaces = new RouterNamespaces({
    ...common,
    endpoints,
    daemonNamespaces,
    dataplane,
    contact,
    ownRoutes,
    routeProbes: (common.routeProbes ?? []).map(({ address, port }) => ({ to: address, protocol: "tcp", port })),
    prober: common.hostProber,
    connect: probe,
  })
  watch.onForeignChange(() => routerNamespaces.hostChanged())
  common.requests.handle("routeRelays", (params) => routerNamespaces.answer(params))
  const secureContainers = new SecureContainers({ ...common, former })
  const hostAttachments = new HostAttachments({ ...common, endpoints, dataplane })
  const attached = {
    workloads,
    labelRules,
    guests,
    secureContainers,
    hostAttachments,
    lostAttachments: new LostAttachments(common),
    containerLabels: new ContainerLabels(common),
  }
  const { networks } = workloads.lifecycle
  const connections = new NetworkConnections({ ...common, ...attached, endpoints, taken, networks })
  const containerNames = { containerAliases: new ContainerAliases(common), dnsRedirects: new DnsRedirects(common) }
  return {
    endpoints,
    restoredEndpoints,
    former,
    reservations,
    taken,
    ...nameParts,
    connections,
    ...clientParts,
    routerNamespaces,
    ...containerNames,
    ...attached,
  }
}

interface ClientDependencies extends Pick<ClientNamespacesOptions, "daemonNamespaces" | "dataplane"> {
  saveClusterState(): Promise<void>
  endpoints: EndpointManager
}

function createClientParts(common: Common, parts: ClientDependencies) {
  const configs = new ServerConfigs({ ...common, keyOfDevice: (networkId) => keyOfDevice(common.kernel, networkId) })
  const clientNamespaces = new ClientNamespaces({ ...common, ...parts, configs })
  common.requests.handle("handshakes", (endpointIds) => clientNamespaces.handshakes(endpointIds))
  return {
    serverConfigs: configs,
    clientNamespaces,
    wireguardClients: new ClientAttach({ ...common, ...parts, clientNamespaces, configs }),
    clientExpiry: new ClientExpiry({ ...common, clientNamespaces, detach: (id) => parts.endpoints.detach(id) }),
  }
}

function createNameParts(common: Common, dataplane: KernelParts["dataplane"], upstreams: HostResolvers) {
  const { kernel, causes } = common
  const sourceFor = (to: string) =>
    tryOr(null, () => kernel.diagnostics.route(HOST_NAMESPACE, to, null)?.source ?? null)
  const nodeAddress = () => common.clusterState.nodes.get(common.nodeId)?.address
  const outsideNames = new OutsideNames({ ...common, upstreams, sourceFor, nodeAddress })
  const hasForeignTable = (netns: string) => tryOr(false, () => kernel.fastPath.foreignTable(netns) !== undefined)
  const { edge } = dataplane
  const learntAddresses = new LearntAddresses({ ...common, edge })
  const searchDomains = () => upstreams.searchDomains()
  const egressLookups = new EgressLookups({ ...common, edge, learntAddresses, searchDomains })
  const zones = new ForwardedZones({
    ...common,
    ask: askZoneServer,
    hasNamespace: (endpoint) => dataplane.presence.hasNamespace(endpoint),
  })
  const names = new NameServers({
    ...common,
    localNetworks: () => dataplane.networks.ids(),
    listen: common.listenForNames,
    synced: common.replica.synced,
    upstreams,
    outsideNames,
    egressLookups,
    zones,
    probeTools: { ask: askResolver, hasForeignTable, causes },
  })
  return { names, outsideNames, zones, learntAddresses, egressLookups }
}
