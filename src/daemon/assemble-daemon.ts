/** Connects the agent to the API, the plugins and the cluster. A new component gets its line in `addComponents`. */
import { existsSync, rmSync } from "node:fs"
import { catchUp } from "../agent/cluster-state/catch-up.ts"
import type { Component } from "../agent/components.ts"
import { type DnsListener, openDnsListener } from "../agent/dns/dns-listener.ts"
import { RotationFollower } from "../agent/servers/rotation-follower.ts"
import { followClusterState } from "../agent/servers/server-directory.ts"
import { leaveCluster } from "./leave.ts"
import { goingDownFile, socketPath } from "../agent/host/run-dir.ts"
import { RunDirKeeper } from "../agent/host/run-dir-keeper.ts"
import { requestForwarder } from "../agent/servers/monotonic-reads.ts"
import type { Endpoints, LocalNode, NodeApi } from "../agent/node-api.ts"
import { DirectoryWrites } from "../agent/status/directory-writes.ts"
import { nodeHealth } from "../agent/status/status.ts"
import { StoreWrites } from "../agent/status/store-writes.ts"
import { VtepMonitor } from "../agent/underlay/vtep-monitor.ts"
import type { IntactRecords } from "../agent/workload/load-records.ts"
import { RemoteWorkloads } from "../agent/workload/remote-workloads.ts"
import { createApp } from "../api/app.ts"
import { Audit } from "../api/audit.ts"
import { catalogLookup } from "../api/consul/catalog/lookup.ts"
import { watchingChanges } from "../api/failed-changes.ts"
import { answerForwarded } from "../api/forward.ts"
import type { HttpAddress } from "../api/http-address.ts"
import { type ApiListener, listenTcp } from "../api/http-listeners.ts"
import type { Application } from "../api/request-context.ts"
import { serveOtherNodes } from "../api/workload-actions.ts"
import { VERSION } from "../base/version.ts"
import { lastBackup } from "../cluster/backups/last-backup.ts"
import type * as OwnLab from "../lab/faults/own-lab.ts"
import { withFaultsOfPings } from "./lab-pinger.ts"
import { withFaults } from "../lab/faults/trace-faults.ts"
import { OWN_NETWORK } from "../linux/namespaces.ts"
import { systemClock as clock, systemRandom as random } from "../linux/system-clock.ts"
import { canonicalIp } from "../model/addresses/ip.ts"
import { downgradeBlockers } from "../model/versions/downgrade.ts"
import { servesFamily } from "../model/nodes/node-addresses.ts"
import { cniRoute } from "../plugins/cni/commands.ts"
import { compiledProgram } from "../linux/self-command.ts"
import { pluginLinks } from "../plugins/containers/plugin-links.ts"
import { CniStatus } from "../plugins/cni/cni-status.ts"
import { CNI_FILES, INTEGRATIONS, PODMAN_FILES } from "../plugins/containers/integrations.ts"
import { isInstalled, startNetworkFilesSync } from "../plugins/containers/network-files.ts"
import { OptionWarnings } from "../plugins/containers/options/option-warnings.ts"
import { storedSubnets } from "../plugins/containers/stored-subnets.ts"
import { lastDockerRoot, startDockerPlugin } from "../plugins/docker/plugin.ts"
import { containerManagers } from "../plugins/followed/container-managers.ts"
import { FollowedContainers } from "../plugins/followed/followed-containers.ts"
import { ociRoute } from "../plugins/oci/route.ts"
import { podmanRoute } from "../plugins/podman/commands.ts"
import { MixedNetworks } from "../plugins/podman/mixed-networks.ts"
import { PodmanStorage } from "../plugins/podman/podman-storage.ts"
import { RenamedContainers } from "../plugins/podman/renamed-containers.ts"
import { removedPodmanContainers } from "../plugins/podman/removed-containers.ts"
import { LabListener } from "../ui/lab-listener.ts"
import { pageRoutes } from "../ui/routes.ts"
import { ApiSocket } from "./api-socket.ts"
import { type Agent, assembleAgent } from "./assemble-agent.ts"
import { backupAge } from "./backup/backup-age.ts"
import { BackupScheduler, saveInChild } from "./backup/backup-schedule.ts"
import type { ClusterAccess } from "./cluster-access.ts"
import { clusterSync, secureDefault } from "./cluster-sync.ts"
import { NodeFactsReporter } from "./node-facts-reporter.ts"
import { type Host, warnAboutEgressSubnet } from "./prepare-host.ts"
import { restoreWarnings } from "./restore/restored-access.ts"
import { disconnectRemovedNodes } from "./server/removed-nodes.ts"
import { ServerMovedNotifier } from "./server/server-moved-notifier.ts"
import { auditTakeovers } from "./audit/audit.ts"
import { gatewayListener } from "./gateway-listener.ts"
import type { Startup } from "./startup.ts"
import { ConsulGateways } from "../api/consul/gateway/consul-gateways.ts"

