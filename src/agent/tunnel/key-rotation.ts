/**
 * Rotates keys without packet loss. WireGuard assigns an allowed IP to one peer only, so a device cannot accept a
 * node's old and new key at once. Both ends therefore create a standby device for the new key and route over it after
 * its handshake. Then the idle main devices change the key, routes move back after their handshake, and the standby
 * devices are deleted. The current step is derived from the node's record and key file, so a restarted daemon resumes.
 */
import { messageOf } from "../../base/errors.ts"
import { standbyPeer, standbySettings } from "../../overlay/tunnel/desired.ts"
import { standbyPeers, type Topology, type TunnelPeer } from "../../overlay/tunnel/topology.ts"
import type { AgentContext } from "../components.ts"
import type { DeviceSync } from "./device-sync.ts"
import type { KeyFile } from "./key-file.ts"

/** A step's condition must hold this long: packets in flight arrive, and peers move their routes. */
const DRAIN_MS = 500
/** A step ends after this time regardless of peers: a blocked path must not keep a compromised key in use. */
const STEP_TIMEOUT_MS = 12_000
/** Size of a WireGuard keepalive message. */
const KEEPALIVE_BYTES = 32

export interface KeyRotationOptions extends Pick<AgentContext, "clock" | "log"> {
  keys: KeyFile
  main: DeviceSync
  standby: DeviceSync
  standbyEndpoint: (peer: TunnelPeer) => string | null
}

interface Step {
  name: string
  since: number
  /** When its condition last failed. */
  blockedAt: number
  isDone: boolean
}

export class KeyRotation {
  readonly #o: KeyRotationOptions
  /** Ids of the peers that are routed over the standby device; null: not known since the start. */
  #routed: ReadonlySet<string> | null = null
  #received = new Map<string, number>()
  #step: Step | null = null
  #hasWarned = false

  constructor(options: KeyRotationOptions) {
    this.#o = options
  }

  /** Call before the main device's peers are changed. Never rejects: without a standby device, keys change in place. */
  async syncStandby(topology: Topology): Promise<void> {
    const { standby, log } = this.#o
    const peers = standbyPeers(topology)
    try {
      if (peers.length > 0) return await this.#raiseStandby(topology, peers)
      if (standby.device || this.#routed === null) await standby.remove()
      this.#routed = new Set()
      this.#hasWarned = false
    } catch (error) {
      if (!this.#hasWarned) log.warn("standby device is not up, will retry", { why: messageOf(error) })
      this.#hasWarned = true
    }
  }

  async #raiseStandby(topology: Topology, peers: readonly TunnelPeer[]): Promise<void> {
    const { standby, keys } = this.#o
    const own = topology.self.tunnel?.nextKey
    const { privateKey } = own && own !== keys.current.publicKey ? keys.next() : keys.current
    const routed = () => peers.filter((peer) => this.#hasStandbySession(peer) && !this.#isMainReady(topology, peer))
    const desired = (peer: TunnelPeer) => standbyPeer(topology, peer, this.#o.standbyEndpoint(peer))
    await standby.syncLink(standbySettings(topology, routed().map(desired)), true)
    await standby.read()
    await standby.syncPeers(privateKey, peers.map(desired))
    await standby.syncLink(standbySettings(topology, routed().map(desired)), false)
    this.#routed = new Set(routed().map(({ id }) => id))
  }

  #hasStandbySession({ tunnel }: TunnelPeer): boolean {
    return this.#o.standby.hasSession(tunnel.nextKey ?? tunnel.publicKey)
  }

  /** Both main devices have their final keys, and a session with them. */
  #isMainReady({ self }: Topology, { tunnel }: TunnelPeer): boolean {
    const areFinal = [self.tunnel, tunnel].every((end) => !end?.nextKey || end.nextKey === end.publicKey)
    return areFinal && this.#o.main.hasSession(tunnel.publicKey)
  }

  /** Advances this node's own rotation, which may change its current key. Returns `nextKey` for its record. */
  advance(topology: Topology): string | null {
    const { keys } = this.#o
    const record = topology.self.tunnel
    if (!record?.rotating) return null
    const peers = standbyPeers(topology).filter(({ alive }) => alive)
    if (record.nextKey === keys.current.publicKey) {
      if (record.publicKey !== record.nextKey) return record.nextKey
      const senders = this.#standbySenders()
      const late = peers.filter((peer) => !this.#isMainReady(topology, peer) || senders.has(peer.tunnel.publicKey))
      return this.#isOver(`return ${record.nextKey}`, late) ? null : record.nextKey
    }
    const next = keys.next().publicKey
    const late = peers.filter(({ id }) => !this.#routed?.has(id))
    if (record.nextKey === next && this.#isOver(`leave ${next}`, late)) keys.promote()
    return next
  }

  /** Keys of the peers that have sent data over the standby device since the last call. */
  #standbySenders(): Set<string> {
    const before = this.#received
    this.#received = new Map(this.#o.standby.peers.values().map((peer) => [peer.publicKey, peer.receivedBytes]))
    const senders = [...this.#received].filter(([key, bytes]) => bytes - (before.get(key) ?? 0) > KEEPALIVE_BYTES)
    return new Set(senders.map(([key]) => key))
  }

  #isOver(name: string, late: readonly TunnelPeer[]): boolean {
    const now = this.#o.clock.monotonic()
    if (this.#step?.name !== name) this.#step = { name, since: now, blockedAt: now, isDone: false }
    const step = this.#step
    if (step.isDone) return true
    if (late.length > 0) step.blockedAt = now
    step.isDone = now - step.blockedAt >= DRAIN_MS || now - step.since >= STEP_TIMEOUT_MS
    if (step.isDone && late.length > 0)
      this.#o.log.warn("key rotation continues without a handshake", { nodes: late.map((peer) => peer.name).join() })
    return step.isDone
  }
}
