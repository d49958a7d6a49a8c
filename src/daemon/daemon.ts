/**
 * The daemon: creates the real adapters and connects them. Every step of the start registers how it is undone; the daemon
 * is ready when its socket accepts requests. Stopping it leaves the data plane in place.
 */
import { existsSync } from "node:fs"
import { AgentNode } from "../agent/agent-node.ts"
import { openDnsListener } from "../agent/dns/dns-listener.ts"
import { bootstrap, withPeerPort } from "../agent/host/bootstrap.ts"
import { acquireDaemonLock } from "../agent/host/daemon-lock.ts"
import { bootId, defaultNodeName } from "../agent/host/host-facts.ts"
import { ensurePrivateDir, type Identity, loadIdentity } from "../agent/host/identity.ts"
import { kernelStateFile, prepareRunDir, recordDataDir, socketPath } from "../agent/host/run-dir.ts"
import { serviceManager } from "../agent/host/sd-notify.ts"
import { NodeAnnouncement } from "../agent/servers/node-announcement.ts"
import { requireOnlyInstance } from "../agent/servers/require-only-instance.ts"
import { VtepMonitor } from "../agent/underlay/vtep-monitor.ts"
import { waitForVtep } from "../agent/underlay/wait-for-vtep.ts"
import { createApp } from "../api/app.ts"
import type { ConsulSettings } from "../api/consul/settings.ts"
import { answerForwarded } from "../api/forward.ts"
import { type HttpAddress, parseHttpAddress } from "../api/http-address.ts"
import { listenTcp, listenUnix } from "../api/http-listeners.ts"
import type { Application } from "../api/request-context.ts"
import { messageOf, type OvlError } from "../base/errors.ts"
import type { Log } from "../base/log.ts"
import { VERSION } from "../base/version.ts"
import { HOST_MARKER_FILE } from "../lab/paths.ts"
import { LinuxKernel } from "../kernel/linux-kernel.ts"
import { requireCapabilities } from "../linux/capabilities.ts"
import { networkFileSystem } from "../linux/network-file-system.ts"
import { raiseOpenFilesLimit } from "../linux/open-files-limit.ts"
import { systemClock, systemRandom } from "../linux/system-clock.ts"
import { canonicalIp, familyOf } from "../model/addresses/ip.ts"
import { hasSubnet } from "../overlay/egress-ipv4.ts"
import { cniRoute } from "../plugins/cni/route.ts"
import { INTEGRATIONS } from "../plugins/containers/integrations.ts"
import { startNetworkFilesSync } from "../plugins/containers/network-files-sync.ts"
import { containerManagers } from "../plugins/followed/container-managers.ts"
import { FollowedContainers } from "../plugins/followed/followed-containers.ts"
import { storedSubnets } from "../plugins/containers/stored-subnets.ts"
import { lastDockerRoot, startDockerPlugin } from "../plugins/docker/plugin.ts"
import { ociRoute } from "../plugins/oci/route.ts"
import { podmanRoute } from "../plugins/podman/commands.ts"
import { LabListener } from "../ui/lab-listener.ts"
import { pageRoutes } from "../ui/routes.ts"
import { type HostPort, parseAddress } from "../transport/address.ts"
import { type Agent, assembleAgent } from "./assemble-agent.ts"
import { type AuditSettings, type AuditOutputs, openAuditOutputs, startAudit } from "./audit/audit.ts"
import { checkListenAddresses } from "./check-listen-addresses.ts"
import { cleanUpAfterLeave } from "./cleanup.ts"
import { type ClusterAccess, openClientAccess, serverAccess } from "./cluster-access.ts"
import { firstSync, startHeartbeats } from "./cluster-sync.ts"
import { NodeFactsReporter } from "./node-facts-reporter.ts"
import { handleStopSignals, handleUncaughtErrors } from "./process-events.ts"
import { readyLine } from "./ready-line.ts"
import { openServer, type Server, type ServerOptions } from "./server/server.ts"
import { ServerMovedNotifier } from "./server/server-moved-notifier.ts"
import { type BackupSchedule, BackupScheduler } from "./backup/backup-schedule.ts"
import { saveInChild } from "./backup/save-in-child.ts"
import { finishRestore, type RestoreRequest, requireEmptyDataDir, restoreBackup } from "./restore/restore-backup.ts"
import { UndoStack } from "./undo-stack.ts"
import { warnBlockedPaths } from "./warn-blocked-paths.ts"
import { storeSecureDefault } from "./secure-default.ts"

