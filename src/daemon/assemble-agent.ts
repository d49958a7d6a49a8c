/** Creates the components of a node's agent and connects them. */
import { BootGuardRecord } from "../agent/endpoints/boot-guard.ts"
import { BOOT_GUARD_PATH } from "../agent/host/unit-names.ts"
import { Acknowledger } from "../agent/cluster-state/acknowledger.ts"
import { Restrictions } from "../agent/cluster-state/restrictions.ts"
import { ForeignRecords } from "../agent/cluster-state/foreign-records.ts"
import { Checker } from "../agent/checks/checker.ts"
import { Components } from "../agent/components.ts"
import { trackedConnections } from "../agent/dataplane/services/tracked-connections.ts"
import { unsafeRouters } from "../agent/endpoints/unsafe-routers.ts"
import { emitClusterStateEvents, EventBus } from "../agent/events/event-bus.ts"
import { ForwardingMonitor } from "../agent/forwarding/forwarding-monitor.ts"
import type { WorkloadManager } from "../agent/workload/workload-manager.ts"
import { HostProber } from "../agent/forwarding/host-prober.ts"
import { ProbeIds } from "../agent/forwarding/probe-tools.ts"
import { UserRules } from "../agent/forwarding/user-rules.ts"
import { downgradeGuard } from "../agent/host/downgrade-guard.ts"
import { hasMark } from "../agent/host/identity.ts"
import { StateFiles } from "../agent/host/state-file.ts"
import { QueuedCauseSearch } from "../agent/observations/cause-search.ts"
import { LocalRegistry } from "../agent/registry/local-registry.ts"
import { NodeRequests } from "../agent/requests/node-requests.ts"
import { LabelServices } from "../agent/services/label-services.ts"
import { ServiceReporter } from "../agent/services/service-reporter.ts"
import { hostProblems } from "../agent/status/host-problems.ts"
import { readTraffic, trafficMeasures } from "../agent/traffic/traffic.ts"
import { messageOf, OvlError } from "../base/errors.ts"
import { loopDelay } from "../linux/loop-delay.ts"
import { systemClock, systemRandom } from "../linux/system-clock.ts"
import type { ChangeBatch } from "../model/cluster-state.ts"
import { ServiceTracker } from "../model/services/tracker.ts"
import { kindOf } from "../model/endpoints/endpoint-kind.ts"
import { localName } from "../model/workloads/workload-name.ts"
import type { AgentOptions, Common } from "./agent-options.ts"
import { type ClusterStateParts, openClusterState } from "./assemble-cluster-state.ts"
import { createDiagnostics, type DiagnosticParts } from "./assemble-diagnostics.ts"
import { createEndpointParts, type EndpointParts } from "./assemble-endpoints.ts"
import { createKernelParts, type KernelParts, repairsAreOff } from "./assemble-kernel.ts"
import { assembleServiceHealth } from "./assemble-services.ts"

type CheckParts = ReturnType<typeof createCheckParts>
type ServiceHealth = ReturnType<typeof assembleServiceHealth>

export interface Agent extends ClusterStateParts, KernelParts, EndpointParts, DiagnosticParts, CheckParts {
  acknowledger: Acknowledger
  components: Components
  events: EventBus
  serviceHealth: ServiceHealth
  stateFiles: StateFiles
  /** Resolves when the cluster state has been received for the first time. A large node removes what has gone later. */
  synced: Promise<void>
}

