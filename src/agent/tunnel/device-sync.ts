/** Keeps one WireGuard device as desired, by difference. */
import type { Clock } from "../../base/clock.ts"
import { OvlError } from "../../base/errors.ts"
import type { Kernel, WireguardDevice } from "../../kernel/kernel.ts"
import type { DeviceChange, LinkSettings, ObservedDevice, ObservedPeer } from "../../model/tunnel/wireguard.ts"
import { type DesiredPeer, planPeers, type TunnelMtus } from "../../overlay/tunnel/desired.ts"
import { EndpointHold } from "./endpoint-hold.ts"
import { HandshakeTurns } from "./handshake-turns.ts"
import { explainPortInUse } from "./sockets.ts"

export interface DeviceSyncOptions {
  name: string
  port: number
  kernel: Pick<Kernel, "tunnel">
  clock: Clock
  /** Called with the names of objects that another program had changed. */
  onRepair: (objects: readonly string[]) => void
}

export class DeviceSync {
  readonly #o: DeviceSyncOptions
  readonly #turns = new HandshakeTurns()
  readonly #hold: EndpointHold
  device: WireguardDevice | null = null
  /** By public key, as last read. */
  peers: ReadonlyMap<string, ObservedPeer> = new Map()
  /** Times of the handshakes that the device's previous key made, by peer. */
  #staleHandshakes = new Map<string, number>()
  #observed: ObservedDevice = { privateKey: null, port: 0, peers: [] }
  #byAddress: Map<string, ObservedPeer> | null = null
  #settings: LinkSettings | null = null

  constructor(options: DeviceSyncOptions) {
    this.#o = options
    this.#hold = new EndpointHold(options.clock)
  }

  /** Whether an endpoint is being held, for which `syncPeers` should be called again at once. */
  get isHolding(): boolean {
    return this.#hold.held().length > 0
  }

  /** Whether the device's present key has completed a handshake with this one. */
  hasSession(publicKey: string): boolean {
    const time = this.peers.get(publicKey)?.lastHandshake ?? 0
    return time > 0 && time !== this.#staleHandshakes.get(publicKey)
  }

  /** The peer that has this tunnel address, as last read. */
  peerAt(address: string): ObservedPeer | undefined {
    this.#byAddress ??= new Map(this.peers.values().flatMap((peer) => peer.allowedIps.map((prefix) => [prefix, peer])))
    return this.#byAddress.get(`${address}/32`)
  }

  /** Creates the device if it is missing. Reads the kernel only if the settings are new, or with `recheck`. */
  async syncLink(settings: LinkSettings, recheck: boolean): Promise<WireguardDevice> {
    const { kernel, name, onRepair } = this.#o
    const isSame = () => Bun.deepEquals(settings, this.#settings)
    if (this.device && !recheck && isSame()) return this.device
    const device = await kernel.tunnel.ensureDevice(name)
    if (device.index !== this.device?.index) this.peers = new Map()
    this.device = device
    await explainPortInUse(this.#o, () => {
      // Compared here, because `applyMtus` may have run since the call.
      const wasApplied = isSame()
      const changed = device.ensureSettings(settings)
      this.#settings = settings
      if (wasApplied && changed.length > 0) onRepair(changed)
    })
    return device
  }

  /** Changes only a device that `syncLink` has set up. */
  applyMtus({ mtu, limits }: TunnelMtus): void {
    if (this.device === null || this.#settings === null) return
    const routes = this.#settings.routes.map(({ mtu: _, ...route }) => ({ ...route, ...limits.get(route.dst) }))
    const settings = { ...this.#settings, mtu, routes }
    if (Bun.deepEquals(settings, this.#settings)) return
    this.device.ensureSettings(settings)
    this.#settings = settings
  }

  /** Call after `syncLink`. */
  async read(): Promise<void> {
    this.#observed = await this.device!.read()
    this.#byAddress = null
    this.peers = new Map(this.#observed.peers.map((peer) => [peer.publicKey, peer]))
  }

  /** Call after `read`. */
  async syncPeers(privateKey: string, desired: readonly DesiredPeer[], rewriteEndpoints = false): Promise<void> {
    const { port, clock } = this.#o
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
    await explainPortInUse(this.#o, () => this.device!.configure(change))
    await this.#hold.write(this.device!)
    await this.read()
  }

  /** Call before the peers are created again: a hello that arrives during the write must not confirm their sessions. */
  #forgetSessions(publicKeys: ReadonlySet<string>): void {
    const peers = [...this.peers.values()]
    const forget = (peer: ObservedPeer) => (publicKeys.has(peer.publicKey) ? { ...peer, lastHandshake: 0 } : peer)
    this.peers = new Map(peers.map((peer) => [peer.publicKey, forget(peer)]))
  }

  /** Uses the device that exists, and creates none. */
  async removePeers(publicKeys: readonly string[]): Promise<void> {
    this.device = this.#o.kernel.tunnel.findDevice(this.#o.name)
    if (this.device === null) return
    await this.read()
    const present = publicKeys.filter((key) => this.peers.has(key))
    if (present.length === 0) return
    await this.device.configure({ peers: present.map((publicKey) => ({ publicKey, remove: true })) })
    await this.read()
  }

  /** Removes a device on which the filter of senders cannot hold, if `syncLink` can replace it. Errors: tunnel_failed. */
  async removeIfMerging(): Promise<void> {
    const { kernel, name } = this.#o
    if (!kernel.tunnel.findDevice(name)?.mergesPackets) return
    if (kernel.tunnel.implementation() !== null) return this.remove()
    const why = "its wireguard-go merges packets, which cannot be filtered, and the program is no longer installed"
    throw new OvlError("tunnel_failed", `${name} refuses limited nodes: ${why}`, {
      hint: "install the package wireguard-go, and ovl replaces the device",
    })
  }

  async remove(): Promise<void> {
    const { kernel, name } = this.#o
    // Remove the routes first: a device that is being deleted drops packets routed to it.
    if (this.device && this.#settings) {
      const [device, settings] = [this.device, { ...this.#settings, routes: [] }]
      this.device = this.#settings = null
      this.peers = new Map()
      device.ensureSettings(settings)
    }
    await kernel.tunnel.removeDevice(name)
  }
}
