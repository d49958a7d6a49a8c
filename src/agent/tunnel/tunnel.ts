/** The running tunnel of a node: each reconcile brings its devices in step with the topology and checks the paths. */
import type { Kernel } from "../../kernel/kernel.ts"
import { bootId } from "../../linux/process/process.ts"
import { isRelayed, STANDBY_DEVICE, STANDBY_PORT, TUNNEL_DEVICE, TUNNEL_PORT } from "../../model/tunnel/addresses.ts"
import { PASSTHROUGH_PORTS } from "../../model/tunnel/passthrough.ts"
import type { TunnelFacts, TunnelView } from "../../model/tunnel/schemas.ts"
import { newObservedPeer, type ObservedPeer } from "../../model/tunnel/wireguard.ts"
import { mainPeer, mainSettings, nestedMtu, tunnelMtus } from "../../overlay/tunnel/desired.ts"
import { standbyPeers, type Topology, type TunnelPeer, withRotatingLegs } from "../../overlay/tunnel/topology.ts"
import type { AgentContext } from "../components.ts"
import type { DataPlane } from "../dataplane/dataplane.ts"
import type { Identity } from "../host/identity.ts"
import type { StateFiles } from "../host/state-file.ts"
import { MERGER_HINT } from "../../model/tunnel/wireguard.ts"
import { DeviceSync } from "./device-sync.ts"
import { HANDSHAKE_BYTES } from "./handshake-turns.ts"
import { HelloExchange } from "./hello-exchange.ts"
import { KeyFile, ProbeKey } from "./key-file.ts"
import { KeyRotation } from "./key-rotation.ts"
import { PROBE_INTERVAL_MS } from "./pair-paths.ts"
import { PathFinder } from "./path-finder.ts"
import { isSettling, pathOf, type PeerStatus, peerView } from "./peer-status.ts"
import { RelayBindings } from "./relay-bindings.ts"
import { TunnelSockets } from "./sockets.ts"
import type { TlsLinks } from "./tls-links.ts"
import { newProblem, type Problem } from "../../model/problem.ts"

/**
 * The time between two reconciles of the tunnel while a peer is connecting, while paths are watched, and otherwise. The
 * device is polled because WireGuard reports no events.
 */
const PASS_INTERVAL_MS = { handshake: 100, watch: 1_000, idle: 5_000 }
/** WireGuard's REJECT_AFTER_TIME: a session that was not renewed ends after this time. */
const SESSION_MAX_MS = 180_000
/** A session counts as in use for this long after data has arrived. An idle relayed pair sends only its probes. */
const IN_USE_MS = 2 * PROBE_INTERVAL_MS.idle

export interface TunnelOptions extends Pick<AgentContext, "nodeId" | "clock" | "random" | "log"> {
  stateFiles: StateFiles
  identity: Pick<Identity, "keyPem">
  kernel: Pick<Kernel, "tunnel" | "sockets" | "pathMtu">
  links: TlsLinks
  dataplane: Pick<DataPlane, "segments">
  fallback: boolean
  onRepair: (objects: readonly string[]) => void
  /** Called after the devices' peers were synced, when no peer outside the topology remains. */
  onPeers: (topology: Topology) => void
  /** Requests a reconcile, and resolves after it. */
  wake: () => Promise<void>
}

export interface PassOptions {
  /** Whether to read links, addresses and routes again, because other programs may have changed them. */
  recheck: boolean
  /** Whether the cluster state has caught up. Stale cluster state must not revert the devices' configuration. */
  isSynced: boolean
}

/** The history of the sessions with one peer. Times are monotonic, except `lastHandshake`. */
interface SessionHistory {
  lastHandshake: number
  handshakes: number
  renewedAt: number
  waitingSince: number | null
  receivedBytes: number
  inUseUntil: number
}

function newHistory(now: number): SessionHistory {
  return { lastHandshake: 0, handshakes: 0, renewedAt: now, waitingSince: null, receivedBytes: 0, inUseUntil: 0 }
}

