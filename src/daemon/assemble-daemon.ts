/** Connects the agent to the API, the plugins and the cluster. A new component gets its line in `addComponents`. */
import { existsSync, rmSync } from "node:fs"
import { catchUp } from "../agent/catalog/catch-up.ts"
import type { Component } from "../agent/components.ts"
import { type DnsListener, openDnsListener } from "../agent/dns/dns-listener.ts"
import { RotationFollower } from "../agent/servers/rotation-follower.ts"
import { followCatalog } from "../agent/servers/server-directory.ts"
import { leaveCluster } from "./leave.ts"
import { goingDownFile, socketPath } from "../agent/host/run-dir.ts"
import { requestForwarder } from "../agent/servers/monotonic-reads.ts"
import type { Endpoints, LocalNode, NodeApi } from "../agent/node-api.ts"
import { nodeHealth } from "../agent/status/status.ts"
import { VtepMonitor } from "../agent/underlay/vtep-monitor.ts"
import { RemoteWorkloads } from "../agent/workload/remote-workloads.ts"
import { createApp } from "../api/app.ts"
import { Audit } from "../api/audit.ts"
import { catalogLookup } from "../api/consul/catalog/lookup.ts"
import { answerForwarded } from "../api/forward.ts"
import type { HttpAddress } from "../api/http-address.ts"
import { type ApiListener, listenTcp, listenUnix } from "../api/http-listeners.ts"
import type { Application } from "../api/request-context.ts"
import { serveOtherNodes } from "../api/workload-actions.ts"
import { VERSION } from "../base/version.ts"
import { faultKeeper, faultsOfOwnLab } from "../lab/faults/own-lab.ts"
import { withFaultsOfPings } from "./lab-pinger.ts"
import { withFaults } from "../lab/faults/trace-faults.ts"
import { OWN_NETWORK } from "../linux/namespaces.ts"
import { systemClock as clock, systemRandom as random } from "../linux/system-clock.ts"
import { canonicalIp } from "../model/addresses/ip.ts"
import { servesFamily } from "../model/node-addresses.ts"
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
import { type Agent, assembleAgent } from "./assemble-agent.ts"
import { BackupScheduler, saveInChild } from "./backup/backup-schedule.ts"
import type { Membership } from "./cluster-access.ts"
import { clusterSync, secureDefault } from "./cluster-sync.ts"
import { NodeFactsReporter } from "./node-facts-reporter.ts"
import { type Host, warnAboutEgressSubnet } from "./prepare-host.ts"
import { restoreWarnings } from "./restore/restored-access.ts"
import { disconnectRemovedNodes } from "./server/removed-nodes.ts"
import { ServerMovedNotifier } from "./server/server-moved-notifier.ts"
import { auditTakeovers } from "./audit/audit.ts"
import { gatewayListener } from "./gateway-listener.ts"
import type { Startup } from "./startup.ts"

/** The results of the earlier steps of the start. */
type Opened = Startup & Host & Membership & { afterLeaving: () => void }
/** What components are made from. */
type Parts = Opened & { agent: Agent; node: LocalNode }

