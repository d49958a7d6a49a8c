/** Creates the components of a node's agent and connects them. */
import { trackedConnections } from "../agent/dataplane/services/tracked-connections.ts"
import { StateFiles } from "../agent/host/state-file.ts"
import { ServiceReporter } from "../agent/services/service-reporter.ts"
import { DataPlane } from "../agent/dataplane/dataplane.ts"
import { LabelServices } from "../agent/services/label-services.ts"
import { Checker } from "../agent/checks/checker.ts"
import { DriftWatch } from "../agent/dataplane/drift-watch.ts"
import type { OpenDnsListener } from "../agent/dns/dns-listener.ts"
import { HostResolvers } from "../agent/dns/host-resolvers.ts"
import { NameServers } from "../agent/dns/name-servers.ts"
import { hostProblems } from "../agent/status/host-problems.ts"
import { type AgentContext, Components } from "../agent/components.ts"
import { Acknowledger } from "../agent/catalog/acknowledger.ts"
import { CatalogCache } from "../agent/catalog/catalog-cache.ts"
import { CatalogReplica, type CatalogReplicaOptions, type CatalogSnapshot } from "../agent/catalog/catalog-replica.ts"
import { catchUp } from "../agent/catalog/catch-up.ts"
import { ForeignRecords } from "../agent/catalog/foreign-records.ts"
import { KeptRecords } from "../agent/catalog/kept-records.ts"
import { UnreportedEndpoints } from "../agent/catalog/unreported-endpoints.ts"
import { LostRecords, type LostRecordsOptions } from "../agent/catalog/lost-records.ts"
import { EndpointManager } from "../agent/endpoints/endpoint-manager.ts"
import { HostMemberships } from "../agent/endpoints/host-memberships.ts"
import { LoopbackPortProxy } from "../agent/endpoints/loopback-port-proxy.ts"
import { NetworkConnections } from "../agent/workload/network-connections.ts"
import { PendingRemovals } from "../agent/catalog/pending-removals.ts"
import { RestoredEndpoints } from "../agent/endpoints/restored-endpoints.ts"
import { SecureContainers } from "../agent/endpoints/secure-containers.ts"
import { TakenEndpoints } from "../agent/endpoints/taken-endpoints.ts"
import { emitCatalogEvents, emitRepairEvents, EventBus } from "../agent/events/event-bus.ts"
import { FlowRecorder } from "../agent/flows/flow-recorder.ts"
import { Relays } from "../agent/relays/relays.ts"
import { OwnRoutes } from "../agent/relays/own-routes.ts"
import { RouteRelays } from "../agent/relays/route-relays.ts"
import { GuestManager } from "../agent/guests/guest-manager.ts"
import type { NodeApi } from "../agent/node-api.ts"
import { hasMark, type Identity } from "../agent/host/identity.ts"
import { sendEchoRequests } from "../agent/reachability/icmp-echo.ts"
import { Paths } from "../agent/reachability/paths.ts"
import { Capturer } from "../agent/capture/capturer.ts"
import { startCaptureProcess } from "../agent/capture/capture-process.ts"
import { NodeRequests } from "../agent/requests/node-requests.ts"
import { handleQueries } from "./query-handlers.ts"
import { kernelProblems } from "../agent/status/status.ts"
import { Pinger } from "../agent/reachability/pinger.ts"
import { openProbeSocket } from "../agent/reachability/probe-socket.ts"
import { ProbeCalls } from "../agent/reachability/probe-calls.ts"
import { Prober } from "../agent/reachability/prober.ts"
import { LocalRegistry } from "../agent/registry/local-registry.ts"
import { FormerAddresses } from "../agent/reservations/former-addresses.ts"
import { Reservations } from "../agent/reservations/reservations.ts"
import { LeaderContact } from "../agent/servers/leader-contact.ts"
import type { ConnectServer } from "../agent/servers/server-dialer.ts"
import { readTraffic, trafficMeasures } from "../agent/traffic/traffic.ts"
import { TlsLinkManager } from "../agent/tunnel/tls-link-manager.ts"
import { TunnelManager } from "../agent/tunnel/tunnel-manager.ts"
import { MtuMonitor } from "../agent/underlay/mtu-monitor.ts"
import { ClientAttach } from "../agent/wireguard/client-attach.ts"
import { ServerKeys } from "../agent/wireguard/server-keys.ts"
import { WireguardRelays } from "../agent/wireguard/wireguard-relays.ts"
import { WorkloadManager } from "../agent/workload/workload-manager.ts"
import { messageOf, OvlError } from "../base/errors.ts"
import { localName } from "../model/workload-name.ts"
import type { Log } from "../base/log.ts"
import type { Cluster, EndpointSpec } from "../cluster/cluster.ts"
import type { Kernel } from "../kernel/kernel.ts"
import { loopDelay } from "../linux/loop-delay.ts"
import { systemClock, systemRandom } from "../linux/system-clock.ts"
import type { Change, ChangeBatch } from "../model/catalog.ts"
import { nodesWithout, serversKnow } from "../model/features.ts"
import type { LogHistory } from "../model/log-position.ts"
import { clusterUsesTunnel } from "../model/paths.ts"
import { unsafeRouters } from "../agent/endpoints/unsafe-routers.ts"
import { narrowsRules } from "../overlay/network-rules.ts"
import { ServiceTracker } from "../model/services/tracker.ts"
import { ContainerLabels } from "../plugins/containers/container-labels.ts"
import { ContainerAliases } from "../plugins/containers/names/container-aliases.ts"
import { DnsRedirects } from "../plugins/containers/names/dns-redirects.ts"
import type { Store } from "../store/store.ts"
import { assembleServiceHealth } from "./assemble-services.ts"
import { downgradeGuard } from "../agent/host/downgrade-guard.ts"