export interface DaemonOptions {
  mode: "serve" | "join"
  /** Null: the host name. */
  name: string | null
  /** The VTEP address; null: the source address of the default route. */
  advertise: string | null
  /** Subnet of the egress bridge; null: the first free one. */
  egressSubnet: string | null
  dataDir: string
  runDir: string
  /** `ADDR:PORT`, or null for none. */
  http: string | null
  bind: string
  kvPrefix: string
  servers: string[]
  /** Whether a new node joins as server. */
  server: boolean
  token: string | null
  /** Whether this node is behind NAT; left out: detected. */
  nat?: boolean
  /** Where nodes behind NAT reach this one; left out: at its VTEP address. */
  publicAddress?: string
  /** Left out: the cluster keeps its setting. */
  secureByDefault?: boolean
  /** A backup to restore into the empty data directory first. */
  restore?: RestoreRequest | null
  /** Scheduled backups; null: none. */
  backups?: BackupSchedule | null
  /** Docker's API socket, which need not exist; null or left out: no networks for Docker. */
  docker?: string | null
  /** Settings of the Consul-compatible API. */
  consul?: Partial<ConsulSettings>
  audit: AuditSettings
  /** Called after `ovl leave`, before the host is cleaned up. Must not reject. */
  onLeft: () => Promise<void>
  out: (line: string) => void
  log: Log
}

/** EX_IOERR of sysexits(3): a service manager restarts the daemon, which recovers the store or reports its damage. */
const STORE_FAILED_STATUS = 74

/** A running daemon. `done` resolves to its exit status. */
export interface Daemon {
  done: Promise<number>
}

/** A request to stop the daemon, from a signal, a failure or `ovl leave`. */
interface Stop {
  request: (status: number) => void
  requested: Promise<number>
}

/** Resolves when the daemon is ready. When the start fails, everything is undone before it rejects. */
export async function startDaemon(options: DaemonOptions): Promise<Daemon> {
  const { log } = options
  const undo = new UndoStack()
  const undoAll = () => undo.undoAll((error) => log.warn("cleanup step failed", { why: messageOf(error) }))
  const manager = serviceManager(process.env, process.pid)
  const { promise: requested, resolve } = Promise.withResolvers<number>()
  let isStopping = false
  const request = (status: number) => {
    isStopping = true
    resolve(status)
  }
  try {
    const { node, identity, kernel, address } = await start(options, undo, { request, requested })
    manager.ready(`${identity.role} ${identity.name} at ${address}`)
    undo.add(manager.watch(systemClock))
    options.out(await readyLine(node, identity, process.stdout.isTTY === true))
    if (options.mode === "join") void warnBlockedPaths({ node, kernel, address }, log)
  } catch (error) {
    // After a stop request, errors of the interrupted start are expected.
    if (!isStopping) {
      await undoAll()
      throw error
    }
  }
  return {
    done: requested.then(async (status) => {
      manager.stopping()
      log.info("stopping; the data plane stays as it is")
      await undoAll()
      return status
    }),
  }
}

interface Started {
  node: AgentNode
  identity: Identity
  kernel: LinuxKernel
  /** The VTEP. */
  address: string
}