/** Adds all remaining components to the list. The plugins and the peer listener begin to serve at once. */
export function assembleDaemon(opened: Opened): NodeApi {
  const { options, components, identity, kernel, cluster, connectServer } = opened
  const { runDir, dataDir, egressSubnet, fallback, log } = options
  const onHost = { storedSubnets: () => storedSubnets(lastDockerRoot(dataDir)), listenForNames: gatewayListener(log) }
  const labFaults = faultKeeper(clock, log)
  const agentOptions = { identity, runDir, dataDir, kernel, cluster, connectServer, egressSubnet, fallback, log }
  const afterAttach = () => labFaults?.repair()
  const ofServer = { store: opened.server?.store, history: opened.server?.history }
  const agent = assembleAgent({ ...agentOptions, ...onHost, ...ofServer, afterAttach }, components)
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
  const podman = { ...plugins, nodeId: node.id, catalog: node.catalog, clock, storage: new PodmanStorage() }
  const backups = backupScheduler(parts)
  // A lab host shares the machine's files.
  const cni = isLabHost ? null : new CniStatus(node.catalog, () => isInstalled(CNI_FILES))
  const nodeApi = nodeApiOf(parts, followed, backups, cni)
  const { app, audit, labPage, optionWarnings } = createApi(parts, nodeApi)
  const observed = server?.observed ?? null
  const facts = new NodeFactsReporter({ ...options, ...parts, peerPort: parts.bind.port, observed, clock })
  const httpListener = parts.http && apiListener(parts, app, parts.http, "--http")
  const httpsListener = parts.https && apiListener(parts, app, parts.https, "--https")
  components.add({
    audit,
    auditedTakeovers: auditTakeovers(audit, node),
    workloadTasks: serveOtherNodes(nodeApi, { requests: agent.requests, audit, clock }),
    labPage,
    restoreWarnings: server && restoreWarnings(server.store, clock),
    removedNodes: server && disconnectRemovedNodes(node.catalog, server.disconnect),
    // A lab host shares the machine's files.
    pluginLinks: isLabHost ? null : pluginLinks(INTEGRATIONS, compiledProgram(), log),
    networkFiles: isLabHost ? null : startNetworkFilesSync({ ...plugins, integrations: INTEGRATIONS, socket }),
    cni,
    docker: startDockerPlugin({ ...plugins, socket: docker }),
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
    registryDns: parts.dns && listening(() => listenForRegistryNames(app, node.name, parts.dns!)),
    // The TCP listeners first: once the socket accepts requests, the daemon is ready.
    httpListener,
    httpsListener,
    rotation: rotationFollower(parts, [httpListener, httpsListener]),
    socketListener: listening(() => listenUnix(app, socket)),
    backups,
    // Closed first, while all that it needs still runs.
    goingDown: {
      // Left by a command that was killed.
      start: () => rmSync(goingDownFile(options.runDir), { force: true }),
      close: () => (existsSync(goingDownFile(options.runDir)) ? agent.serviceHealth.withdrawMembers() : undefined),
    },
  })
  return nodeApi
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
    catalog: replica.catalog,
    completeCatalog: (networkIds) => replica.completeCatalog(networkIds),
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
      if (spec.host || spec.expose?.length) return agent.hostMemberships.attach(spec)
      if (spec.tap !== undefined) return agent.guests.attach(spec.tap, spec)
      return spec.container === undefined ? agent.endpoints.attach(spec) : followed.attach(spec.container, spec)
    },
    detach: (reference, tenant) =>
      agent.wireguardRelays.removing(reference, () => agent.endpoints.detach(reference, tenant)),
    awaitOtherNodes: (changed, revision) => agent.endpoints.allocator.records.awaitOtherNodes(changed, revision),
  }
  const sections = () => ({
    kernel: dataplane.health(),
    tunnel: tunnel?.view(),
    paths: paths.views(),
    dns: parts.options.dns,
    cni: cni?.view(),
    ...(backups && { backup: { newest: backups.newest() } }),
  })
  const health = nodeHealth({ ...parts, sections })
  const leave = () => leaveCluster(node, agent).then(afterLeaving)
  const trace: NodeApi["trace"] = async (request, scope) =>
    withFaults(await agent.trace(request, scope), faultsOfOwnLab(), node.catalog.of(scope.tenant))
  const pinger = withFaultsOfPings(agent.pinger, faultsOfOwnLab, () => node.catalog)
  const diagnostics = { health, events, paths, probes, pinger, capturer, trace, flows, requests: agent.requests }
  const { staleBackupNeedsSocket } = parts.options
  const remoteWorkloads = new RemoteWorkloads({ ...diagnostics, nodeId: node.id, catalog: node.catalog, clock, random })
  const ofWorkloads = { endpoints, connections, workloads, remoteWorkloads }
  return { node, ...ofWorkloads, dataplane, tunnel, ...diagnostics, staleBackupNeedsSocket, leave }
}

/** A server answers forwarded requests from here on. */
function createApi({ options, agent, kernel, node, server, http, https, auditOutputs }: Parts, nodeApi: NodeApi) {
  const { log, consul, docker } = options
  const audit = new Audit({ ...auditOutputs, node: node.name })
  const labPage: LabListener = new LabListener({ fetch: (request, bindings) => app.fetch(request, bindings) })
  const page = pageRoutes({ http, https, lab: labPage, requests: agent.requests, now: () => clock.now() })
  const hasRuntime = (name: string) => (name === "podman" ? isInstalled(PODMAN_FILES) : existsSync(docker ?? ""))
  const optionWarnings = new OptionWarnings({
    nodeId: node.id,
    catalog: node.catalog,
    stateFiles: agent.stateFiles,
    hasRuntime,
  })
  const containers = { ...agent, kernel, node, optionWarnings, log }
  const pluginRoutes = [cniRoute(containers), podmanRoute(containers), ociRoute(containers), ...page]
  const app = createApp(nodeApi, { log, consul: { ...consul, dns: options.dns }, audit, pluginRoutes })
  server?.serve(answerForwarded.bind(null, app), audit)
  return { app, audit, labPage, optionWarnings }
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

/** `useCertificate` opens a TLS listener again if the node's certificate has changed: Bun cannot replace it. */
function apiListener(
  { identity, options }: Parts,
  app: Application,
  address: HttpAddress,
  option: "--http" | "--https",
) {
  const usesTls = option === "--https" || !address.loopback
  let certPem: string | null = null
  const listener = listening(() => {
    // The chain has the authority, which a remote command finds by the fingerprint in its token.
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
    catalog: node.catalog,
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

/** On a client nothing is scheduled: the servers do it. */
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
 * Reports a changed VTEP address to the cluster. Connections from the old address are dead: a client reconnects at once,
 * and a server notifies its clients, which would notice only after a timeout.
 */
function addressMonitors(parts: Parts, facts: NodeFactsReporter): Record<string, Component | null> {
  const { options, kernel, agent, node, link, announcement, address, bind } = parts
  const { server, catalog } = node
  const isLeader = () => server?.status().role === "leader"
  const movedNotifier = server && new ServerMovedNotifier({ catalog, isLeader, port: bind.port, clock })
  // The clients of a restored cluster may only know the lost server.
  if (movedNotifier && options.restore) void agent.synced.then(() => movedNotifier.moved())
  const vtep = new VtepMonitor({
    kernel,
    advertise: options.advertise && (canonicalIp(options.advertise) ?? options.advertise),
    address,
    clock,
    log: options.log,
    canUseFamily: (family) => options.fallback !== false && servesFamily([...catalog.nodes.values()], node.id, family),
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
  return { movedNotifier, vtep, directory: followCatalog(parts.directory, catalog, parts.identity) }
}
