/** Implements `LocalNode` by delegating to the agent's components. */
import type { Clock } from "../base/clock.ts"
import { asOvlError, OvlError } from "../base/errors.ts"
import { SERVER_CALL_BUDGET_MS, STOP_GRACE_MS } from "../base/limits.ts"
import type { Measure } from "../base/measures.ts"
import { systemRandom } from "../linux/system-clock.ts"
import type { Catalog } from "../model/catalog.ts"
import type { AttachSpec, ConnectSpec, EndpointRecord } from "../model/endpoint.ts"
import type { EventView } from "../model/event.ts"
import type { KernelView } from "../model/kernel-view.ts"
import type { NetworkView } from "../model/network.ts"
import type { NodeRecord, Problem, StatusView } from "../model/node.ts"
import type { PingLine, PingNetworkRequest, PingNetworkView, PingRequest, PingView } from "../model/diagnostics/ping.ts"
import type { CaptureRequest } from "../model/diagnostics/capture.ts"
import type { TraceRequest, TraceView } from "../model/diagnostics/trace.ts"
import type { ProbeView } from "../model/diagnostics/probe.ts"
import type { EnterSpec, RunSpec, WorkloadView } from "../model/workload.ts"
import type { Cluster, ClusterInfo } from "../cluster/cluster.ts"
import { checkQuorumWithout } from "../cluster/servers/raft-view.ts"
import type { Store } from "../store/store.ts"
import type { NetworkConnections } from "./endpoints/network-connections.ts"
import type { SecureContainers } from "./endpoints/secure-containers.ts"
import type { DataPlane } from "./dataplane/dataplane.ts"
import type { EndpointManager } from "./endpoints/endpoint-manager.ts"
import type { GuestManager } from "./guests/guest-manager.ts"
import type { EventBus } from "./events/event-bus.ts"
import { forwardRequest } from "./servers/http-forwarding.ts"
import { MonotonicReads, type ServerSender } from "./servers/monotonic-reads.ts"
import type { Capturer } from "./capture/capturer.ts"
import type { NodeQueries } from "./queries/node-queries.ts"
import { readTraffic, trafficMeasures } from "./traffic/traffic.ts"
import type { PathMonitor } from "./reachability/path-monitor.ts"
import type { Pinger } from "./reachability/pinger.ts"
import type { Prober } from "./reachability/prober.ts"
import type { Identity } from "./host/identity.ts"
import type { NameServers } from "./dns/name-servers.ts"
import type { HttpResponseMessage, HttpRequestMessage, LocalNode, LocalServer, StaleRead } from "./local-node.ts"
import type { CatalogReplica } from "./catalog/catalog-replica.ts"
import type { ServerConnector } from "./servers/server-connector.ts"
import { statusView } from "./status/status.ts"
import type { BackupReport } from "./status/status-facts.ts"
import type { MtuMonitor } from "./underlay/mtu-monitor.ts"
import type { WorkloadManager } from "./workload/workload-manager.ts"
import type { TunnelManager } from "./tunnel/tunnel-manager.ts"
import { notFound } from "../model/lookup.ts"

/** Maximum number of distinct probe requests that a node serves at the same time. */
const PROBE_CALLS_MAX = 8

export interface AgentNodeParts {
  identity: Identity
  version: string
  runDir: string
  cluster: Cluster
  store: Store | null
  server: LocalServer | null
  link: ServerConnector | null
  replica: CatalogReplica
  dataplane: DataPlane
  underlay: MtuMonitor
  tunnel?: TunnelManager
  prober: Prober
  pinger: Pinger
  capturer: Capturer
  queries: NodeQueries
  paths: PathMonitor
  /** Problems of this node's own underlay address. */
  vtepProblems: () => Problem[]
  hostProblems: () => Problem[]
  /** Of the plugins for container runtimes, which start after the node. */
  containers: {
    problems: () => Problem[]
    attach: (container: string, spec: AttachSpec) => Promise<EndpointRecord>
  }
  /** Scheduled backups of this server; null: none. */
  backupReport?: () => BackupReport | null
  endpoints: EndpointManager
  workloads: WorkloadManager
  guests: GuestManager
  connections: NetworkConnections
  secureContainers: Pick<SecureContainers, "problems">
  names: Pick<NameServers, "problems" | "measures">
  events: EventBus
  clock: Clock
  /** Last step of `leave`: empties the kernel, deletes the identity, ends the daemon. */
  afterLeaving: () => void
}

export class AgentNode implements LocalNode {
  readonly #reads = new MonotonicReads()
  readonly #p: AgentNodeParts
  /** Probes in progress, by the requested node. */
  readonly #probes = new Map<string, Promise<ProbeView[]>>()