async function start(options: DaemonOptions, undo: UndoStack, stop: Stop): Promise<Started> {
  requireCapabilities()
  const { log, runDir, dataDir } = options
  const bind = parseAddress(options.bind)
  const http = parseHttpAddress(options.http ?? "off")

  const { kernel, auditOutputs, openFiles } = await prepareHost(options, { bind, http }, undo, stop)
  // Requests in progress may still write files. So nothing after this step may yield to the event loop before the
  // process exits: the steps that are registered earlier are synchronous.
  let hasLeft = false
  undo.add(async () => {
    if (!hasLeft) return
    await options.onLeft()
    await cleanUpAfterLeave({ runDir, dataDir, kernel, warn: (message) => log.warn(message) })
  })
  const { identity, embedded, address } = await openMembership(options, { kernel, bind }, stop)
  if (embedded) undo.add(() => embedded.store.close())
  // Logged after `bootstrap`, so that a refused start prints its own error only.
  warnAboutHost(options, openFiles)

  const announcement = new NodeAnnouncement({
    nodeId: identity.nodeId,
    address,
    bootId: bootId(),
    random: systemRandom,
  })
  if (embedded) await requireOnlyInstance({ identity, address, announcement, kernel, clock: systemClock })

  const { server, access } = await openClusterAccess(
    { options, identity, embedded, announcement, bind: bindForFamily(bind, address) },
    undo,
    stop,
  )
  const { cluster } = access
  const agent = assembleAgent({
    identity,
    runDir,
    dataDir,
    kernel,
    cluster,
    egressSubnet: options.egressSubnet,
    storedSubnets: () => storedSubnets(lastDockerRoot(dataDir)),
    listenForNames: openDnsListener,
    log,
  })
  undo.add(() => agent.close())
  undo.add(() => agent.tunnel?.close())
  let vtepMonitor: VtepMonitor | null = null
  let backups: BackupScheduler | null = null
  const node: AgentNode = new AgentNode({
    ...agent,
    ...access,
    vtepProblems: () => vtepMonitor?.problems() ?? [],
    containers: { problems: () => docker.problems(), attach: (name, spec) => followed.attach(name, spec) },
    hostProblems: () => [...agent.hostProblems(), ...auditOutputs.problems()],
    backupReport: () => backups?.report() ?? null,
    identity,
    runDir,
    version: VERSION,
    clock: systemClock,
    afterLeaving: () => {
      hasLeft = true
      stop.request(0)
    },
  })
  const audit = startAudit(auditOutputs, identity.name, undo)
  const containers = { ...agent, node, log }
  const lab: LabListener = new LabListener({ fetch: (request, bindings) => app.fetch(request, bindings) })
  undo.add(() => lab.close())
  const page = pageRoutes({ http, lab, queries: agent.queries, now: () => systemClock.now() })
  const pluginRoutes = [cniRoute(containers), podmanRoute(containers), ociRoute(containers), ...page]
  const app = createApp(node, { log, consul: options.consul, audit, pluginRoutes })
  if (server) {
    server.serve(answerForwarded.bind(null, app), audit)
    undo.add(disconnectRemovedNodes(server, agent))
  }

  // A lab host shares the machine's files.
  if (!existsSync(HOST_MARKER_FILE)) {
    const networkFiles = startNetworkFilesSync({
      ...containers,
      integrations: INTEGRATIONS,
      socket: socketPath(runDir),
    })
    undo.add(() => networkFiles.close())
  }

  const docker = startDockerPlugin({ ...containers, kernel, socket: options.docker ?? null, dataDir })
  undo.add(() => docker.close())
  const followed = new FollowedContainers({
    ...containers,
    kernel,
    managers: containerManagers(options.docker ?? null),
  })
  undo.add(() => followed.close())

  const foreignVnis = () => kernel.foreignVnis()
  const facts = new NodeFactsReporter({ ...options, node, identity, peerPort: bind.port, address, foreignVnis })
  vtepMonitor = startVtepMonitor(
    { options, kernel, agent, access, facts, announcement, address, peerPort: bind.port },
    undo,
  )
  await Promise.race([firstSync(agent, node, facts, announcement, log), announcement.refused])
  undo.add(startHeartbeats(node, agent, announcement, log))
  undo.add(facts.start(systemClock))
  announcement.refused.catch((error: OvlError) => {
    log.error("another machine runs as this node", { why: error.message, hint: error.hint })
    stop.request(error.exitStatus)
  })
  if (options.secureByDefault !== undefined)
    await storeSecureDefault(options.secureByDefault, { node, clock: systemClock, log }, undo)
  warnAboutEgressSubnet(options, kernel)
  await openApiListeners(app, { http, identity, runDir }, undo)
  backups = startBackups(options, { identity, server }, undo)
  return { node, identity, kernel, address }
}

