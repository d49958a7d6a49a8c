/** Creates the components of a node's agent and connects them. */
import { join } from "node:path"
import { DataPlane } from "../agent/dataplane/dataplane.ts"
import { DriftWatch } from "../agent/dataplane/drift-watch.ts"
import type { OpenDnsListener } from "../agent/dns/dns-listener.ts"
import { HostResolvConf, HostResolvers } from "../agent/dns/host-resolvers.ts"
import { NameServers } from "../agent/dns/name-servers.ts"
import { hostProblems } from "../agent/status/host-problems.ts"
import type { Problem } from "../model/node.ts"
import { CatalogCache } from "../agent/catalog/catalog-cache.ts"
import { CatalogReplica, type CatalogReplicaOptions } from "../agent/catalog/catalog-replica.ts"
import { LostRecords, type LostRecordsOptions } from "../agent/catalog/lost-records.ts"
import { EndpointManager } from "../agent/endpoints/endpoint-manager.ts"
import { LoopbackPortProxy } from "../agent/endpoints/loopback-port-proxy.ts"
import { NetworkConnections } from "../agent/endpoints/network-connections.ts"
import { PendingRemovals } from "../agent/endpoints/pending-removals.ts"
import { RestoredEndpoints } from "../agent/endpoints/restored-endpoints.ts"
import { SecureContainers } from "../agent/endpoints/secure-containers.ts"
import { EventBus } from "../agent/events/event-bus.ts"
import { emitRepairEvents } from "../agent/events/repair-events.ts"
import { GuestManager } from "../agent/guests/guest-manager.ts"
import { CATALOG_CACHE_FILE, WITHDRAWALS_FILE } from "../agent/host/atomic-files.ts"
import type { Identity } from "../agent/host/identity.ts"
import { sendEchoRequests } from "../agent/reachability/icmp-echo.ts"
import { PathMonitor } from "../agent/reachability/path-monitor.ts"
import { Capturer } from "../agent/capture/capturer.ts"
import { startCaptureProcess } from "../agent/capture/capture-process.ts"
import { NodeQueries } from "../agent/queries/node-queries.ts"
import { queryHandlers } from "../agent/queries/query-handlers.ts"
import { kernelProblems } from "../agent/status/status.ts"
import { Pinger } from "../agent/reachability/pinger.ts"
import { openProbeSocket } from "../agent/reachability/probe-socket.ts"
import { Prober } from "../agent/reachability/prober.ts"
import { TunnelManager } from "../agent/tunnel/tunnel-manager.ts"
import { MtuMonitor } from "../agent/underlay/mtu-monitor.ts"
import { WorkloadManager } from "../agent/workload/workload-manager.ts"
import { messageOf } from "../base/errors.ts"
import type { Log } from "../base/log.ts"
import type { Cluster } from "../cluster/cluster.ts"
import type { Kernel } from "../kernel/kernel.ts"
import { systemClock, systemRandom } from "../linux/system-clock.ts"
import { CatalogUpdates } from "./catalog-updates.ts"
import { containSubnets } from "../kernel/tunnel/workload-routes.ts"
import { clusterUsesTunnel } from "../model/tunnel/usage.ts"

/** Matches no cluster's recovery epoch. */
const NO_EPOCH = -1

export interface AgentOptions {
  identity: Identity
  runDir: string
  dataDir: string
  kernel: Kernel
  cluster: Cluster
  /** Subnet of the egress bridge; null or omitted: the first free one. */
  egressSubnet?: string | null
  /** Subnets that other programs will route later. Default: none. */
  storedSubnets?: () => string[]
  /** Opens a network's DNS listener; null with a fake kernel, which has no addresses to listen on. */
  listenForNames: OpenDnsListener | null
  log: Log
}