/** The results of the earlier steps of the start. */
interface Opened extends Startup, Host, ClusterAccess {
  afterLeaving: () => void
  intactRecords: IntactRecords
  /** The code for a lab's faults, which only a lab host loads; null on other hosts. */
  ownLab: typeof OwnLab | null
}
/** Everything that the daemon's components are created from. */
type Parts = Opened & { agent: Agent; node: LocalNode }

/**
 * Creates the agent and the daemon's other remaining components, and adds them to `opened.components`. The plugins and
 * the peer listener begin to serve at once.
 */
export function assembleDaemon(opened: Opened): NodeApi {
  const { options, components, identity, kernel, cluster, connectServer, intactRecords } = opened
  const { runDir, dataDir, egressSubnet, outsideTargets, routeProbes, isService, fallback, log } = options
  const onHost = {
    storedSubnets: () => storedSubnets(lastDockerRoot(dataDir)),
    listenForNames: gatewayListener(log),
    intactRecords,
  }
  const labFaults = opened.ownLab?.faultKeeper(clock, log) ?? null
  const agentOptions = { identity, runDir, dataDir, kernel, cluster, connectServer, egressSubnet, fallback, log }
  const afterAttach = () => labFaults?.repair()
  const hasInjectedFaults = () => labFaults?.hasWorkloadFaults() ?? false
  const ofServer = { store: opened.server?.store, history: opened.server?.history }
  const agent = assembleAgent(
    { ...agentOptions, ...onHost, ...ofServer, outsideTargets, routeProbes, isService, afterAttach, hasInjectedFaults },
    components,
  )
  components.add({ labFaults })
  opened.server?.serveLinks(agent.links)
  return addComponents({ ...opened, agent, node: localNode(opened, agent) })
}