interface ClusterAccessParts {
  options: DaemonOptions
  identity: Identity
  /** Null on a client. */
  embedded: ServerOptions["embedded"] | null
  announcement: NodeAnnouncement
  bind: HostPort
}

/** Starts the server part of the node, or connects a client to a server. */
async function openClusterAccess(
  parts: ClusterAccessParts,
  undo: UndoStack,
  stop: Stop,
): Promise<{ server: Server | null; access: ClusterAccess }> {
  const { options, identity, embedded, announcement, bind } = parts
  if (!embedded) return { server: null, access: openClientAccess({ ...options, identity, bind, announcement }, undo) }
  const server = await openServer(
    {
      identity,
      embedded,
      bind,
      dataDir: options.dataDir,
      named: options.servers.map(withPeerPort),
      log: options.log,
      onFailure: () => stop.request(STORE_FAILED_STATUS),
      stopped: stop.requested,
    },
    undo,
  )
  await Promise.race([server.checkMembership(), stop.requested])
  return { server, access: serverAccess(server) }
}

/** Makes this process the only daemon of its run directory and checks that its ports are free. */
async function prepareHost(
  options: DaemonOptions,
  { bind, http }: { bind: HostPort; http: HttpAddress | null },
  undo: UndoStack,
  stop: Stop,
): Promise<{ kernel: LinuxKernel; auditOutputs: AuditOutputs; openFiles: ReturnType<typeof raiseOpenFilesLimit> }> {
  const { log, runDir, dataDir } = options
  prepareRunDir(runDir)
  const lock = acquireDaemonLock(runDir)
  undo.add(() => lock.release())
  recordDataDir(runDir, dataDir)
  const openFiles = raiseOpenFilesLimit()
  undo.add(handleStopSignals(() => stop.request(0)))
  undo.add(handleUncaughtErrors(log, stop.request))
  const auditOutputs = openAuditOutputs(options.audit, { clock: systemClock, log }, undo)
  ensurePrivateDir(dataDir)
  if (options.restore) requireEmptyDataDir(dataDir)
  const isServer = (loadIdentity(dataDir)?.role ?? roleOfNewNode(options)) === "server"
  await checkListenAddresses([
    ...(isServer ? [{ option: "--bind", ...bind } as const] : []),
    ...(http ? [{ option: "--http", host: http.hostname, port: http.port } as const] : []),
  ])
  const kernel = new LinuxKernel({ stateFile: kernelStateFile(runDir) })
  undo.add(() => kernel.close())
  return { kernel, auditOutputs, openFiles }
}

function warnAboutHost({ dataDir, log }: DaemonOptions, openFiles: ReturnType<typeof raiseOpenFilesLimit>): void {
  if (openFiles.short)
    log.warn("the open-files limit is low and restricts the number of blocking requests", { limit: openFiles.limit })
  const type = networkFileSystem(dataDir)
  if (type !== null)
    log.warn("the data directory is on a network file system, where the store may be damaged", { dataDir, type })
}

/** An egress bridge keeps its subnet for as long as it exists. */
function warnAboutEgressSubnet({ egressSubnet, log }: DaemonOptions, kernel: LinuxKernel): void {
  if (egressSubnet === null) return
  const current = kernel.observeEgress()?.bridge.addresses.find((each) => !each.includes(":"))
  if (current === undefined || hasSubnet(current, egressSubnet)) return
  log.warn("--egress-subnet has no effect while the egress bridge has another subnet", {
    current,
    hint: "it applies after `ovl down` or a reboot",
  })
}

function roleOfNewNode({ mode, server }: DaemonOptions): Identity["role"] {
  return mode === "serve" || server ? "server" : "client"
}