export interface Agent {
  replica: CatalogReplica
  dataplane: DataPlane
  underlay: MtuMonitor
  /** Undefined with a fake kernel. Close it before the agent. */
  tunnel: TunnelManager | undefined
  prober: Prober
  pinger: Pinger
  capturer: Capturer
  queries: NodeQueries
  paths: PathMonitor
  watch: DriftWatch
  endpoints: EndpointManager
  workloads: WorkloadManager
  guests: GuestManager
  connections: NetworkConnections
  secureContainers: SecureContainers
  names: NameServers
  events: EventBus
  hostProblems: () => Problem[]
  /**
   * Restores a client's catalog and data plane from the cache on disk; false without a cache. Must be called before the
   * replica is started.
   */
  restore(): boolean
  /** Resolves when the first catalog has been received and applied to the kernel. */
  synced: Promise<void>
  /** Closes everything at once. Resolves when nothing writes to the data directory any more. */
  close(): Promise<void>
}

export function assembleAgent(options: AgentOptions): Agent {
  const { identity, runDir, kernel, cluster, listenForNames, log } = options
  const { nodeId, clusterId, name: nodeName } = identity
  const clock = systemClock
  const random = systemRandom
  const events = new EventBus(clock, log, nodeName)
  const common = { nodeId, kernel, cluster, events, clock, random, log }

  const { replica, cache, withdrawals, lostRecords, restore } = openCatalog(options, {
    onBatch: (batch, source) => updates.apply(batch, source),
    isCreating: (id) => endpoints.isCreating(id),
  })
  const { catalog } = replica

  const loopbackPorts = listenForNames && new LoopbackPortProxy({ clock, log })
  // When off, changes by other programs stay in the kernel, so that they can be studied or traced.
  const repairsOff = process.env.OVL_REPAIRS === "off"
  const dataplane = new DataPlane({
    ...common,
    repairsOff,
    catalog,
    egressSubnet: options.egressSubnet,
    storedSubnets: options.storedSubnets,
    containSubnets: listenForNames ? containSubnets : undefined,
    onRepair: (repair) => emitRepairEvents(repair, events),
    onReconciled: () => {
      if (catalog.revision > 0) withdrawVanished()
      guests.check()
      names.check()
    },
    onRenamed: (id, before, after) => void endpoints.recordRename(id, before, after),
    onAttached: () => names.networksChanged(),
    onPublished: (ports) => loopbackPorts?.update(ports, ports.length > 0 && clusterUsesTunnel(catalog)),
  })
  const askDaemons = (nodeIds: readonly string[]): Promise<string[]> => queries.answering(nodeIds)
  const tunnel = listenForNames ? new TunnelManager({ ...options, ...common, catalog, askDaemons }) : undefined
  const endpoints = new EndpointManager({ ...common, tunnel, replica, dataplane, pendingRemovals: withdrawals })

  const resolvConf = new HostResolvConf(clock)
  const names = new NameServers({
    ...common,
    catalog,
    localNetworks: () => dataplane.localNetworks(),
    listen: listenForNames,
    upstreams: new HostResolvers(resolvConf),
  })
  const searchDomains = () => resolvConf.current().search
  const restoredEndpoints = new RestoredEndpoints({ ...common, catalog, dataplane })
  const workloads = new WorkloadManager({
    ...common,
    runDir,
    dataDir: options.dataDir,
    nodeName,
    endpoints,
    restoredEndpoints,
    catalog,
    searchDomains,
    containSubnets: listenForNames ? containSubnets : undefined,
    synced: replica.synced,
    saveCatalog: async () => cache?.flush(),
  })
  const guests = new GuestManager({ ...common, catalog, endpoints, restoredEndpoints, searchDomains })
  const secureContainers = new SecureContainers({ ...common, catalog, dataDir: options.dataDir })
  const connections = new NetworkConnections({
    catalog,
    nodeId,
    nodeName: (id) => catalog.nodes.get(id)?.name ?? id,
    endpoints,
    workloads,
    secureContainers,
  })

  const underlay = new MtuMonitor({ ...common, catalog })
  const prober = new Prober({
    ...common,
    catalog,
    clusterId,
    openWire: (onPacket) => openProbeSocket(onPacket, log),
  })
  const pinger = new Pinger({ ...common, replica, echo: sendEchoRequests })
  const capturer = new Capturer({ ...common, replica, runDir, start: startCaptureProcess })
  const problems = () => [
    ...kernelProblems({ kernel: dataplane.health() }),
    ...[underlay, paths, names, tunnel].flatMap((part) => part?.problems() ?? []),
  ]
  const handlers = queryHandlers({ ...common, catalog, dataplane, tunnel, problems })
  const queries = new NodeQueries({ ...common, catalog, handlers })
  const paths = new PathMonitor({ ...common, catalog, prober })
  const watch = new DriftWatch({
    ...common,
    namespaces: () => dataplane.watchedNamespaces(),
    check: (namespaces, rules) => {
      if (rules) tunnel?.hostChanged()
      return dataplane.checkNamespaces(namespaces, rules)
    },
    checkAll: () => dataplane.checkAll(),
  })

  watch.onHostChange(() => underlay.hostChanged())
  watch.onHostChange(() => tunnel?.hostChanged())

  const updates = new CatalogUpdates({
    endpoints,
    guests,
    secureContainers,
    ...options,
    tunnel,
    catalog,
    dataplane,
    names,
    workloads,
    withdrawals,
    cache,
    events,
  })

  function withdrawVanished(): void {
    endpoints
      .withdrawVanished(false)
      .catch((error) => log.warn("endpoint removals not reported yet, will retry", { why: messageOf(error) }))
  }

  let closed = false
  if (!repairsOff) watch.start()
  void replica.synced.then(() => {
    dataplane.catalogSynced()
    if (closed) return
    tunnel?.catalogSynced()
    underlay.start()
    paths.start()
    if (listenForNames) guests.removeUnused()
  })
  const components = [underlay, paths, prober, pinger, capturer, names, withdrawals, cache, workloads, watch, dataplane]
  return {
    replica,
    dataplane,
    tunnel,
    underlay,
    prober,
    pinger,
    capturer,
    queries,
    paths,
    watch,
    endpoints,
    workloads,
    guests,
    connections,
    secureContainers,
    names,
    events,
    hostProblems: hostProblems(options.dataDir, identity.caPem, clock),
    restore,
    synced: replica.synced,
    close: async () => {
      closed = true
      await Promise.all([...components, guests, loopbackPorts, lostRecords, replica].map((each) => each?.close()))
    },
  }
}