export class Tunnel {
  readonly #keys: KeyFile
  readonly #main: DeviceSync
  readonly #standby: DeviceSync
  readonly #rotation: KeyRotation
  readonly #probeKey: ProbeKey
  readonly #finder: PathFinder
  readonly #bindings: RelayBindings
  readonly #hellos: HelloExchange
  readonly #sockets: TunnelSockets
  readonly #bootId = bootId()
  /** The node's underlay address when the kernel's state was last read in full. */
  #address = ""
  /** The session history of each peer, by node id. */
  #history = new Map<string, SessionHistory>()

  constructor(private readonly deps: TunnelOptions) {
    this.#keys = new KeyFile(deps.stateFiles)
    const main = new DeviceSync({ ...deps, name: TUNNEL_DEVICE, port: TUNNEL_PORT })
    const standby = new DeviceSync({ ...deps, name: STANDBY_DEVICE, port: STANDBY_PORT })
    const sockets = new TunnelSockets({
      onHello: (bytes, address) => this.#hellos.receive(bytes, address),
      onProbe: (...packet) => this.#finder.receive(...packet),
      sockets: deps.kernel.sockets,
      log: deps.log,
    })
    const probeKey = new ProbeKey(deps.identity.keyPem)
    this.#bindings = new RelayBindings({ ...deps, driver: deps.kernel.tunnel })
    const finder = new PathFinder({
      ...deps,
      bindings: this.#bindings,
      probeKey,
      send: sockets.sendProbe.bind(sockets),
      onChange: () => void deps.wake(),
    })
    const isOnStandby = (nodeId: string): boolean => this.#rotation.isOnStandby(nodeId)
    const hellos = new HelloExchange({ ...deps, main, finder, isOnStandby, send: sockets.sendHello.bind(sockets) })
    const standbyEndpoint = finder.standbyEndpoint.bind(finder)
    this.#rotation = new KeyRotation({ ...deps, keys: this.#keys, main, standby, standbyEndpoint, hellos })
    this.#hellos = hellos
    this.#probeKey = probeKey
    this.#main = main
    this.#standby = standby
    this.#sockets = sockets
    this.#finder = finder
  }

  /** Stops probing and closes the sockets. The WireGuard devices stay in the kernel. */
  close(): void {
    this.#finder.close()
    this.#sockets.close()
    this.deps.dataplane.segments.follow({ nodeIds: [], mtu: 0 })
  }