/** Matches no cluster's recovery epoch. */
const NO_EPOCH = -1

export interface AgentOptions {
  identity: Identity
  runDir: string
  dataDir: string
  kernel: Kernel
  cluster: Cluster
  /** Of a server. */
  store?: Store
  /** Of a server on etcd. */
  history?: LogHistory
  /** Left out: with a fake kernel, which has no tunnel. */
  connectServer?: ConnectServer
  /** Subnet of the egress bridge; null or omitted: the first free one. */
  egressSubnet?: string | null
  /** Subnets that other programs will route later. Default: none. */
  storedSubnets?: () => string[]
  /** Opens a network's DNS listener; null with a fake kernel, which has no addresses to listen on. */
  listenForNames: OpenDnsListener | null
  /** Whether a pair may leave a blocked path for the tunnel, a relay or a TLS link. Default: true. */
  fallback?: boolean
  /** Called when new endpoints are in the kernel. Their attach waits for it. Must not reject. */
  afterAttach?: () => void | Promise<void>
  log: Log
}

interface Common extends AgentOptions, AgentContext {
  stateFiles: StateFiles
  replica: CatalogReplica
  requests: NodeRequests
  fallback: boolean
}

/** Calls from a part to parts that are created after it. */
interface Callbacks {
  onReconciled(): void
  onRenamed(id: string, before: string, after: string): void
  onAttached(): void | Promise<void>
  askDaemons(nodeIds: readonly string[]): Promise<string[]>
}

type SettlePaths = (networkIds: readonly string[]) => Promise<void>
type CatalogParts = ReturnType<typeof openCatalog>
type KernelParts = ReturnType<typeof createKernelParts>
type EndpointParts = ReturnType<typeof createEndpointParts>
type CheckParts = ReturnType<typeof createCheckParts>
type ServiceHealth = ReturnType<typeof assembleServiceHealth>
type DiagnosticParts = ReturnType<typeof createDiagnostics>

export interface Agent extends CatalogParts, KernelParts, EndpointParts, DiagnosticParts, CheckParts {
  acknowledger: Acknowledger
  components: Components
  events: EventBus
  serviceHealth: ServiceHealth
  stateFiles: StateFiles
  /** Resolves when the first catalog has been received and applied to the kernel. */
  synced: Promise<void>
}