/** Creates the agent and adds its components to `components`. The caller starts them, and then the replica. */
export function assembleAgent(options: AgentOptions, components = new Components(options.log)): Agent {
  const { identity, log } = options
  const { nodeId, clusterId } = identity
  const events = new EventBus(systemClock, log, identity.name)
  const stateFiles = new StateFiles(options.dataDir, systemClock, log)
  stateFiles.start()
  const clusterStateParts = openClusterState(options, stateFiles, {
    onBatch: (batch, source) => {
      if (batch.changes.some(({ type }) => type !== "alive")) loopDelay.sample()
      serviceHealth.track(batch)
      components.applyBatch(batch, source)
      const restricts = agent.cache !== null && restrictions.follow(batch)
      if (source === "cluster") acknowledgeBatch(batch, common, agent, { restricts })
    },
    pendingWork: (): Promise<unknown> | null => agent.dataplane.settled(),
    isCreating: (id): boolean => agent.endpoints.isCreating(id),
    alsoNeeded: (): string[] => agent.reservations.networks(),
  })
  const { replica } = clusterStateParts
  const { clusterState, synced } = replica
  const restrictions = new Restrictions({ clusterState, nodeId })
  const sources = { clock: systemClock, random: systemRandom }
  const serviceTracker = new ServiceTracker(clusterState, {
    verdictOf: (id) => serviceHealth.findings.verdictOf(id),
    reachOf: (endpoint) => serviceHealth.findings.reachOf(endpoint),
    blockedFamiliesOf: (endpoint) => serviceHealth.findings.blockedFamiliesOf(endpoint),
    mayBeOutdated: (endpoint) => serviceHealth.findings.mayBeOutdated(endpoint),
  })
  const probeIds = new ProbeIds(systemRandom)
  const context = {
    ...options,
    ...sources,
    nodeId,
    clusterId,
    replica,
    clusterState,
    serviceTracker,
    events,
    stateFiles,
    causes: new QueuedCauseSearch({ ...options, ...sources }),
    probeIds,
    hostProber: new HostProber({ ...options, ...sources, probeIds }),
  }
  const common: Common = { ...context, requests: new NodeRequests(context), fallback: options.fallback ?? true }
  const kernelParts = createKernelParts(common, {
    onReconciled: () => {
      const warn = (error: unknown) =>
        log.warn("endpoint removals not reported yet, will retry", { why: messageOf(error) })
      if (clusterState.revision > 0) agent.endpoints.withdrawVanished(false).catch(warn)
      agent.guests.check()
      agent.clientNamespaces.check()
      agent.routerNamespaces.check()
      agent.names.check()
      components.networksChanged()
    },
    onRenamed: (id, before, after) => void agent.endpoints.recordRename(id, before, after),
    onAttached: () => {
      components.networksChanged()
      return options.afterAttach?.()
    },
    askDaemons: (nodeIds) => agent.requests.answering(nodeIds),
  })
  const endpointParts = createEndpointParts(
    common,
    clusterStateParts,
    kernelParts,
    (ids): Promise<void> => agent.paths.settle(ids),
    {
      leaveServices: (endpoints): Promise<() => void> => serviceHealth.memberWithdrawals.withdrawWorkload(endpoints),
      pauseChanged: (endpoints): Promise<void> => serviceHealth.memberWithdrawals.pauseChanged(endpoints),
    },
  )
  const checkParts = createCheckParts(common)
  endpointParts.workloads.watchRestricted(checkParts.downgradeGuard.restrictedChanged)
  const serviceHealth: ServiceHealth = assembleServiceHealth(common, {
    stateFiles,
    dataplane: kernelParts.dataplane,
    checker: checkParts.checker,
    workloads: endpointParts.workloads,
    contact: clusterStateParts.contact,
    components,
    canReceive: (address) => agent.prober.canReceive(address),
  })
  const diagnostics = createDiagnostics(common, kernelParts, endpointParts, serviceHealth, components)
  const agent: Agent = {
    ...clusterStateParts,
    ...kernelParts,
    ...endpointParts,
    ...diagnostics,
    ...checkParts,
    serviceHealth,
    acknowledger: createAcknowledger(common, kernelParts),
    components,
    events,
    stateFiles,
    synced,
  }
  addComponents(common, agent)
  void synced.then(() => components.clusterStateSynced())
  return agent
}

/**
 * Adds the components in the order in which they receive each batch of changes to the cluster state: the kernel first,
 * then DNS, then what builds on both.
 */