function addComponents(parts: Parts): NodeApi {
  const { options, components, agent, node, kernel, server, isLabHost } = parts
  const { log, docker = null, secureByDefault } = options
  const socket = socketPath(options.runDir)
  const plugins = { ...agent, node, kernel, log, usable: agent.replica.usable }
  const followed = new FollowedContainers({ ...plugins, managers: containerManagers(docker, plugins.containerLabels) })
  const podman = { ...plugins, nodeId: node.id, clusterState: node.clusterState, clock, storage: new PodmanStorage() }
  const backups = backupScheduler(parts)
  // A lab host does not check the CNI files, because it shares them with the real machine.
  const cni = isLabHost ? null : new CniStatus(node.clusterState, () => isInstalled(CNI_FILES))
  const nodeApi = nodeApiOf(parts, followed, backups, cni)
  const { app, audit, labPage, optionWarnings, writes } = createApi(parts, nodeApi)
  const observed = server?.observed ?? null
  const facts = new NodeFactsReporter({ ...options, ...parts, peerPort: parts.bind.port, observed, clock })
  const httpListener = parts.http && apiListener(parts, app, parts.http, "--http")
  const httpsListener = parts.https && apiListener(parts, app, parts.https, "--https")
  const socketListener = new ApiSocket(app, socket)
  components.add({
    audit,
    auditedTakeovers: auditTakeovers(audit, node),
    workloadTasks: serveOtherNodes(nodeApi, { requests: agent.requests, audit, clock }),
    labPage,
    ...writes,
    restoreWarnings: server && restoreWarnings(server.store, node.clusterState, clock),
    removedNodes: server && disconnectRemovedNodes(node.clusterState, server.disconnect),
    // A lab host does not touch the container runtimes' files, because it shares them with the real machine.
    pluginLinks: isLabHost ? null : pluginLinks(INTEGRATIONS, compiledProgram(), log),
    networkFiles: isLabHost ? null : startNetworkFilesSync({ ...plugins, integrations: INTEGRATIONS, socket }),
    cni,
    docker: startDockerPlugin({ ...plugins, memberWithdrawals: agent.serviceHealth.memberWithdrawals, socket: docker }),
    podman: new MixedNetworks(podman),
    renamedContainers: isLabHost ? null : new RenamedContainers(podman),
    followed,
    optionWarnings,
    removedContainers: removedPodmanContainers({ ...plugins, clock }),
    ...addressMonitors(parts, facts),
    clusterSync: clusterSync({ ...parts, facts, log }),
    facts,
    secureDefault: secureByDefault === undefined ? null : secureDefault(secureByDefault, node, clock, log),
    egressSubnet: { start: () => warnAboutEgressSubnet(options, parts) },
    consulGateways: consulGateways(parts, app),
    registryDns: parts.dns && listening(() => listenForRegistryNames(app, node.name, parts.dns!)),
    // The TCP listeners start before the Unix socket, because the daemon counts as ready once that accepts requests.
    httpListener,
    httpsListener,
    rotation: rotationFollower(parts, [httpListener, httpsListener]),
    socketListener,
    runDirKeeper: runDirKeeper(parts, socketListener),
    backups,
    backupAge: server && backupAge({ store: server.store, clusterState: node.clusterState, clock, isLabHost }),
    // This component is last, so it is closed first, while all the components that it needs still run.
    goingDown: {
      // Remove a marker file that a killed command has left behind.
      start: () => rmSync(goingDownFile(options.runDir), { force: true }),
      close: () =>
        existsSync(goingDownFile(options.runDir)) ? agent.serviceHealth.memberWithdrawals.withdrawNode() : undefined,
    },
  })
  return nodeApi
}

function consulGateways({ node, kernel, agent }: Parts, app: Application): ConsulGateways {
  const { id: nodeId, clusterState } = node
  const localNetworks = () => agent.dataplane.networks.ids()
  return new ConsulGateways({ nodeId, clusterState, kernel, clock, app, flows: agent.flowRecorder, localNetworks })
}

function runDirKeeper({ options, lock, kernel, agent }: Parts, socket: ApiSocket): RunDirKeeper {
  const state = [
    () => kernel.saved.restore(),
    () => agent.workloads.restoreRecords(),
    () => agent.workloads.lifecycle.restoreEtcFiles(),
  ]
  return new RunDirKeeper({ ...options, clock, lock, state, socket: () => socket.restore() })
}

function localNode({ identity, cluster, server, link }: Opened, agent: Agent): LocalNode {
  const { replica, contact, registry } = agent
  return {
    id: identity.nodeId,
    name: identity.name,
    role: identity.role,
    kvPrefix: identity.kvPrefix,
    version: VERSION,
    cluster,
    clusterState: replica.clusterState,
    completeClusterState: (networkIds) => replica.completeClusterState(networkIds),
    waitForRevision: (revision) => replica.waitForRevision(revision),
    catchUp: () => catchUp({ cluster, replica, contact, clock }),
    store: server?.store ?? null,
    server: server?.localServer ?? null,
    forwardRequest: requestForwarder(link, clock),
    registry,
    findings: agent.serviceHealth.findings,
  }
}