/** Adds the agent's components to the list. The caller starts them, and then the replica. */
export function assembleAgent(options: AgentOptions, components = new Components(options.log)): Agent {
  const { identity, log } = options
  const { nodeId, clusterId } = identity
  const events = new EventBus(systemClock, log, identity.name)
  const stateFiles = new StateFiles(options.dataDir, systemClock, log)
  stateFiles.start()
  const catalogParts = openCatalog(options, stateFiles, {
    onBatch: (batch, source) => {
      if (batch.changes.some(({ type }) => type !== "alive")) loopDelay.sample()
      serviceHealth.track(batch)
      components.applyBatch(batch, source)
      if (source === "cluster") acknowledgeBatch(batch, common, agent)
    },
    pendingWork: (): Promise<unknown> | null => agent.dataplane.settled(),
    isCreating: (id): boolean => agent.endpoints.isCreating(id),
    alsoNeeded: (): string[] => agent.reservations.networks(),
  })
  const { replica } = catalogParts
  const { catalog, synced } = replica
  const sources = { clock: systemClock, random: systemRandom }
  const serviceTracker = new ServiceTracker(catalog, {
    verdictOf: (id) => serviceHealth.findings.verdictOf(id),
    reachOf: (endpoint) => serviceHealth.findings.reachOf(endpoint),
    mayBeOutdated: (endpoint) => serviceHealth.findings.mayBeOutdated(endpoint),
  })
  const context = { ...options, ...sources, nodeId, clusterId, replica, catalog, serviceTracker, events, stateFiles }
  const common: Common = { ...context, requests: new NodeRequests(context), fallback: options.fallback ?? true }
  const kernelParts = createKernelParts(common, {
    onReconciled: () => {
      const warn = (error: unknown) =>
        log.warn("endpoint removals not reported yet, will retry", { why: messageOf(error) })
      if (catalog.revision > 0) agent.endpoints.withdrawVanished(false).catch(warn)
      agent.guests.check()
      agent.wireguardRelays.check()
      agent.routeRelays.check()
      agent.names.check()
      agent.flowRecorder.networksChanged()
    },
    onRenamed: (id, before, after) => void agent.endpoints.recordRename(id, before, after),
    onAttached: () => {
      agent.names.networksChanged()
      agent.flowRecorder.networksChanged()
      return options.afterAttach?.()
    },
    askDaemons: (nodeIds) => agent.requests.answering(nodeIds),
  })
  const endpointParts = createEndpointParts(
    common,
    catalogParts,
    kernelParts,
    (ids): Promise<void> => agent.paths.settle(ids),
  )
  const checkParts = createCheckParts(common)
  const serviceHealth: ServiceHealth = assembleServiceHealth(common, {
    stateFiles,
    dataplane: kernelParts.dataplane,
    checker: checkParts.checker,
    contact: catalogParts.contact,
    components,
    canReceive: (address) => agent.prober.canReceive(address),
  })
  const diagnostics = createDiagnostics(common, kernelParts, endpointParts, serviceHealth)
  const agent: Agent = {
    ...catalogParts,
    ...kernelParts,
    ...endpointParts,
    ...diagnostics,
    ...checkParts,
    serviceHealth,
    ...{ acknowledger: createAcknowledger(common, kernelParts), components, events, stateFiles, synced },
  }
  addComponents(common, agent)
  void synced.then(() => components.catalogSynced())
  return agent
}