/** The node's copy of the catalog; on a client also its cache on disk. */
function openCatalog(
  { identity, dataDir, cluster, log }: AgentOptions,
  { onBatch, isCreating }: Pick<CatalogReplicaOptions, "onBatch"> & Pick<LostRecordsOptions, "isCreating">,
) {
  const { nodeId, clusterId } = identity
  const isClient = identity.role === "client"
  const common = { clusterId, clock: systemClock, log }
  const withdrawals = new PendingRemovals({ ...common, path: join(dataDir, WITHDRAWALS_FILE), cluster })
  const lostRecords = isClient
    ? new LostRecords({
        ...common,
        nodeId,
        cluster,
        isCreating,
        withdraw: (ids) => withdrawals.add(ids),
        amend: (changes) => replica.amend(changes),
      })
    : undefined
  const replica: CatalogReplica = new CatalogReplica({
    cluster,
    lostRecords,
    clock: systemClock,
    log,
    onBatch,
    isWithdrawn: (id) => withdrawals.has(id),
    epoch: () => identity.recoveryEpoch,
    // Only a client limits its copy to the networks of its endpoints.
    ...(isClient ? { nodeId } : {}),
  })
  const cache = isClient
    ? new CatalogCache({ ...common, path: join(dataDir, CATALOG_CACHE_FILE), nodeId }, () => replica.snapshot())
    : null
  const restore = (): boolean => {
    const cached = cache?.load() ?? null
    // When the file of pending removals is damaged, the impossible epoch forces a full catalog from the server.
    if (cached) replica.restore(withdrawals.intact ? cached : { ...cached, epoch: NO_EPOCH })
    return cached !== null
  }
  return { replica, cache, withdrawals, lostRecords, restore }
}