function nodeApiOf(
  parts: Parts,
  followed: FollowedContainers,
  backups: BackupScheduler | null,
  cni: CniStatus | null,
): NodeApi {
  const { agent, node, afterLeaving } = parts
  const { connections, workloads, dataplane, tunnel, paths, events, probes, capturer, flows } = agent
  const endpoints: Endpoints = {
    attach: (spec) => {
      if (spec.wireguard) return agent.wireguardClients.attach(spec.wireguard, spec)
      if (spec.host || spec.expose?.length) return agent.hostAttachments.attach(spec)
      if (spec.tap !== undefined) return agent.guests.attach(spec.tap, spec)
      return spec.container === undefined ? agent.endpoints.attach(spec) : followed.attach(spec.container, spec)
    },
    detach: (reference, tenant) =>
      agent.clientNamespaces.removing(reference, () => agent.endpoints.detach(reference, tenant)),
    awaitOtherNodes: (changed, revision) => agent.endpoints.allocator.records.awaitOtherNodes(changed, revision),
    attachProblems: async (endpoint) => [
      ...(await agent.endpoints.allocator.unconfirmed.takeProblems([endpoint])),
      ...agent.hostAttachments.attachProblems(endpoint),
      ...(await agent.labelRules.attachProblems(
        node.clusterState.endpointsOfWorkloadOn(node.id, endpoint.workload, endpoint.tenant),
      )),
      ...agent.wireguardClients.attachProblems(endpoint),
    ],
  }
  const sections = () => ({
    kernel: dataplane.health(),
    tunnel: tunnel?.view(),
    paths: paths.views(),
    dns: parts.options.dns,
    cni: cni?.view(),
    ...(backups && { backup: { newest: backups.newest() } }),
    lastBackup: node.store ? lastBackup(node.store)?.time : undefined,
    downgradeBlockers: downgradeBlockers([
      ...agent.downgradeGuard.newerUses(),
      ...(parts.https ? [{ needs: "0.5.0", what: "the option --https of this node" }] : []),
    ]),
  })
  const health = nodeHealth({ ...parts, sections, requests: agent.requests, peerCauses: agent.peerCauses })
  const leave = async () => {
    const warnings = await leaveCluster(node, agent)
    afterLeaving()
    return warnings
  }
  const faultsOfOwnLab = parts.ownLab?.faultsOfOwnLab ?? (() => [])
  const sites = () => parts.ownLab?.sitesOfOwnLab()
  const trace: NodeApi["trace"] = async (request, scope) =>
    withFaults(await agent.trace(request, scope), faultsOfOwnLab(), node.clusterState.of(scope.tenant), sites())
  const pinger = withFaultsOfPings(agent.pinger, faultsOfOwnLab, () => node.clusterState, sites)
  const diagnostics = { health, events, paths, probes, pinger, capturer, trace, flows, requests: agent.requests }
  const { staleBackupNeedsSocket } = parts.options
  const remoteWorkloads = new RemoteWorkloads({
    ...diagnostics,
    nodeId: node.id,
    clusterState: node.clusterState,
    clock,
    random,
  })
  const ofWorkloads = { endpoints, connections, workloads, remoteWorkloads }
  return {
    node,
    ...ofWorkloads,
    localNetworks: dataplane.networks,
    publishedPorts: dataplane.publishedPorts,
    tunnel,
    ...diagnostics,
    staleBackupNeedsSocket,
    leave,
  }
}

/** Creates the HTTP application. From this call on, a server answers requests that other nodes forward. */
function createApi({ options, agent, kernel, node, server, http, https, auditOutputs }: Parts, nodeApi: NodeApi) {
  const { log, consul, docker } = options
  const audit = new Audit({ ...auditOutputs, node: node.name })
  const labPage: LabListener = new LabListener({ fetch: (request, bindings) => app.fetch(request, bindings) })
  const page = pageRoutes({ http, https, lab: labPage, requests: agent.requests, now: () => clock.now() })
  const hasRuntime = (name: string) => (name === "podman" ? isInstalled(PODMAN_FILES) : existsSync(docker ?? ""))
  const optionWarnings = new OptionWarnings({
    nodeId: node.id,
    clusterState: node.clusterState,
    stateFiles: agent.stateFiles,
    hasRuntime,
  })
  const containers = { ...agent, kernel, node, optionWarnings, log }
  const pluginRoutes = [cniRoute(containers), podmanRoute(containers), ociRoute(containers), ...page]
  const hasStopped = () => Boolean(node.server?.status().failure)
  const writes = {
    storeWrites: new StoreWrites({ ...node, clock, hasStopped }),
    directories: new DirectoryWrites({ ...options, clock }),
  }
  const routes = createApp(nodeApi, { log, consul: { ...consul, dns: options.dns }, audit, pluginRoutes })
  const app = watchingChanges(routes, () => {
    writes.storeWrites.suspect()
    writes.directories.suspect()
  })
  server?.serve(answerForwarded.bind(null, app), audit)
  return { app, audit, labPage, optionWarnings, writes }
}