/** A batch of the catalog reaches them in this order: the kernel first, then DNS, then what builds on both. */
function addComponents(common: Common, agent: Agent): void {
  const { components, cache, guests, replica } = agent
  const { catalog, nodeId } = common
  components.add({
    cache: cache && {
      applyBatch: ({ snapshot, changes }) => (snapshot || changes.length > 0 ? cache.changed() : undefined),
      close: () => cache.close(),
    },
    downgradeGuard: agent.downgradeGuard,
    // Closed after the tunnel, whose last pass may open a link.
    links: agent.links,
    tunnel: agent.tunnel,
    // Closed after the data plane, whose last write of the rules may update it.
    loopbackPorts: agent.loopbackPorts,
    dataplane: agent.dataplane,
    watch: repairsAreOff() ? null : agent.watch,
    trackedConnections: trackedConnections(common, agent.dataplane),
    flowRecorder: agent.flowRecorder,
    names: agent.names,
    containerAliases: agent.containerAliases,
    containerLabels: agent.containerLabels,
    dnsRedirects: common.listenForNames && agent.dnsRedirects,
    guests,
    wireguardRelays: agent.wireguardRelays,
    routeRelays: agent.routeRelays,
    secureContainers: agent.secureContainers,
    endpoints: agent.endpoints,
    hostMemberships: agent.hostMemberships,
    unsafeRouters: unsafeRouters(common),
    restoredEndpoints: agent.restoredEndpoints,
    taken: agent.taken,
    workloads: agent.workloads,
    foreignRecords: createForeignRecords(common, agent),
    checker: agent.checker,
    ...agent.serviceHealth.components,
    labelServices: new LabelServices(common),
    registry: agent.registry,
    underlay: agent.underlay,
    prober: agent.prober,
    pinger: agent.pinger,
    capturer: agent.capturer,
    paths: agent.paths,
    serviceReporter: new ServiceReporter(common),
    unusedTaps: common.listenForNames && { catalogSynced: () => guests.removeUnused() },
    unusedWireguardRelays: common.listenForNames && { catalogSynced: () => agent.wireguardRelays.removeUnused() },
    traffic: { measures: () => trafficMeasures(readTraffic(catalog, nodeId)) },
    host: { problems: hostProblems(common.dataDir, common.identity, common.clock) },
    damagedFiles: agent.stateFiles.damaged,
    withdrawals: agent.withdrawals,
    lostRecords: agent.lostRecords,
    contact: agent.contact,
    unreported: agent.unreported,
    former: agent.former,
    reservations: agent.reservations,
    acknowledger: agent.acknowledger,
    replica: { close: () => replica.close() },
  })
}

function createForeignRecords(common: Common, agent: Agent): ForeignRecords {
  const erasers = [
    agent.workloads.removeOfLostTenants,
    () => agent.cache?.save(),
    () => agent.unreported.save(),
    () => agent.stateFiles.damaged.eraseTenants(),
    ...[agent.taken, agent.reservations, agent.flowRecorder].map((part) => () => part.forgetRemovedNetworks()),
  ]
  const records = new ForeignRecords({ ...common, synced: agent.synced, erasers })
  const hasWireguard = () => agent.tunnel?.hasWireguard() ?? true
  common.requests.handle("erase", async () => ({ failure: await records.erase(), hasWireguard: hasWireguard() }))
  common.requests.handle("endTenant", async ({ revision }) => {
    await common.replica.waitForRevision(revision)
    await agent.workloads.removeOfLostTenants()
    const [left] = agent.workloads.ofLostTenants()
    const failure = left ? `it still has the workload ${localName(left)}` : await records.erase()
    if (failure !== null) throw new OvlError("records_not_erased", failure)
    return null
  })
  return records
}

/** The checker, and Consul's registry on this node, whose entries an older version would not check. */
function createCheckParts(common: Common) {
  const checker = new Checker(common.clock)
  const guard = downgradeGuard({ ...common, hasRegistrations: (): boolean | undefined => registry.hasEntries })
  const mayHaveEntries = hasMark(common.identity, "records")
  const registry = new LocalRegistry({ ...common, checker, mayHaveEntries, onStored: guard.registryChanged })
  return { checker, registry, downgradeGuard: guard }
}

/** When off, changes by other programs stay in the kernel, so that they can be studied or traced. */
function repairsAreOff(): boolean {
  return process.env.OVL_REPAIRS === "off"
}

/** Without repairs, a shortcut would hide what is broken in the bridge, and miss the tables of other programs. */
function shortcutOffBecause(): string | undefined {
  if (repairsAreOff()) return "OVL_REPAIRS is off"
  return process.env.OVL_SHORTCUT === "off" ? "OVL_SHORTCUT is off" : undefined
}

