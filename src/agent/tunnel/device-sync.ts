/** Keeps one WireGuard device in its desired state, by writing only what differs. */
import type { Clock } from "../../base/clock.ts"
import { messageOf, OvlError } from "../../base/errors.ts"
import type { Log } from "../../base/log.ts"
import type { Kernel, WireguardDevice } from "../../kernel/kernel.ts"
import type {
  DeviceChange,
  LinkSettings,
  MergerLimits,
  ObservedDevice,
  ObservedPeer,
} from "../../model/tunnel/wireguard.ts"
import { type DesiredPeer, planPeers, type TunnelMtus } from "../../overlay/tunnel/desired.ts"
import { EndpointHold } from "./endpoint-hold.ts"
import { HandshakeTurns } from "./handshake-turns.ts"
import { NarrowPaths } from "./narrow-paths.ts"
import { explainPortInUse } from "./sockets.ts"

export interface DeviceSyncOptions {
  name: string
  port: number
  kernel: Pick<Kernel, "tunnel" | "pathMtu">
  clock: Clock
  log: Log
  /** Called with the names of objects that another program had changed. */
  onRepair: (objects: readonly string[]) => void
}

export class DeviceSync {
  readonly #turns = new HandshakeTurns()
  readonly #hold: EndpointHold
  readonly #paths = new NarrowPaths((address) => {
    // A link-local endpoint has a zone, which is no part of its address.
    const path = this.deps.kernel.pathMtu(null, address.replace(/%.*/, ""))
    return path && (path.refused ?? path.mtu)
  })
  /** What the merger was last written for, or null if its state is unknown. */
  #merger: { index: number; limits: MergerLimits } | null = null
  /** Why the last write of the merger has failed, or null. */
  #mergerFailure: string | null = null
  device: WireguardDevice | null = null
  /** The device's peers by public key, as last read from the kernel. */
  peers: ReadonlyMap<string, ObservedPeer> = new Map()
  /** The time of each peer's last handshake before the device's key changed, by the peer's public key. */
  #staleHandshakes = new Map<string, number>()
  #observed: ObservedDevice = { privateKey: null, port: 0, peers: [] }
  #byAddress: Map<string, ObservedPeer> | null = null
  #settings: LinkSettings | null = null

  constructor(private readonly deps: DeviceSyncOptions) {
    this.#hold = new EndpointHold(deps.clock)
  }

  /** Whether a peer's endpoint is being rewritten continuously. If so, call `syncPeers` again at once. */
  get isHolding(): boolean {
    return this.#hold.held().length > 0
  }

  get mergerFailure(): string | null {
    return this.#mergerFailure
  }

  /** Whether the device has completed a handshake with the peer `publicKey` since its own key last changed. */
  hasSession(publicKey: string): boolean {
    const time = this.peers.get(publicKey)?.lastHandshake ?? 0
    return time > 0 && time !== this.#staleHandshakes.get(publicKey)
  }

  /** The peer that has this tunnel address, as last read. */
  peerAt(address: string): ObservedPeer | undefined {
    this.#byAddress ??= new Map(this.peers.values().flatMap((peer) => peer.allowedIps.map((prefix) => [prefix, peer])))
    return this.#byAddress.get(`${address}/32`)
  }

  /**
   * Creates the device if it is missing. Reads the kernel only if the settings are new, or with `recheck`. Set
   * `mayMerge` only in a cluster without limited nodes, and call `syncMerger` then.
   */
  async syncLink(settings: LinkSettings, recheck: boolean, mayMerge = false): Promise<WireguardDevice> {
    const { kernel, name, onRepair } = this.deps
    const isSame = () => Bun.deepEquals(settings, this.#settings)
    if (this.device && !recheck && isSame()) return this.device
    const device = await kernel.tunnel.ensureDevice(name, mayMerge)
    if (device.index !== this.device?.index) this.peers = new Map()
    this.device = device
    await explainPortInUse(this.deps, () => {
      // The settings are compared only now, because `applyMtus` may have changed them during the awaits above.
      const wasApplied = isSame()
      const changed = device.ensureSettings(settings)
      this.#settings = settings
      if (wasApplied && changed.length > 0) onRepair(changed)
    })
    return device
  }

  /** Sets the MTUs of the device and its routes. Does nothing until `syncLink` has set the device up. */
  applyMtus({ mtu, limits }: TunnelMtus): void {
    if (this.device === null || this.#settings === null) return
    const routes = this.#settings.routes.map(({ mtu: _, ...route }) => ({ ...route, ...limits.get(route.dst) }))
    const settings = { ...this.#settings, mtu, routes }
    if (Bun.deepEquals(settings, this.#settings)) return
    this.device.ensureSettings(settings)
    this.#settings = settings
  }

  /** Reads the device's key, port and peers from the kernel. Call `syncLink` first. */
  async read(): Promise<void> {
    this.#observed = await this.device!.read()
    this.#byAddress = null
    this.peers = new Map(this.#observed.peers.map((peer) => [peer.publicKey, peer]))
  }

  /** Writes the key, the port and the peers where they differ from the last reading. Call `read` first. */
  async syncPeers(privateKey: string, desired: readonly DesiredPeer[], rewriteEndpoints = false): Promise<void> {
    const { port, clock } = this.deps
    const observed = this.#observed
    const { peers, restart } = this.#turns.apply(desired, this.peers, clock.monotonic())
    const change: DeviceChange = { peers: planPeers(peers, observed.peers, { restart, rewriteEndpoints }) }
    if (observed.port !== port) change.port = port
    if (observed.privateKey !== privateKey) {
      change.privateKey = privateKey
      this.#staleHandshakes = new Map(observed.peers.map((peer) => [peer.publicKey, peer.lastHandshake]))
    }
    this.#hold.update(desired, this.peers)
    if (change.peers.length === 0 && !change.port && !change.privateKey && !this.isHolding) return
    if (restart.size > 0) this.#forgetSessions(restart)
    await explainPortInUse(this.deps, () => this.device!.configure(change))
    await this.#hold.write(this.device!)
    await this.read()
  }

  /**
   * Keeps the main device's merger in step with the paths to its peers. Call `read` first. It writes to the kernel only
   * after a change, or with `recheck`. It never throws: without the merger, packets go one by one.
   */
  syncMerger(recheck: boolean): void {
    const { kernel, clock, log, onRepair } = this.deps
    const { index, mergesPackets } = this.device!
    const limits = this.#paths.find(mergesPackets ? this.#observed.peers : [], this.#settings!, clock.monotonic())
    const isSame = Bun.deepEquals({ index, limits }, this.#merger)
    if (isSame && !recheck) return
    this.#merger = { index, limits }
    try {
      const changed = kernel.tunnel.ensureMerger(limits)
      if (isSame && changed.length > 0 && this.#mergerFailure === null) onRepair(changed)
      this.#mergerFailure = null
    } catch (error) {
      const why = messageOf(error)
      if (why !== this.#mergerFailure) log.warn("large segments do not reach wireguard-go, will retry", { why })
      this.#mergerFailure = why
    }
  }

  /**
   * Marks the peers as having no session. Call it before the peers are recreated, so that a hello that arrives during
   * the write does not confirm their old sessions.
   */
  #forgetSessions(publicKeys: ReadonlySet<string>): void {
    const peers = [...this.peers.values()]
    const forget = (peer: ObservedPeer) => (publicKeys.has(peer.publicKey) ? { ...peer, lastHandshake: 0 } : peer)
    this.peers = new Map(peers.map((peer) => [peer.publicKey, forget(peer)]))
  }

  /** Removes the peers from the device if the device exists. Never creates the device. */
  async removePeers(publicKeys: readonly string[]): Promise<void> {
    this.device = this.deps.kernel.tunnel.findDevice(this.deps.name)
    if (this.device === null) return
    await this.read()
    const present = publicKeys.filter((key) => this.peers.has(key))
    if (present.length === 0) return
    await this.device.configure({ peers: present.map((publicKey) => ({ publicKey, remove: true })) })
    await this.read()
  }

  /**
   * Removes the device if its wireguard-go merges packets, which defeats the filter of source addresses. Throws
   * tunnel_failed instead if `syncLink` could not create a replacement.
   */
  async removeIfMerging(): Promise<void> {
    const { kernel, name } = this.deps
    if (!kernel.tunnel.findDevice(name)?.mergesPackets) return
    if (kernel.tunnel.implementation() !== null) return this.remove()
    const why = "its wireguard-go merges packets, which cannot be filtered, and the program is no longer installed"
    throw new OvlError("tunnel_failed", `${name} refuses limited nodes: ${why}`, {
      hint: "install the package wireguard-go, and ovl replaces the device",
    })
  }

  async remove(): Promise<void> {
    const { kernel, name } = this.deps
    // Remove the routes first: a device that is being deleted drops packets routed to it.
    if (this.device && this.#settings) {
      const device = this.device
      const settings = { ...this.#settings, routes: [] }
      this.device = this.#settings = null
      this.peers = new Map()
      device.ensureSettings(settings)
    }
    await kernel.tunnel.removeDevice(name)
  }
}
