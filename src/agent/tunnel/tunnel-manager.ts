/**
 * Runs the node's tunnel while the cluster needs it (`clusterUsesTunnel`), and reports its keys to the cluster. While
 * no tunnel is needed, the manager has no timer, socket or kernel object.
 */
import { sleep, Timer } from "../../base/clock.ts"
import { asOvlError, OvlError } from "../../base/errors.ts"
import type { Measure } from "../../base/measures.ts"
import type { Cluster } from "../../cluster/cluster.ts"
import type { Kernel } from "../../kernel/kernel.ts"
import type { ChangeBatch } from "../../model/cluster-state.ts"
import type { NodeRecord } from "../../model/nodes/node.ts"
import { TUNNEL_DEVICE } from "../../model/tunnel/addresses.ts"
import type { TunnelFacts, TunnelView } from "../../model/tunnel/schemas.ts"
import {
  clusterUsesTunnel,
  hasTunnelPreference,
  isNeverPlain,
  isTunnelled,
  tunnelsAllFrames,
} from "../../model/tunnel/paths.ts"
import { wireguardMissing } from "../../model/tunnel/wireguard.ts"
import { carriesFrames, type Topology, topologyOf } from "../../overlay/tunnel/topology.ts"
import { type AgentContext, touches } from "../components.ts"
import type { DataPlane } from "../dataplane/dataplane.ts"
import { emitRepairEvents } from "../events/event-bus.ts"
import { hasMark, type Identity, setMark } from "../host/identity.ts"
import type { StateFiles } from "../host/state-file.ts"
import { type AskDaemons, Outages } from "./outages.ts"
import { PROBE_INTERVAL_MS } from "./pair-paths.ts"
import {
  isConnected,
  isSettling,
  pathOf,
  type PeerStatus,
  peerMeasures,
  peerProblems,
  type TunnelPair,
  tunnelPair,
} from "./peer-status.ts"
import { SenderSync } from "./sender-sync.ts"
import type { TlsLinks } from "./tls-links.ts"
import { Tunnel } from "./tunnel.ts"
import type { RequestAnswer, RequestParams } from "../../model/diagnostics/requests.ts"
import { transitOf } from "../../model/services/transit.ts"
import type { Problem } from "../../model/problem.ts"
import { PassLoop } from "./pass-loop.ts"

/** The time to the next reconcile of the tunnel after a failed one. It doubles up to the maximum. */
const RETRY_MIN_MS = 200
const RETRY_MAX_MS = 10_000
/** How often the kernel's state is read again, to find changes that the kernel does not report, such as sysctls. */
const RECHECK_INTERVAL_MS = 30_000
/** An attach waits this long for the node's tunnel, and then up to `HANDSHAKE_WAIT_MS` for the network's nodes. */
const READY_WAIT_MS = 10_000
const HANDSHAKE_WAIT_MS = 3_000
const WAIT_STEP_MS = 20
/** A request `tryTunnel` waits this long for the sessions, and they stay up for `TRIAL_KEPT_MS` after the last request. */
const TRIAL_WAIT_MS = 2_000
const TRIAL_KEPT_MS = 30_000

export interface TunnelManagerOptions
  extends Pick<AgentContext, "dataDir" | "clusterState" | "events" | "clock" | "random" | "log"> {
  stateFiles: StateFiles
  identity: Identity
  kernel: Pick<Kernel, "tunnel" | "sockets" | "pathMtu">
  cluster: Pick<Cluster, "updateTunnel">
  askDaemons: AskDaemons
  links: TlsLinks
  dataplane: Pick<DataPlane, "settled" | "segments">
  /** If false, only nodes behind NAT use a relay, and no node uses a TLS link. */
  fallback: boolean
}

export class TunnelManager {
  readonly #loop: PassLoop
  readonly #outages: Outages
  readonly #senders: SenderSync
  /** The ids of the networks and transits that are about to become secure. */
  readonly #tried = new Set<string>()
  readonly #trialEnd: Timer
  #tunnel: Tunnel | null = null
  #isUsed = false
  #isSynced = false
  #isContained = false
  /**
   * The topology according to the cluster state, or null while no tunnel is used. `#applied` is the topology that the
   * last complete reconcile applied.
   */
  #topology: Topology | null = null
  #applied: Topology | null = null
  /** The status of each peer after the last complete reconcile, by node id. */
  #lastStatuses = new Map<string, PeerStatus>()
  #presenceVersion = 0
  #recheckAt = 0
  #retryMs = RETRY_MIN_MS
  #failure: OvlError | null = null
  /** The error with which the last report of this node's tunnel to the cluster failed, or null. */
  #refusal: OvlError | null = null
  #isReporting = false
  /** Whether the last batch of changes altered which peers are limited to tenants, or what those peers may send. */
  hasNewLimits = false
  /** Called after each complete reconcile with a current cluster state. */
  onReconciled: () => void = () => {}