/** The parts that program the kernel and watch it. Without `listenForNames` there is no tunnel. */
function createKernelParts(common: Common, { askDaemons, onReconciled, onRenamed, onAttached }: Callbacks) {
  const { listenForNames, connectServer, catalog, events } = common
  const loopbackPorts = listenForNames && new LoopbackPortProxy(common)
  const { nodeId, serviceTracker, cluster, kernel, clock, log, egressSubnet, storedSubnets } = common
  const ownRoutes = new OwnRoutes(common.stateFiles)
  const dataplane = new DataPlane({
    nodeId,
    catalog,
    serviceTracker,
    cluster,
    kernel,
    clock,
    log,
    egressSubnet,
    storedSubnets,
    ownRoutes: ownRoutes.ids,
    onReconciled,
    onRenamed,
    onAttached,
    repairsOff: repairsAreOff(),
    shortcutOffBecause: shortcutOffBecause(),
    onRepair: (repair) => emitRepairEvents(repair, events),
    onPublished: (ports) => loopbackPorts?.update(ports, ports.length > 0 && clusterUsesTunnel(catalog)),
  })
  const links = connectServer && new TlsLinkManager({ ...common, connectServer })
  const tunnel = listenForNames && links ? new TunnelManager({ ...common, askDaemons, links, dataplane }) : undefined
  const underlay = new MtuMonitor(common)
  const watch = new DriftWatch({
    ...common,
    namespaces: () => dataplane.watchedNamespaces(),
    removals: dataplane.removals,
    check: (namespaces, rules, egressPorts) => {
      if (rules) tunnel?.hostChanged()
      return dataplane.checkNamespaces(namespaces, rules, egressPorts)
    },
    checkAll: () => dataplane.checkAll(),
  })
  watch.onHostChange(() => underlay.hostChanged())
  watch.onHostChange(() => tunnel?.hostChanged())
  return { dataplane, links, tunnel, loopbackPorts, underlay, watch, ownRoutes }
}

/** Endpoints, what is attached through them, and their names. */
function createEndpointParts(
  common: Common,
  catalogParts: CatalogParts,
  { dataplane, tunnel, ownRoutes }: KernelParts,
  settlePaths: SettlePaths,
) {
  const { cache, contact, unreported, withdrawals: pendingRemovals } = catalogParts
  const former = new FormerAddresses(common)
  const reservations = new Reservations({ ...common, former, contact })
  common.requests.handle("release", (params) => reservations.release(params))
  const offline = { contact, unreported, pendingRemovals, former, reservations }
  const wasTaken = (spec: EndpointSpec): boolean => taken.isOfFormerOwner(spec)
  const endpoints = new EndpointManager({ ...common, ...offline, tunnel, settlePaths, dataplane, wasTaken })
  const upstreams = new HostResolvers(common.clock)
  const names = new NameServers({
    ...common,
    localNetworks: () => dataplane.localNetworks(),
    listen: common.listenForNames,
    synced: common.replica.synced,
    upstreams,
  })
  const searchDomains = () => upstreams.searchDomains()
  const restoredEndpoints = new RestoredEndpoints({ ...common, dataplane })
  const saveCatalog = async () => cache?.flush()
  const taken: TakenEndpoints = new TakenEndpoints({
    ...{ ...common, ...offline, saveCatalog, records: endpoints.allocator.records },
    isInSync: async () => {
      await dataplane.settled()
      return dataplane.health().inSync
    },
    hasWorkload: (workload) => workloads.has(workload),
  })
  const workloads = new WorkloadManager({
    ...{ ...common, endpoints, restoredEndpoints, taken, searchDomains, saveCatalog },
    nodeName: common.identity.name,
    synced: common.replica.synced,
    catchUp: () => catchUp({ ...common, contact }),
  })
  const relays = new Relays({ ...common, restoredEndpoints })
  const guests = new GuestManager({ ...common, endpoints, relays, searchDomains, dataplane })
  const keys = new ServerKeys(common.stateFiles)
  const wireguardRelays = new WireguardRelays({ ...common, relays, keys, dataplane })
  const wireguardClients = new ClientAttach({ ...common, endpoints, wireguardRelays, keys })
  common.requests.handle("handshakes", (endpointIds) => wireguardRelays.handshakes(endpointIds))
  const routeRelays = new RouteRelays({ ...common, endpoints, relays, dataplane, contact, ownRoutes })
  common.requests.handle("routeRelays", (params) => routeRelays.answer(params))
  const secureContainers = new SecureContainers({ ...common, former })
  const hostMemberships = new HostMemberships({ ...common, endpoints, dataplane })
  const attached = {
    workloads,
    guests,
    secureContainers,
    hostMemberships,
    containerLabels: new ContainerLabels(common),
  }
  const connections = new NetworkConnections({ ...common, ...attached, endpoints, taken })
  const containerNames = { containerAliases: new ContainerAliases(common), dnsRedirects: new DnsRedirects(common) }
  return {
    endpoints,
    restoredEndpoints,
    former,
    reservations,
    taken,
    names,
    connections,
    ...{ wireguardRelays, wireguardClients },
    routeRelays,
    ...containerNames,
    ...attached,
  }
}