  constructor(parts: AgentNodeParts) {
    this.#p = parts
  }

  get id(): string {
    return this.#p.identity.nodeId
  }
  get name(): string {
    return this.#p.identity.name
  }
  get role() {
    return this.#p.identity.role
  }
  get kvPrefix(): string {
    return this.#p.identity.kvPrefix
  }
  get version(): string {
    return this.#p.version
  }
  get runDir(): string {
    return this.#p.runDir
  }
  get cluster(): Cluster {
    return this.#p.cluster
  }
  get catalog(): Catalog {
    return this.#p.replica.catalog
  }
  get store(): Store | null {
    return this.#p.store
  }
  get tunnel(): TunnelManager | undefined {
    return this.#p.tunnel
  }
  get server(): LocalServer | null {
    return this.#p.server
  }

  waitForRevision(revision: number): Promise<void> {
    return this.#p.replica.waitForRevision(revision)
  }

  completeCatalog(networkIds: readonly string[] | null): Promise<Catalog> {
    return this.#p.replica.completeCatalog(networkIds)
  }

  localNetwork(networkId: string): NetworkView["local"] {
    return this.#p.dataplane.localNetwork(networkId)
  }

  kernelView(networkId: string): KernelView | null {
    return this.#p.dataplane.kernelView(networkId)
  }

  attach(spec: AttachSpec): Promise<EndpointRecord> {
    if (spec.tap !== undefined) return this.#p.guests.attach(spec.tap, spec)
    if (spec.container !== undefined) return this.#p.containers.attach(spec.container, spec)
    return this.#p.endpoints.attach(spec)
  }

  detach(reference: string): Promise<void> {
    return this.#p.endpoints.detach(reference)
  }

  connect(network: string, spec: ConnectSpec): Promise<EndpointRecord> {
    return this.#p.connections.connect(network, spec)
  }

  disconnect(network: string, workload: string): Promise<void> {
    return this.#p.connections.disconnect(network, workload)
  }

  run(spec: RunSpec): Promise<{ workload: WorkloadView; enter: EnterSpec }> {
    return this.#p.workloads.run(spec)
  }

  async workloadStarted(name: string, pid: number): Promise<void> {
    this.#p.workloads.started(name, pid)
  }

  workloadEnded(name: string, exitCode: number): Promise<void> {
    return this.#p.workloads.ended(name, exitCode)
  }

  workloads(): WorkloadView[] {
    return this.#p.workloads.list()
  }

  enterSpec(name: string): EnterSpec {
    return this.#p.workloads.enter(name)
  }

  stop(name: string, options: { graceMs: number }): Promise<void> {
    return this.#p.workloads.stop(name, options)
  }

  remove(name: string, options: { force: boolean }): Promise<void> {
    return this.#p.workloads.remove(name, options)
  }

  logPath(name: string): string {
    return this.#p.workloads.logPath(name)
  }

  measures(): Measure[] {
    return [
      ...this.#p.names.measures(),
      ...(this.tunnel?.measures() ?? []),
      ...trafficMeasures(readTraffic(this.catalog, this.id)),
    ]
  }