function addComponents(common: Common, agent: Agent): void {
  const { components, cache, guests, replica } = agent
  const { clusterState, nodeId } = common
  components.add({
    cache: cache && {
      applyBatch: ({ snapshot, changes }) => (snapshot || changes.length > 0 ? cache.changed() : undefined),
      close: () => cache.close(),
    },
    downgradeGuard: agent.downgradeGuard,
    // The TLS links are closed after the tunnel, whose last pass may open a link.
    links: agent.links,
    tunnel: agent.tunnel,
    // The loopback port proxy is closed after the data plane, whose last write of the rules may update the proxy.
    loopbackPorts: agent.loopbackPorts,
    dataplane: agent.dataplane,
    watch: repairsAreOff() ? null : agent.watch,
    trackedConnections: trackedConnections(common, () => agent.dataplane.networks.ids()),
    // The learnt addresses are closed after the flow recorder, whose last reading renews them.
    learntAddresses: agent.learntAddresses,
    flowRecorder: agent.flowRecorder,
    egressLookups: agent.egressLookups,
    outsideNames: agent.outsideNames,
    zones: agent.zones,
    names: agent.names,
    containerAliases: agent.containerAliases,
    containerLabels: agent.containerLabels,
    dnsRedirects: common.listenForNames && agent.dnsRedirects,
    guests,
    serverConfigs: agent.serverConfigs,
    clientNamespaces: agent.clientNamespaces,
    clientExpiry: agent.clientExpiry,
    routerNamespaces: agent.routerNamespaces,
    secureContainers: agent.secureContainers,
    endpoints: agent.endpoints,
    hostAttachments: agent.hostAttachments,
    bootGuard: common.isService ? new BootGuardRecord(common, BOOT_GUARD_PATH) : null,
    unsafeRouters: unsafeRouters(common),
    restoredEndpoints: agent.restoredEndpoints,
    taken: agent.taken,
    lostAttachments: agent.lostAttachments,
    workloads: agent.workloads,
    foreignRecords: createForeignRecords(common, agent),
    checker: agent.checker,
    ...agent.serviceHealth.components,
    labelRules: agent.labelRules,
    labelServices: new LabelServices(common),
    registry: agent.registry,
    underlay: agent.underlay,
    prober: agent.prober,
    pinger: agent.pinger,
    capturer: agent.capturer,
    paths: agent.paths,
    bridges: agent.bridges,
    interfaces: { problems: () => interfaceProblems(agent.dataplane, agent.workloads) },
    hostProber: common.hostProber,
    forwarding: createForwardingMonitor(common, agent),
    userRules: createUserRules(common, agent),
    peerCauses: agent.peerCauses,
    serviceReporter: new ServiceReporter(common),
    unusedTaps: common.listenForNames && { clusterStateSynced: () => guests.removeUnused() },
    unusedClientNamespaces: common.listenForNames && {
      clusterStateSynced: () => agent.clientNamespaces.removeUnused(),
    },
    traffic: { measures: () => trafficMeasures(readTraffic({ clusterState, nodeId })) },
    host: { problems: hostProblems(common.identity, common.clock) },
    damagedFiles: agent.stateFiles.damaged,
    withdrawals: agent.withdrawals,
    lostRecords: agent.lostRecords,
    lossReporter: agent.lossReporter,
    contact: agent.contact,
    unreported: agent.unreported,
    former: agent.former,
    reservations: agent.reservations,
    acknowledger: agent.acknowledger,
    replica: { close: () => replica.close() },
  })
}

function createForwardingMonitor(common: Common, { dataplane, watch }: KernelParts): ForwardingMonitor {
  const monitor = new ForwardingMonitor({ ...common, dataplane })
  watch.onForeignChange(() => monitor.hostChanged())
  return monitor
}

function createUserRules({ kernel }: Common, { stateFiles }: Agent): UserRules {
  const rules = new UserRules(stateFiles)
  kernel.watchUserRules((reading) => rules.follow(reading))
  return rules
}