/** Resumes the node's membership, joins a cluster or creates one. */
async function openMembership(
  options: DaemonOptions,
  { kernel, bind }: { kernel: LinuxKernel; bind: HostPort },
  stop: Stop,
) {
  const { advertise, dataDir, log } = options
  const vtep = await waitForVtep({
    kernel,
    advertise,
    known: loadIdentity(dataDir)?.address ?? null,
    clock: systemClock,
    log,
    stopped: stop.requested,
  })
  if (options.restore)
    await restoreBackup({
      ...options,
      ...options.restore,
      kernel,
      defaultName: defaultNodeName(),
      address: vtep.address,
      clock: systemClock,
      random: systemRandom,
    })
  const membership = await bootstrap({
    ...options,
    defaultName: defaultNodeName,
    address: vtep.address,
    peerPort: bind.port,
    version: VERSION,
    underlayMtu: vtep.mtu,
    bootId: bootId(),
    clock: systemClock,
    random: systemRandom,
  })
  if (options.restore) finishRestore(dataDir)
  return { ...membership, address: vtep.address }
}

/** The default `0.0.0.0` means all addresses; on a node with an IPv6 address that is `::`. */
function bindForFamily(bind: HostPort, address: string): HostPort {
  return bind.host === "0.0.0.0" && familyOf(address) === 6 ? { ...bind, host: "::" } : bind
}

function disconnectRemovedNodes(server: Server, { events }: Agent): () => void {
  return events.subscribe((event) => {
    if (event.type === "node_removed" && event.fields.id) server.disconnect(event.fields.id)
  })
}

/** On a client nothing is scheduled: the servers do it. */
function startBackups(
  { backups, runDir, log }: DaemonOptions,
  { identity, server }: { identity: Identity; server: Server | null },
  undo: UndoStack,
): BackupScheduler | null {
  if (!backups || !server) return null
  const scheduler = new BackupScheduler({
    ...backups,
    clusterId: identity.clusterId,
    isLeader: () => server.localServer.status().role === "leader",
    save: (path, seal) => saveInChild(path, seal, socketPath(runDir)),
    clock: systemClock,
    log,
  })
  undo.add(() => scheduler.close())
  return scheduler
}

interface VtepMonitorParts {
  options: DaemonOptions
  kernel: LinuxKernel
  agent: Agent
  access: ClusterAccess
  facts: NodeFactsReporter
  announcement: NodeAnnouncement
  address: string
  peerPort: number
}

/**
 * Reports a changed VTEP address to the cluster. Connections from the old address are dead: a client reconnects at once,
 * and a server notifies its clients, which would notice only after a timeout.
 */
function startVtepMonitor(parts: VtepMonitorParts, undo: UndoStack): VtepMonitor {
  const { options, kernel, agent, access, facts, announcement, address, peerPort } = parts
  const { server, link } = access
  const notifier =
    server &&
    new ServerMovedNotifier({
      catalog: agent.replica.catalog,
      isLeader: () => server.status().role === "leader",
      port: peerPort,
      clock: systemClock,
    })
  if (notifier) undo.add(() => notifier.close())
  // The clients of a restored cluster may only know the lost server.
  if (notifier && options.restore) void agent.synced.then(() => notifier.moved())
  const monitor = new VtepMonitor({
    kernel,
    advertise: options.advertise && (canonicalIp(options.advertise) ?? options.advertise),
    address,
    clock: systemClock,
    log: options.log,
    onRenumbered: () => {
      link?.reconnect()
      notifier?.moved()
    },
    report: (now) => {
      announcement.address = now
      return facts.changeAddress(now)
    },
  })
  undo.add(() => monitor.close())
  agent.watch.onHostChange(() => monitor.check())
  monitor.check()
  return monitor
}

/** The TCP listener first: once the socket accepts requests, the daemon is ready. */
async function openApiListeners(
  app: Application,
  { http, identity, runDir }: { http: HttpAddress | null; identity: Identity; runDir: string },
  undo: UndoStack,
): Promise<void> {
  if (http) {
    const tls = http.loopback ? undefined : { cert: identity.certPem, key: identity.keyPem }
    const listener = listenTcp(app, http, tls)
    undo.add(() => listener.close())
  }
  const socket = await listenUnix(app, socketPath(runDir))
  undo.add(() => socket.close())
}