  async status(): Promise<StatusView> {
    let info: ClusterInfo | null = null
    let refusal: OvlError | null = null
    try {
      info = await this.#p.cluster.info()
    } catch (error) {
      refusal = asOvlError(error)
    }
    const { server, names, containers, guests, workloads, secureContainers } = this.#p
    // Prefer the leader's view of the servers; without a leader, use this server's own.
    const atLeader = info?.leader ? await this.#p.cluster.raft().catch(() => null) : null
    return statusView({
      nodeId: this.id,
      self: { name: this.name, address: this.#p.identity.address, role: this.role, version: this.version },
      catalog: this.catalog,
      info,
      servers: atLeader ?? server?.view() ?? null,
      here: server?.status() ?? null,
      clusterId: this.#p.identity.clusterId,
      tunnel: this.tunnel && { view: this.tunnel.view(), problems: this.tunnel.problems() },
      kernel: this.#p.dataplane.health(),
      underlay: [...this.#p.underlay.problems(), ...this.#p.paths.problems(), ...this.#p.vtepProblems()],
      names: [names, containers, guests, workloads, secureContainers].flatMap((part) => part.problems()),
      host: [...this.#p.hostProblems(), ...(server?.problems() ?? [])],
      backup: this.#p.backupReport?.() ?? null,
      refusal: refusal ?? server?.refusal() ?? null,
    })
  }

  async probe(reference: string | null): Promise<ProbeView[]> {
    const key = reference ?? ""
    // Concurrent requests for the same nodes share one probe.
    const inProgress = this.#probes.get(key)
    if (inProgress) return inProgress
    const peers = this.#peersFor(reference)
    if (this.#probes.size >= PROBE_CALLS_MAX) throw tooManyProbes()
    const views = this.#p.prober.probe(peers, { largest: true }).finally(() => this.#probes.delete(key))
    this.#probes.set(key, views)
    return views
  }

  ping(request: PingRequest, onLine?: (line: PingLine) => void): Promise<PingView> {
    return this.#p.pinger.ping(request, onLine)
  }

  pingNetwork(reference: string, request: PingNetworkRequest): Promise<PingNetworkView> {
    return this.#p.pinger.pingNetwork(reference, request)
  }

  async trace(request: TraceRequest): Promise<TraceView> {
    const { trace } = await import("./trace/tracer.ts")
    return trace(
      {
        catalog: this.catalog,
        completeCatalog: () => this.completeCatalog(null),
        queries: this.#p.queries,
        random: systemRandom,
      },
      request,
    )
  }

  capture(request: CaptureRequest, signal: AbortSignal): Promise<ReadableStream<Uint8Array>> {
    return this.#p.capturer.capture(request, signal)
  }

  #peersFor(reference: string | null): NodeRecord[] {
    const { nodes } = this.catalog
    if (reference === null) {
      const others = [...nodes.values()].filter(({ id, state }) => id !== this.id && state === "member")
      return others.sort((a, b) => (a.name < b.name ? -1 : 1))
    }
    const node = this.catalog.find("nodes", reference)
    if (node?.state !== "member") throw notFound("node", reference, this.catalog.namesOf("nodes"))
    if (node.id !== this.id) return [node]
    throw new OvlError("node_is_self", `cannot probe node ${node.name}: it is this node itself`, {
      kind: "conflict",
      hint: "`ovl node ls` lists the other nodes",
    })
  }

  /**
   * Asks the cluster first, and removes nothing before it has agreed. Errors: last_server, quorum_would_be_lost
   * (conflict), and those of the cluster.
   */
  async leave(): Promise<void> {
    if (this.role === "server") await this.#checkServerMayLeave()
    else await this.#p.cluster.info()
    await Promise.all(this.workloads().map(({ name }) => this.stop(name, { graceMs: STOP_GRACE_MS })))
    for (const workload of this.workloads()) await this.remove(workload.name, { force: true })
    await this.#p.endpoints.withdrawAll()
    await this.#p.cluster.removeNode({ id: this.id, leave: true }).catch(async (thrown) => {
      if (!(await this.#wasRemoved(asOvlError(thrown)))) throw thrown
    })
    this.#p.afterLeaving()
  }

  /**
   * True if a removal without an answer was carried out: a server that is no longer a member may be disconnected before
   * the answer arrives.
   */
  async #wasRemoved({ code }: OvlError): Promise<boolean> {
    if (code === "not_member") return true
    if (this.role !== "server" || code !== "outcome_unknown") return false
    return this.#p.cluster.raft().then(
      ({ servers }) => !servers.some(({ id, state }) => id === this.id && state !== "leaving"),
      (thrown) => asOvlError(thrown).code === "not_member",
    )
  }

  async #checkServerMayLeave(): Promise<void> {
    const view = await this.#p.cluster.raft()
    if (!view.servers.some(({ id }) => id !== this.id))
      throw new OvlError("last_server", `cannot leave: ${this.name} is the cluster's only server`, {
        kind: "conflict",
        hint: "let the other nodes leave first; `ovl down --all` on this node then deletes the cluster",
      })
    checkQuorumWithout(view, this.id)
  }

  events(onEvent: (event: EventView) => void, options?: { since?: number }): () => void {
    return this.#p.events.subscribe(onEvent, options)
  }

  async forwardRequest(
    question: HttpRequestMessage,
    signal: AbortSignal,
    stale: StaleRead | null,
  ): Promise<HttpResponseMessage> {
    const { link, clock } = this.#p
    if (!link)
      throw new OvlError("no_server", "cannot forward a request: this node is a server", { kind: "unavailable" })
    const end = clock.monotonic() + SERVER_CALL_BUDGET_MS
    for (;;) {
      const connection = await link.connection()
      const send: ServerSender["send"] = (message, signal) =>
        forwardRequest(connection, message, { signal, clock, budgetMs: end - clock.monotonic() })
      try {
        return await this.#reads.forward({ connection, send }, question, stale, signal)
      } catch (error) {
        // A GET is safe to repeat, however long the first server took.
        const isLost = asOvlError(error).code === "peer_closed"
        if (question.method !== "GET" || !isLost || signal.aborted) throw error
      }
    }
  }
}

function tooManyProbes(): OvlError {
  return new OvlError("probe_busy", "cannot probe: too many probes are in progress", {
    kind: "conflict",
    hint: "try again in a few seconds",
  })
}