  /**
   * Runs one reconcile pass, and returns the facts for the node's record. The device already uses the returned key.
   * Calls must not overlap.
   */
  async pass(recorded: Topology, { recheck, isSynced }: PassOptions): Promise<TunnelFacts> {
    const topology = this.#withRotatingLegs(recorded)
    const main = this.#main
    const { index } = await main.syncLink(mainSettings(topology), recheck, topology.senders === null)
    if (isSynced) await this.#rotation.syncStandby(topology)
    const nextKey = isSynced ? this.#rotation.advance(topology) : null
    await main.read()
    this.#finder.update(topology, (peer) => this.#present(peer))
    const { privateKey, publicKey } = this.#keys.current
    const hasMoved = recheck && (topology.self.nat === true || topology.self.address !== this.#address)
    if (recheck) this.#address = topology.self.address
    if (isSynced || main.peers.size === 0) await main.syncPeers(privateKey, this.#desiredPeers(topology), hasMoved)
    if (isSynced) this.deps.onPeers(topology)
    this.#bindings.sync(topology, { recheck, isSynced })
    this.#limitSegments(topology)
    // Sockets are opened after the peers are written, so that a port in use cannot keep a removed node's key in force.
    await this.#sockets.ensure(topology)
    this.#finder.probe()
    this.#recordSessions(topology)
    this.#hellos.tick(topology)
    main.syncMerger(recheck)
    return { publicKey, nextKey, instance: `${this.#bootId}/${index}`, probeKey: this.#probeKey.publicKey }
  }

  /**
   * Adds the sessions between nodes and relays to a key rotation. The rotating end waits for each added peer, so it adds
   * only sessions in which data arrives. The other end adds each session whose path may work. An added session stays
   * until the rotation ends, also through a restart of the daemon, which then has no history.
   */
  #withRotatingLegs(topology: Topology): Topology {
    const now = this.deps.clock.monotonic()
    return withRotatingLegs(topology, ({ id, tunnel }) => {
      const history = this.#history.get(id)
      if (!history || this.#standby.peers.has(tunnel.nextKey ?? tunnel.publicKey)) return true
      if (now < history.inUseUntil) return true
      const isBlocked = this.#finder.isProbed(id) && this.#finder.chosen(id) === null
      return tunnel.nextKey !== null && !isBlocked && history.handshakes > 0 && now - history.renewedAt < SESSION_MAX_MS
    })
  }

  #limitSegments(topology: Topology): void {
    const nested = topology.peers.filter((peer) => peer.mtu > 0 && isRelayed(this.#present(peer)?.endpoint ?? ""))
    this.deps.dataplane.segments.follow({ nodeIds: nested.map(({ id }) => id), mtu: nestedMtu(topology, nested) })
  }

  countOwnPacket(nodeId: string, bytes: number): void {
    this.#finder.countOwnPacket(nodeId, bytes)
  }

  probeDirectly(nodeId: string): void {
    this.#finder.probeDirectly(nodeId)
  }

  directAnswerAt(nodeId: string): number | undefined {
    return this.#finder.directAnswerAt(nodeId)
  }

  /** Changes the MTUs of the devices and of their present routes at once, ahead of the next reconcile. */
  applyMtus(topology: Topology): void {
    const mtus = tunnelMtus(topology)
    for (const device of [this.#main, this.#standby]) device.applyMtus(mtus)
  }

  /**
   * Removes devices whose wireguard-go merges packets, which cannot be filtered. Call it before a reconcile with nodes
   * that are limited to tenants; that reconcile creates the devices again. Errors: tunnel_failed.
   */
  async removeMergingDevices(): Promise<void> {
    for (const device of [this.#standby, this.#main]) await device.removeIfMerging()
  }

  /**
   * Removes the peers that are limited to tenants. Call it instead of `pass` while their filters are not in force. It
   * also syncs the other peers, so that a removed node's key does not stay in the meantime.
   */
  async refuseLimited(topology: Topology, isSynced: boolean): Promise<void> {
    const limited = topology.peers.filter(({ isLimited }) => isLimited)
    const keys = limited.flatMap(({ tunnel }) => [tunnel.publicKey, tunnel.nextKey ?? []].flat())
    for (const device of [this.#main, this.#standby]) await device.removePeers(keys)
    if (!isSynced || this.#main.device === null) return
    const peers = topology.peers.filter(({ isLimited }) => !isLimited)
    await this.#main.syncPeers(this.#keys.current.privateKey, this.#desiredPeers({ ...topology, peers }))
  }

  /** Returns the device's entry for the peer. A peer whose key has just changed is found by its tunnel address. */
  #present({ tunnel }: TunnelPeer): ObservedPeer | undefined {
    return this.#main.peers.get(tunnel.publicKey) ?? this.#main.peerAt(tunnel.address)
  }

  #desiredPeers(topology: Topology) {
    const relay = topology.peers.find(({ id }) => id === topology.relays[0]?.id)
    const isRelayUp = relay !== undefined && this.#main.hasSession(relay.tunnel.publicKey)
    return topology.peers.map((peer) => {
      const path = { verified: this.#finder.endpoint(peer), isProbed: this.#finder.isProbed(peer.id) }
      const desired = mainPeer(topology, peer, { ...path, present: this.#present(peer), isRelayUp })
      return { ...desired, awaitsFirstHello: this.#hellos.awaitsFirstHello(peer.id) }
    })
  }

  #recordSessions({ peers }: Topology): void {
    const now = this.deps.clock.monotonic()
    const before = this.#history
    this.#history = new Map()
    for (const { id, active, tunnel } of peers) {
      const history = before.get(id) ?? newHistory(now)
      const { lastHandshake = 0, receivedBytes: onMain = 0 } = this.#main.peers.get(tunnel.publicKey) ?? {}
      const receivedBytes = onMain + (this.#standby.peers.get(tunnel.nextKey ?? tunnel.publicKey)?.receivedBytes ?? 0)
      // Keepalives and handshake initiations also arrive on a path that works in one direction only.
      if (receivedBytes - history.receivedBytes > HANDSHAKE_BYTES.initiation) history.inUseUntil = now + IN_USE_MS
      history.receivedBytes = receivedBytes
      if (lastHandshake > 0 && lastHandshake !== history.lastHandshake)
        Object.assign(history, { lastHandshake, handshakes: history.handshakes + 1, renewedAt: now })
      const hasSession = this.#main.hasSession(tunnel.publicKey) && now - history.renewedAt < SESSION_MAX_MS
      history.waitingSince = hasSession || !active ? null : (history.waitingSince ?? now)
      this.#history.set(id, history)
    }
  }

  /** Returns each peer's status. This method and the following methods expect the topology of the last reconcile. */
  statuses({ peers }: Topology): PeerStatus[] {
    const now = this.deps.clock.monotonic()
    return peers.map((peer) => {
      const { waitingSince = now, handshakes = 0, inUseUntil = 0 } = this.#history.get(peer.id) ?? {}
      const observed = this.#main.peers.get(peer.tunnel.publicKey) ?? newObservedPeer(peer.tunnel.publicKey)
      // While the standby device carries the traffic, the main device's session and hellos say nothing of the path.
      const isCarried = this.#rotation.isOnStandby(peer.id) && now < inUseUntil
      const waitedMs = waitingSince === null || isCarried ? null : now - waitingSince
      const probed = { chosen: this.#finder.chosen(peer.id), linkFailure: this.deps.links.failure(peer.id) }
      const hellos = {
        loss: isCarried ? null : this.#hellos.loss(peer.id),
        passesFullSize: this.#hellos.passesFullSize(peer.id),
      }
      const isConfirmed = this.#hellos.isConfirmed(peer.id)
      const times = {
        helloAt: this.#hellos.answeredAt(peer.id),
        fullHelloAt: this.#hellos.fullSentAt(peer.id),
        helloGapAt: this.#hellos.gapAt(peer.id),
      }
      const pairedRelays = this.#finder.pairedRelays(peer.id)
      return { peer, observed, waitedMs, isConfirmed, handshakes, pairedRelays, ...probed, ...hellos, ...times }
    })
  }

  nextPassMs(topology: Topology): number {
    if (this.#main.isHolding) return 0
    const { self, peers, relays } = topology
    const isRotating =
      self.tunnel?.rotating || standbyPeers(this.#withRotatingLegs(topology)).some(({ alive }) => alive)
    const isConnecting = this.statuses(topology).some((status) => pathOf(status) === "connecting" || isSettling(status))
    if (isRotating || isConnecting) return PASS_INTERVAL_MS.handshake
    const isRelaying = relays.some(({ id }) => id === self.id) && peers.some(({ active }) => active)
    const isWatching = this.#finder.hasPairs || this.#hellos.isRetrying || isRelaying
    return isWatching ? PASS_INTERVAL_MS.watch : PASS_INTERVAL_MS.idle
  }

  /** Returns a warning for each part that would make the tunnel faster, and that the kernel has refused. */
  slowdowns(): Problem[] {
    const parts = [
      {
        why: this.#main.mergerFailure,
        effect: "wireguard-go gets TCP's packets one by one",
        hint: MERGER_HINT,
      },
      {
        why: this.#bindings.failure,
        effect: "as a relay, this node can carry packets only nested",
        hint: "if the kernel lacks a module, run `modprobe nft_dup_ipv4`; ovl retries automatically",
      },
      {
        why: this.deps.dataplane.segments.failure,
        effect: "full-size TCP segments pass the relay in two fragments",
        hint: `open the relay's UDP ports ${PASSTHROUGH_PORTS.join(" to ")}, or run Linux 5.12 or later on this host`,
      },
    ]
    return parts.flatMap(({ why, effect, hint }): Problem[] =>
      why === null ? [] : [newProblem("tunnel_slow", { message: `${effect}: ${why}`, hint })],
    )
  }

  /** Returns the tunnel as the API shows it, or null until the node has its tunnel address. */
  view(topology: Topology): TunnelView | null {
    const { device } = this.#main
    if (!device || !topology.self.tunnel) return null
    const { address, publicKey } = topology.self.tunnel
    const peers = this.statuses(topology).map((status) => peerView(topology, status))
    peers.sort((a, b) => (a.node < b.node ? -1 : 1))
    return { device: device.name, implementation: device.implementation, address, port: TUNNEL_PORT, publicKey, peers }
  }
}