/** Probes, pings, captures, traces, and the answers to other nodes' requests. */
function createDiagnostics(
  common: Common,
  { dataplane, tunnel, underlay }: KernelParts,
  { names }: EndpointParts,
  { onHealth, findings }: ServiceHealth,
) {
  const { requests, log } = common
  const prober = new Prober({ ...common, requests, onHealth, openWire: (onPacket) => openProbeSocket(onPacket, log) })
  const paths = new Paths({ ...common, prober, tunnel })
  const probes = new ProbeCalls({ ...common, prober, paths })
  const pinger = new Pinger({ ...common, requests, echo: sendEchoRequests })
  const capturer = new Capturer({ ...common, requests, tunnel, start: startCaptureProcess })
  const problems = () => [
    ...kernelProblems({ kernel: dataplane.health() }),
    ...[underlay, paths, names, tunnel].flatMap((part) => part?.problems() ?? []),
  ]
  handleQueries(requests, { ...common, dataplane, tunnel, paths, problems })
  const trace: NodeApi["trace"] = async (request, { tenant, share, hidesHosts }) => {
    const tracer = await import("../agent/trace/tracer.ts")
    return tracer.trace({ ...common, ...scopeOf(common, tenant, share), hidesHosts, findings }, request)
  }
  return { prober, probes, paths, pinger, capturer, requests, trace, ...createFlowParts(common, dataplane) }
}

/** What a request about the tenant works with. */
function scopeOf({ catalog, replica, requests }: Common, tenant: string, share: string) {
  const completeCatalog = async (ids: readonly string[] | null = null) =>
    (await replica.completeCatalog(ids)).of(tenant)
  return { catalog: catalog.of(tenant), completeCatalog, requests: requests.of(share) }
}

function createFlowParts(common: Common, dataplane: DataPlane) {
  const flowRecorder = new FlowRecorder({ ...common, isLocal: (id) => dataplane.localNetwork(id) !== null })
  common.requests.handle("flows", (request) => flowRecorder.answer(request))
  const options = (tenant: string, share: string) => ({ ...common, ...scopeOf(common, tenant, share) })
  const reports = () => import("../agent/flows/reports.ts")
  const flows: NodeApi["flows"] = {
    report: async (query, tenant, share) => (await reports()).flowReport(options(tenant, share), query),
    suggest: async (query, tenant, share) => (await reports()).suggestRules(options(tenant, share), query),
  }
  return { flowRecorder, flows }
}

function createAcknowledger({ nodeId, cluster, catalog, replica, clock }: Common, { dataplane }: KernelParts) {
  // Without them the stream is about to be opened again.
  const hasMembers = () =>
    catalog.publishedServices.size === 0 || [...catalog.publishedNetworks()].every((id) => replica.covers(id))
  return new Acknowledger({
    clock,
    pendingWork: () => dataplane.settled(),
    isInSync: () => hasMembers() && dataplane.hasCurrentRules && dataplane.health().inSync,
    report: (revision) => cluster.reportProgrammed({ nodeId, revision }),
  })
}