  constructor(private readonly deps: TunnelManagerOptions) {
    this.#outages = new Outages(deps.askDaemons, deps.clock)
    this.#senders = new SenderSync(deps.kernel.tunnel, (objects) => this.#repaired(objects))
    this.#loop = new PassLoop(deps.clock, () => this.#pass().catch((error) => this.#failed(error)))
    this.#trialEnd = new Timer(deps.clock, () => this.#endTrial([...this.#tried]))
  }

  /** Stops the tunnel's timers and sockets. The WireGuard devices stay in the kernel. */
  async close(): Promise<void> {
    this.#trialEnd.close()
    await this.#loop.close()
    this.#tunnel?.close()
  }

  /**
   * Updates the tunnel for a batch of changes. Call it before the data plane applies the batch: the rules that keep
   * tunnel traffic off the underlay must exist before the first secure VXLAN device. When this method returns, a node
   * whose limits the batch has tightened is filtered, and a running tunnel has its new MTUs. A workload whose interface
   * grew first would be refused a large packet, and its kernel would keep the smaller size for ten minutes.
   */
  applyBatch({ snapshot, changes }: ChangeBatch): void {
    const { clusterState } = this.deps
    this.hasNewLimits = false
    const isSamePresence = clusterState.presenceVersion === this.#presenceVersion
    if (!snapshot && isSamePresence && changes.every(({ type }) => type === "endpoint")) return
    this.#presenceVersion = clusterState.presenceVersion
    if (snapshot || touches(changes, "network", "node")) this.#followUse()
    this.#followTopology(touches(changes, "node"))
  }