function createForeignRecords(common: Common, agent: Agent): ForeignRecords {
  const erasers = [
    agent.workloads.removeOfLostTenants,
    () => agent.cache?.save(),
    () => agent.unreported.save(),
    () => agent.learntAddresses.forgetEndedWorkloads(),
    () => agent.stateFiles.damaged.eraseTenants(),
    ...[agent.taken, agent.lostAttachments, agent.reservations, agent.flowRecorder, agent.serverConfigs].map(
      (part) => () => part.forgetRemovedNetworks(),
    ),
  ]
  const records = new ForeignRecords({ ...common, synced: agent.synced, erasers })
  const hasWireguard = () => agent.tunnel?.hasWireguard() ?? true
  common.requests.handle("erase", async () => ({ failure: await records.erase(), hasWireguard: hasWireguard() }))
  common.requests.handle("endTenant", async ({ revision }) => {
    await common.replica.waitForRevision(revision)
    await agent.workloads.removeOfLostTenants()
    const [left] = agent.workloads.recordsOfLostTenants()
    const failure = left ? `it still has the workload ${localName(left)}` : await records.erase()
    if (failure !== null) throw new OvlError("records_not_erased", failure)
    return null
  })
  return records
}

/**
 * Creates the health checker, this node's Consul registry, and the guard against a downgrade to a version that would
 * not check the registry's entries.
 */
function createCheckParts(common: Common) {
  const checker = new Checker(common.clock)
  const guard = downgradeGuard({ ...common, hasRegistrations: (): boolean | undefined => registry.hasEntries })
  const mayHaveEntries = hasMark(common.identity, "records")
  const registry = new LocalRegistry({ ...common, checker, mayHaveEntries, onStored: guard.registryChanged })
  return { checker, registry, downgradeGuard: guard }
}

function createAcknowledger({ nodeId, cluster, clusterState, replica, clock }: Common, { dataplane }: KernelParts) {
  // The node is in sync only if its cluster state includes the networks of all published services. If one is missing,
  // the change stream is about to be opened again.
  const hasMembers = () =>
    clusterState.publishedServices.size === 0 || [...clusterState.publishedNetworks()].every((id) => replica.covers(id))
  return new Acknowledger({
    clock,
    pendingWork: () => dataplane.settled(),
    isInSync: () => hasMembers() && dataplane.hasCurrentRules && dataplane.health().inSync,
    report: (revision) => cluster.reportProgrammed({ nodeId, revision }),
  })
}

/**
 * Reports a batch that all components have applied: to the leader, and as events. If the batch restricts access, the
 * report to the leader waits until the cluster state is saved.
 */
function acknowledgeBatch(
  batch: ChangeBatch,
  { clusterState, events }: Common,
  agent: Agent,
  { restricts }: { restricts: boolean },
): void {
  const { acknowledger, withdrawals, containerLabels } = agent
  const changed = batch.changes.flatMap(({ type, value }) => (type === "service" && value?.publish.length ? value : []))
  const published = batch.opening ? [...clusterState.publishedNetworks()] : changed.map(({ networkId }) => networkId)
  const paths = published.length > 0 ? awaitPaths(agent, published) : null
  const saved = restricts || agent.tunnel?.hasNewLimits ? agent.cache?.saveOrDelete() : null
  // After a start from the disk, the reconcile that removes what has gone is requested only when `synced` resolves.
  const synced = batch.opening ? agent.synced : null
  const limited = agent.tunnel?.hasNewLimits ? agent.tunnel.reconciled() : null
  acknowledger.applied(batch.revision, [containerLabels.catchingUp, paths, saved ?? null, synced, limited])
  emitClusterStateEvents(batch, clusterState, events)
  withdrawals.clusterStateReached(clusterState.revision)
  if (batch.opening && withdrawals.size > 0) void withdrawals.send()
}

/** Waits a limited time until this node can forward connections to the nodes of these networks. Never rejects. */
async function awaitPaths({ paths, tunnel }: Agent, networkIds: readonly string[]): Promise<void> {
  // Ignore a failure here: a node that cannot set up the tunnel reports that in its status.
  await tunnel?.prepare(networkIds).catch(() => {})
  await paths.settle(networkIds)
  await tunnel?.awaitHandshakes(networkIds)
}

/** Only the workloads of `ovl run` have a state here. The endpoint of a stopped container has no namespace. */
function interfaceProblems(dataplane: KernelParts["dataplane"], workloads: Pick<WorkloadManager, "isRunning">) {
  return dataplane.unusable.warnings(
    (endpoint) =>
      kindOf(endpoint) !== "workload" || workloads.isRunning({ name: endpoint.workload, tenant: endpoint.tenant }),
  )
}