async function listenForRegistryNames(app: Application, nodeName: string, { hostname, port }: HttpAddress) {
  const { RegistryDns } = await import("../api/consul/registry-dns.ts")
  const { answer } = new RegistryDns(catalogLookup(app, nodeName), clock)
  return openDnsListener({ netns: OWN_NETWORK, address: hostname, port, answer, clock })
}

type Listener = Pick<ApiListener | DnsListener, "close">

function listening(listen: () => Listener | Promise<Listener>): Component {
  let listener: Listener | undefined
  return {
    async start() {
      listener = await listen()
    },
    close: () => listener?.close(),
  }
}

/**
 * Returns the component for one TCP listener of the API. Its `useCertificate` reopens a TLS listener if the node's
 * certificate has changed, because Bun cannot replace the certificate of an open listener.
 */
function apiListener(
  { identity, options }: Parts,
  app: Application,
  address: HttpAddress,
  option: "--http" | "--https",
) {
  const usesTls = option === "--https" || !address.loopback
  let certPem: string | null = null
  const listener = listening(() => {
    // The chain includes the authority, so that a remote command can find it by the fingerprint in its token.
    const tls = usesTls ? { cert: identity.certPem + identity.caPem, key: identity.keyPem } : undefined
    const opened = listenTcp(app, address, { tls, requiresToken: usesTls || options.httpRequiresToken, option })
    certPem = identity.certPem
    return opened
  })
  const useCertificate = async () => {
    if (!usesTls || certPem === identity.certPem) return
    await listener.close?.()
    await listener.start?.()
  }
  return { ...listener, useCertificate }
}

function rotationFollower(parts: Parts, apis: ({ useCertificate(): Promise<void> } | null)[]): RotationFollower {
  const { options, identity, node, server, dialled } = parts
  return new RotationFollower({
    identity,
    dataDir: options.dataDir,
    clusterState: node.clusterState,
    cluster: node.cluster,
    useCredentials: async () => {
      server?.useCredentials()
      for (const api of apis) await api?.useCertificate()
    },
    recheckConnections: () => {
      dialled.recheck()
      server?.sockets.recheck()
    },
    clock,
    log: options.log,
  })
}

/** Returns the scheduler of backups, or null if none are configured. Only servers save scheduled backups. */
function backupScheduler({ options: { backups, runDir, log }, identity, server }: Parts): BackupScheduler | null {
  if (!backups || !server) return null
  return new BackupScheduler({
    ...backups,
    clusterId: identity.clusterId,
    isLeader: () => server.localServer.status().role === "leader",
    save: (path, seal) => saveInChild(path, seal, socketPath(runDir)),
    clock,
    log,
  })
}

/**
 * Reports a changed VTEP address to the cluster. Connections from the old address are dead: a client reconnects at
 * once, and a server notifies its clients, which would notice only after a timeout.
 */
function addressMonitors(parts: Parts, facts: NodeFactsReporter): Record<string, Component | null> {
  const { options, kernel, agent, node, link, announcement, address, bind } = parts
  const { server, clusterState } = node
  const isLeader = () => server?.status().role === "leader"
  const movedNotifier = server && new ServerMovedNotifier({ clusterState, isLeader, port: bind.port, clock })
  // After a restore, announce this server's address: the clients may know only the address of the lost server.
  if (movedNotifier && options.restore) void agent.synced.then(() => movedNotifier.moved())
  const vtep = new VtepMonitor({
    kernel,
    advertise: options.advertise && (canonicalIp(options.advertise) ?? options.advertise),
    address,
    clock,
    log: options.log,
    canUseFamily: (family) =>
      options.fallback !== false && servesFamily([...clusterState.nodes.values()], node.id, family),
    onRenumbered: () => {
      link?.reconnect()
      movedNotifier?.moved()
    },
    report: (now) => {
      announcement.address = now
      return facts.changeAddress(now)
    },
  })
  agent.watch.onHostChange(() => vtep.check())
  agent.watch.onHostChange(() => facts.addressesMayHaveChanged())
  return { movedNotifier, vtep, directory: followClusterState(parts.directory, clusterState, parts.identity) }
}
