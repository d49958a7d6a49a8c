/**
 * Rotates keys without packet loss. WireGuard assigns an allowed IP to one peer only, so a device cannot accept a
 * node's old and new key at once. Both ends therefore create a standby device for the new key and route over it after
 * its handshake. Then the idle main devices change the key, routes move back when a hello has passed them both ways,
 * and the standby devices are deleted. The current step is derived from the node's record and key file, so a restarted
 * daemon resumes.
 */
import { messageOf } from "../../base/errors.ts"
import { standbyPeer, standbySettings } from "../../overlay/tunnel/desired.ts"
import { standbyPeers, type Topology, type TunnelPeer } from "../../overlay/tunnel/topology.ts"
import type { AgentContext } from "../components.ts"
import type { DeviceSync } from "./device-sync.ts"
import type { KeyFile } from "./key-file.ts"

/** A rotation step's condition must hold this long, so that packets in flight arrive and peers move their routes. */
export const DRAIN_MS = 500
/** A rotation step ends after this time regardless of peers: a blocked path must not keep a compromised key in use. */
const STEP_TIMEOUT_MS = 12_000
/**
 * The longer limit of the last step while the standby device still carries a peer. It outlasts the 15 s after which
 * WireGuard replaces a session that gets no answer (KEEPALIVE_TIMEOUT + REKEY_TIMEOUT).
 */
const RETURN_TIMEOUT_MS = 20_000
/** Size of a WireGuard keepalive message. */
const KEEPALIVE_BYTES = 32

export interface KeyRotationOptions extends Pick<AgentContext, "clock" | "log"> {
  keys: KeyFile
  main: DeviceSync
  standby: DeviceSync
  standbyEndpoint: (peer: TunnelPeer) => string | null
  hellos: { isConfirmedFor(topology: Topology, peer: TunnelPeer): boolean }
}

/** Whether the main devices of this node and the peer both have their final keys. */
export function hasFinalKeys({ self }: Topology, { tunnel }: TunnelPeer): boolean {
  return [self.tunnel, tunnel].every((end) => !end?.nextKey || end.nextKey === end.publicKey)
}

interface Step {
  name: string
  since: number
  timeoutMs: number
  /** When the step was first found waiting for no peer, on the monotonic clock. Null while it waits for a peer. */
  readyAt: number | null
  isDone: boolean
}

export class KeyRotation {
  /**
   * The ids of the peers that are routed over the standby device. Null until the first sync after the daemon starts.
   */
  #routed: ReadonlySet<string> | null = null
  #received = new Map<string, number>()
  #step: Step | null = null
  #hasWarned = false

  constructor(private readonly deps: KeyRotationOptions) {}

  /**
   * Creates, updates or removes the standby device. Call it before the main device's peers are changed. It never
   * rejects: without a standby device, keys change in place.
   */
  async syncStandby(topology: Topology): Promise<void> {
    const { standby, log } = this.deps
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
    const { standby, keys } = this.deps
    const own = topology.self.tunnel?.nextKey
    const { privateKey } = own && own !== keys.current.publicKey ? keys.next() : keys.current
    const routed = () => peers.filter((peer) => this.#hasStandbySession(peer) && !this.#isMainReady(topology, peer))
    const desired = (peer: TunnelPeer) => standbyPeer(topology, peer, this.deps.standbyEndpoint(peer))
    await standby.syncLink(standbySettings(topology, routed().map(desired)), true)
    await standby.read()
    await standby.syncPeers(privateKey, peers.map(desired))
    await standby.syncLink(standbySettings(topology, routed().map(desired)), false)
    this.#routed = new Set(routed().map(({ id }) => id))
  }

  /** Whether packets to the node leave by the standby device. */
  isOnStandby(nodeId: string): boolean {
    return this.#routed?.has(nodeId) ?? false
  }

  #hasStandbySession({ tunnel }: TunnelPeer): boolean {
    return this.deps.standby.hasSession(tunnel.nextKey ?? tunnel.publicKey)
  }

  /** Whether the main devices have a confirmed session with their final keys. A failed peer answers no hellos. */
  #isMainReady(topology: Topology, peer: TunnelPeer): boolean {
    const { main, hellos } = this.deps
    const hasSession = hasFinalKeys(topology, peer) && main.hasSession(peer.tunnel.publicKey)
    return hasSession && (!peer.alive || hellos.isConfirmedFor(topology, peer))
  }

  /** Advances this node's key rotation, which may change its current key. Returns `nextKey` for the node's record. */
  advance(topology: Topology): string | null {
    const { keys } = this.deps
    const record = topology.self.tunnel
    if (!record?.rotating) return null
    const peers = standbyPeers(topology).filter(({ alive }) => alive)
    if (record.nextKey === keys.current.publicKey) {
      if (record.publicKey !== record.nextKey) return record.nextKey
      const senders = this.#standbySenders()
      const late = peers.filter((peer) => !this.#isMainReady(topology, peer) || senders.has(peer.tunnel.publicKey))
      const timeoutMs = late.some(({ id }) => this.#routed?.has(id)) ? RETURN_TIMEOUT_MS : STEP_TIMEOUT_MS
      return this.#isOver(`return ${record.nextKey}`, late, timeoutMs) ? null : record.nextKey
    }
    const next = keys.next().publicKey
    const late = peers.filter(({ id }) => !this.#routed?.has(id))
    if (record.nextKey === next && this.#isOver(`leave ${next}`, late)) keys.promote()
    return next
  }

  /** Keys of the peers that have sent data over the standby device since the last call. */
  #standbySenders(): Set<string> {
    const before = this.#received
    this.#received = new Map(this.deps.standby.peers.values().map((peer) => [peer.publicKey, peer.receivedBytes]))
    const senders = [...this.#received].filter(([key, bytes]) => bytes - (before.get(key) ?? 0) > KEEPALIVE_BYTES)
    return new Set(senders.map(([key]) => key))
  }

  #isOver(name: string, late: readonly TunnelPeer[], timeoutMs = STEP_TIMEOUT_MS): boolean {
    const now = this.deps.clock.monotonic()
    if (this.#step?.name !== name) this.#step = { name, since: now, timeoutMs, readyAt: null, isDone: false }
    const step = this.#step
    if (step.isDone) return true
    // A step that has outlasted the shorter limit keeps the longer one, so that a late return is drained too.
    if (now - step.since < STEP_TIMEOUT_MS) step.timeoutMs = timeoutMs
    step.readyAt = late.length > 0 ? null : (step.readyAt ?? now)
    step.isDone = now - (step.readyAt ?? now) >= DRAIN_MS || now - step.since >= step.timeoutMs
    if (step.isDone && late.length > 0)
      this.deps.log.warn("key rotation continues without a handshake", { nodes: late.map((peer) => peer.name).join() })
    return step.isDone
  }
}