/** Reports a batch that all components have applied: to the leader, and as events. */
function acknowledgeBatch(batch: ChangeBatch, { catalog, events }: Common, agent: Agent): void {
  const { acknowledger, withdrawals, containerLabels } = agent
  const changed = batch.changes.flatMap(({ type, value }) => (type === "service" && value?.publish.length ? value : []))
  const published = batch.opening ? [...catalog.publishedNetworks()] : changed.map(({ networkId }) => networkId)
  const paths = published.length > 0 ? awaitPaths(agent, published) : null
  // A host that boots without a server must not open a network again, bring back a removed rule or node, or widen a node.
  const narrows = agent.tunnel?.hasNewLimits || narrowsRules(batch, catalog, agent.dataplane.localNetworks())
  const removesNode = batch.changes.some(({ type, value }) => type === "node" && value === null)
  const saved = narrows || removesNode ? agent.cache?.flush() : null
  acknowledger.applied(batch.revision, [containerLabels.catchingUp, paths, saved ?? null])
  emitCatalogEvents(batch, catalog, events)
  withdrawals.catalogReached(catalog.revision)
  if (batch.opening && withdrawals.size > 0) void withdrawals.send()
}

/** Waits a limited time until this node can forward connections to the nodes of these networks. Never rejects. */
async function awaitPaths({ paths, tunnel }: Agent, networkIds: readonly string[]): Promise<void> {
  // A node that cannot have the tunnel says so in its status.
  await tunnel?.prepare(networkIds).catch(() => {})
  await paths.settle(networkIds)
  await tunnel?.awaitHandshakes(networkIds)
}

/** The node's copy of the catalog, and what it has changed without a server, and its cache on disk. */
function openCatalog(
  { identity, cluster, history, log }: AgentOptions,
  stateFiles: StateFiles,
  {
    isCreating,
    ...callbacks
  }: Pick<CatalogReplicaOptions, "onBatch" | "pendingWork" | "alsoNeeded"> & Pick<LostRecordsOptions, "isCreating">,
) {
  const { nodeId, clusterId } = identity
  const isClient = identity.role === "client"
  const common = { clusterId, stateFiles, cluster, clock: systemClock, log }
  const withdrawals = new PendingRemovals(common)
  const contact = new LeaderContact(systemClock, (): boolean => replica.following)
  const local = {
    nodeId,
    withdraw: (ids: string[]) => withdrawals.add(ids),
    amend: (changes: Change[]) => replica.amend(changes),
  }
  const kept = new KeptRecords(local)
  const unreported = new UnreportedEndpoints({
    ...{ ...common, ...local, kept, contact },
    pendingRemovals: withdrawals,
    waitForRevision: (revision): Promise<void> => replica.waitForRevision(revision),
    knowsTakeovers: (): boolean => nodesWithout(replica.catalog.nodes.values(), "takeovers").length === 0,
    serversKnow: (feature): boolean => serversKnow(replica.catalog.nodes.values(), feature),
  })
  // An embedded store never loses what its own server has seen.
  const mayBeAhead = isClient || history !== undefined
  const lostRecords = mayBeAhead ? new LostRecords({ ...common, ...local, kept, unreported, isCreating }) : undefined
  const replica: CatalogReplica = new CatalogReplica({
    ...{ ...common, ...callbacks, lostRecords, kept },
    isWithdrawn: (id) => withdrawals.has(id),
    epoch: () => identity.recoveryEpoch,
    // Only a client limits its copy to the networks of its endpoints.
    ...(isClient ? { nodeId } : {}),
  })
  const cache = mayBeAhead ? new CatalogCache({ ...common, nodeId }, () => replica.snapshot()) : null
  // A server needs the cache only if its store lacks what the cache has.
  const isNeeded = ({ epoch, position }: CatalogSnapshot) =>
    isClient || (epoch === identity.recoveryEpoch && position !== undefined && !history?.includes(position))
  /** Restores the catalog and the data plane from the cache; false without one. Call it before `replica.start`. */
  const restore = (): boolean => {
    const cached = cache?.load(isNeeded) ?? null
    // The cache may have changes that no server will learn. The impossible epoch forces a full catalog from the server.
    const mayDiffer = withdrawals.isDamaged || unreported.isDamaged
    if (cached) replica.restore(mayDiffer ? { ...cached, epoch: NO_EPOCH } : cached)
    return cached !== null
  }
  return { replica, cache, withdrawals, unreported, contact, lostRecords, restore }
}