  #followUse(): void {
    this.#isUsed = this.#tried.size > 0 || clusterUsesTunnel(this.deps.clusterState)
  }

  #followTopology(isNodeChange = false): void {
    const { clusterState, identity } = this.deps
    const topology = this.#isUsed ? topologyOf(clusterState, identity.nodeId, this.#tried) : null
    if (Bun.deepEquals(topology, this.#topology)) return
    this.hasNewLimits = isNodeChange && !Bun.deepEquals(topology?.senders?.limited, this.#topology?.senders?.limited)
    this.#topology = topology
    try {
      if (topology && !this.#isContained) this.#contain()
      this.#filterSenders(false)
      if (topology) this.#tunnel?.applyMtus(topology)
    } catch (error) {
      this.#failed(error)
    }
    void this.#loop.run()
  }

  /** Reconciles the tunnel, from now on with a current cluster state. Call when the cluster state has caught up. */
  clusterStateSynced(): void {
    this.#isSynced = true
    void this.#loop.run()
  }

  /**
   * Reads the tunnel's kernel state again and repairs it. Call when other programs may have changed the host's links,
   * routes or firewall.
   */
  hostChanged(): void {
    this.#recheckAt = 0
    if (this.#topology) void this.#loop.run()
  }

  /**
   * Resolves after the next reconcile, and never rejects. Wait for it after `hasNewLimits`: the filter is certain to see
   * each packet only when a device that merges packets has been replaced.
   */
  reconciled(): Promise<void> {
    return this.#loop.run()
  }

  /**
   * Call with each probe that another part of the daemon sends to the node, or receives from it, in the tunnel. The path
   * of an idle pair would otherwise seem to have traffic, and be probed at the fast interval.
   */
  countOwnPacket(nodeId: string, bytes: number): void {
    this.#tunnel?.countOwnPacket(nodeId, bytes)
  }

  /**
   * Resolves to whether the node answers a probe at WireGuard's port, without a relay or a TLS link. The nodes need not
   * share a network. The wait includes the start of a tunnel at either end. Never rejects.
   */
  async reachesDirectly(nodeId: string): Promise<boolean> {
    const { clock } = this.deps
    await this.prepare([])
    const start = clock.monotonic()
    const isAnswered = () => (this.#tunnel?.directAnswerAt(nodeId) ?? Number.NEGATIVE_INFINITY) >= start
    while (!isAnswered() && clock.monotonic() < start + HANDSHAKE_WAIT_MS) {
      this.#tunnel?.probeDirectly(nodeId)
      await this.#pollUntil(isAnswered, PROBE_INTERVAL_MS.fast, () => {})
    }
    return isAnswered()
  }

  hasWireguard(): boolean {
    return this.#applied !== null || this.deps.kernel.tunnel.implementation() !== null
  }

  /** Throws wireguard_missing if the host has no WireGuard implementation, and not_root if it cannot use it. */
  requireWireguard(what: string): void {
    if (!this.hasWireguard()) throw wireguardMissing(what)
    this.deps.kernel.tunnel.refuseClosedTun?.(what)
  }

  /** Answers the request `tryTunnel`. The networks' frames keep their path, and the sessions carry only hellos. */
  async tryTunnel({ networkIds, stage }: RequestParams<"tryTunnel">): Promise<RequestAnswer<"tryTunnel">> {
    const published = this.deps.clusterState.publishedNetworks()
    const ids = networkIds.some((id) => published.has(id))
      ? [...networkIds, transitOf({ secure: false }).id]
      : networkIds
    const hasWireguard = this.hasWireguard()
    if (stage === "end") this.#endTrial(ids)
    if (stage !== "connect" || !hasWireguard) return { hasWireguard, failure: null, unconnected: [] }
    for (const id of ids) this.#tried.add(id)
    this.#trialEnd.set(TRIAL_KEPT_MS)
    this.#followUse()
    this.#followTopology()
    const isUp = () => this.#failure === null && this.#applied === this.#topology && this.#applied?.self.tunnel != null
    const unconnected = () =>
      this.#statuses().flatMap((each) =>
        each.peer.alive && each.peer.mtu > 0 && !isConnected(each) ? each.peer.id : [],
      )
    await this.#pollUntil(
      () => isUp() && unconnected().length === 0,
      TRIAL_WAIT_MS,
      () => {},
    )
    const failure = isUp() ? null : ((this.#failure ?? this.#refusal)?.message ?? "it is not up yet")
    return { hasWireguard, failure, unconnected: unconnected() }
  }

  #endTrial(ids: readonly string[]): void {
    for (const id of ids) this.#tried.delete(id)
    this.#followUse()
    this.#followTopology()
  }

  /** Resolves when this node can have endpoints on the networks. Errors: wireguard_missing, tunnel_failed. */
  async prepare(networkIds: readonly string[]): Promise<void> {
    const { clusterState } = this.deps
    const self = this.#topology?.self
    const isReady = () => this.#failure === null && this.#applied?.self.tunnel != null
    if (isReady()) return
    const needsTunnel = self !== undefined && isNeverPlain(self)
    const network = networkIds.map((id) => clusterState.networks.get(id)).find((each) => each?.secure || needsTunnel)
    const isWanted = self !== undefined && (tunnelsAllFrames(clusterState, self) || hasTunnelPreference(clusterState))
    const isWorthWaiting = isWanted && this.hasWireguard()
    if (!network) return this.#runUntil(() => !isWorthWaiting || isReady() || this.#failure !== null, READY_WAIT_MS)
    const from = self?.tenants ? "a limited node" : "behind NAT"
    const what = `cannot join ${network.secure ? `secure network ${network.name}` : `${network.name} from ${from}`}`
    this.requireWireguard(what)
    await this.#loop.run()
    await this.#runUntil(() => isReady() || this.#failure !== null, READY_WAIT_MS)
    if (isReady()) return
    const cause = this.#failure ?? this.#refusal
    throw new OvlError("tunnel_failed", `${what}: ${cause?.message ?? "the tunnel is not up yet"}`, {
      hint: cause?.hint || "see `ovl status`",
    })
  }

  /**
   * Waits a limited time for confirmed sessions with the networks' nodes, so that the first packet arrives. Resolves to
   * the names of the live nodes that need a session and lack it. Never rejects.
   */
  async awaitHandshakes(networkIds: readonly string[]): Promise<string[]> {
    if (this.#topology === null) return []
    const nodes = new Set(networkIds.flatMap((id) => [...this.deps.clusterState.nodesOf(id)]))
    const isAwaited = (status: PeerStatus) => nodes.has(status.peer.id) && !status.peer.isBypassed && isSettling(status)
    const isConnecting = () => this.#applied !== this.#topology || this.#statuses().some(isAwaited)
    await this.#runUntil(() => this.#failure !== null || !isConnecting(), HANDSHAKE_WAIT_MS)
    // A node that joined a network during the wait is left out: its own attach waits for the session.
    return this.#unconnectedNodes(networkIds, ({ id }) => nodes.has(id))
  }

  /**
   * Waits further for the nodes that `awaitHandshakes` has named, also for those whose tunnel is still starting, but not
   * for those whose path is down. Resolves to the names that still lack a confirmed session. Never rejects.
   */
  async awaitUnconfirmed(networkIds: readonly string[], names: readonly string[], timeoutMs: number) {
    const remaining = () => this.#unconnectedNodes(networkIds, ({ name }) => names.includes(name))
    const isDecided = () => {
      const down = this.#statuses().flatMap((each) => (pathOf(each) === "down" ? each.peer.name : []))
      return this.#failure !== null || remaining().every((name) => down.includes(name))
    }
    // The reconciles repeat by themselves while a peer is connecting, so this wait requests none.
    await this.#pollUntil(isDecided, timeoutMs, () => {})
    return remaining()
  }

  /** Returns the names of the live, awaited nodes that need a session and lack it. */
  #unconnectedNodes(networkIds: readonly string[], isAwaited: (node: NodeRecord) => boolean): string[] {
    const { clusterState } = this.deps
    const self = this.#topology?.self
    if (!self) return []
    const connected = new Set(this.#statuses().flatMap((each) => (isConnected(each) ? each.peer.id : [])))
    const names = new Set<string>()
    for (const network of networkIds.flatMap((id) => clusterState.networks.get(id) ?? [])) {
      for (const id of clusterState.nodesOf(network.id)) {
        const node = clusterState.nodes.get(id)
        if (!node || id === self.id || !isAwaited(node) || connected.has(id)) continue
        if (clusterState.alive.has(id) && isTunnelled(clusterState, network, self, node)) names.add(node.name)
      }
    }
    return [...names].sort()
  }

  #runUntil(holds: () => boolean, timeoutMs: number): Promise<void> {
    return this.#pollUntil(holds, timeoutMs, () => void this.#loop.run())
  }

  async #pollUntil(holds: () => boolean, timeoutMs: number, beforePause: () => void): Promise<void> {
    const { clock } = this.deps
    const end = clock.monotonic() + timeoutMs
    while (!holds() && clock.monotonic() < end) {
      beforePause()
      await sleep(clock, WAIT_STEP_MS)
    }
  }

  view(): TunnelView | null {
    return this.#applied && (this.#tunnel?.view(this.#applied) ?? null)
  }

  /** Returns the tunnel's state for each peer that a network reaches through the tunnel, by node id. */
  pairs(): Map<string, TunnelPair> {
    const used = this.#failure === null ? this.#statuses().filter(({ peer }) => peer.mtu > 0) : []
    return new Map(used.map((status) => [status.peer.id, tunnelPair(this.#applied!, status)]))
  }

  /**
   * Returns whether frames of `mtu` bytes pass the tunnel to the node. `passes` is null while that is unknown, and true
   * if no frames use the tunnel to that node.
   */
  fullSize(nodeId: string): { mtu: number; passes: boolean | null } {
    const status = this.#lastStatuses.get(nodeId)
    if (!status?.peer.mtu) return { mtu: 0, passes: this.#applied === this.#topology ? true : null }
    return { mtu: status.peer.mtu, passes: status.passesFullSize || (status.loss === "full-size" ? false : null) }
  }

  measures(): Measure[] {
    return this.#applied ? peerMeasures(this.#statuses()) : []
  }

  problems(): Problem[] {
    if (this.#topology === null) return []
    const failure = this.#failure ?? (this.#refusal?.kind === "unavailable" ? null : this.#refusal)
    const isCutOff = (id: string) => this.#outages.isConfirmed(id)
    if (failure === null) {
      if (!this.#applied || !this.#tunnel) return []
      return [...peerProblems(this.#applied, this.#statuses(), isCutOff), ...this.#tunnel.slowdowns()]
    }
    const code = failure.code === "wireguard_missing" ? failure.code : "tunnel_failed"
    const { self, peers, unreachable } = this.#topology
    const level = self.tenants || unreachable.length > 0 || peers.some(carriesFrames) ? "error" : "warning"
    return [{ code, message: failure.message, hint: failure.hint || "ovl retries automatically", level }]
  }

  #statuses() {
    return this.#applied && this.#tunnel ? this.#tunnel.statuses(this.#applied) : []
  }

  async #pass(): Promise<number | null> {
    const { clock } = this.deps
    const topology = this.#topology
    const isSynced = this.#isSynced
    if (topology === null) return isSynced && !this.#isUsed ? this.#remove() : null
    const recheck = clock.monotonic() >= this.#recheckAt
    try {
      if (recheck) {
        this.#recheckAt = clock.monotonic() + RECHECK_INTERVAL_MS
        this.#contain()
      }
      this.#filterSenders(recheck)
      if (topology.senders) await this.#openTunnel().removeMergingDevices()
    } catch (error) {
      await this.#openTunnel().refuseLimited(topology, isSynced)
      throw error
    }
    const tunnel = this.#openTunnel()
    const facts = await tunnel.pass(topology, { recheck, isSynced })
    this.#applied = topology
    this.#failure = null
    this.#retryMs = RETRY_MIN_MS
    const statuses = this.#statuses()
    this.#lastStatuses = new Map(statuses.map((status) => [status.peer.id, status]))
    const down = statuses.filter((each) => each.peer.alive && carriesFrames(each.peer) && pathOf(each) === "down")
    void this.#outages.update(down.map(({ peer }) => peer.id))
    // Do not report the tunnel's keys if this node's record has changed during the reconcile: the report could cancel a
    // newly requested key rotation.
    if (isSynced && Bun.deepEquals(topology.self, this.#topology?.self)) this.#report(facts)
    if (isSynced) this.onReconciled()
    return tunnel.nextPassMs(topology)
  }

  #openTunnel(): Tunnel {
    this.#tunnel ??= new Tunnel({
      ...this.deps,
      nodeId: this.deps.identity.nodeId,
      onRepair: (objects) => this.#repaired(objects),
      onPeers: ({ senders }) => {
        if (senders === null && this.#topology?.senders === null) this.#senders.remove()
      },
      wake: () => this.#loop.run(),
    })
    return this.#tunnel
  }

  #filterSenders(recheck: boolean): void {
    const senders = this.#topology?.senders
    if (senders) this.#senders.ensure(senders, { recheck, isSynced: this.#isSynced })
  }

  #contain(): void {
    setMark(this.deps.dataDir, this.deps.identity, "tunnel", true)
    const written = this.deps.kernel.tunnel.contain()
    if (this.#isContained) this.#repaired(written)
    this.#isContained = true
  }

  /** Removes the tunnel. The `tunnel` mark in the identity file is cleared last: it also means unfinished cleanup. */
  async #remove(): Promise<number | null> {
    const { identity, dataDir, clusterState, kernel, dataplane } = this.deps
    const isRecorded = clusterState.nodes.get(identity.nodeId)?.tunnel != null
    if (!hasMark(identity, "tunnel") && !isRecorded) return null
    this.#tunnel?.close()
    this.#tunnel = this.#applied = this.#failure = null
    this.#lastStatuses.clear()
    await kernel.tunnel.removeDevice(TUNNEL_DEVICE)
    // The rules that keep tunnel traffic off the underlay must outlast the last secure VXLAN device.
    await dataplane.settled()
    if (this.#isUsed) return null
    this.#isContained = false
    this.#senders.remove()
    kernel.tunnel.remove()
    if (isRecorded) this.#report(null)
    else setMark(dataDir, identity, "tunnel", false)
    return isRecorded ? this.#backOff() : null
  }

  /**
   * Reports the tunnel's keys to the cluster in the background, so that reconciles continue without a leader. The next
   * reconcile retries after a failure.
   */
  #report(facts: TunnelFacts | null): void {
    const { clusterState, cluster, identity } = this.deps
    const record = clusterState.nodes.get(identity.nodeId)?.tunnel
    if (this.#isReporting || (facts && Bun.deepEquals(record, { ...record, ...facts }))) return
    this.#isReporting = true
    // Peers must not learn a key that a crash would lose.
    void this.deps.stateFiles
      .commit()
      .then(() => cluster.updateTunnel({ id: identity.nodeId, facts }))
      .then(() => null, asOvlError)
      .then((refusal) => {
        this.#refusal = refusal
        this.#isReporting = false
      })
  }

  #failed(thrown: unknown): number {
    const error = asOvlError(thrown)
    if (error.message !== this.#failure?.message)
      this.deps.log.warn("tunnel is not up, will retry", { why: error.message })
    this.#failure = error
    this.#recheckAt = 0
    return this.#backOff()
  }

  #backOff(): number {
    const ms = this.#retryMs
    this.#retryMs = Math.min(2 * ms, RETRY_MAX_MS)
    return ms
  }

  #repaired(objects: readonly string[]): void {
    const findings = objects.map((object) => ({ object, expected: "as ovl made it", found: "missing or changed" }))
    emitRepairEvents({ findings, plan: "" }, this.deps.events)
  }
}
