/** The state that a node's WireGuard devices should have, as a function of its topology. */
import { familyOf } from "../../model/addresses/ip.ts"
import {
  DIRECT_RANGE,
  isInTunnelRange,
  isRelayed,
  RELAYED_RANGE,
  relayedAddress,
  STANDBY_PORT,
  TUNNEL_PORT,
  WIREGUARD_OVERHEAD_BYTES,
} from "../../model/tunnel/addresses.ts"
import {
  formatEndpoint,
  type LinkSettings,
  type ObservedPeer,
  type PeerChange,
  type PeerConfig,
} from "../../model/tunnel/wireguard.ts"
import { initiates, needsTraversal, type Topology, type TunnelPeer } from "./topology.ts"

/** Below the 30 s after which Linux forgets a UDP flow. */
const KEEPALIVE_SECONDS = 25
/** From behind NAT: each keepalive shows the peer this node's present public address. */
const ROAMING_KEEPALIVE_SECONDS = 2
/** During a key rotation, the lower metric of the standby device takes the traffic. */
const MAIN_METRIC = 20
const STANDBY_METRIC = 10

export interface DesiredPeer extends PeerConfig {
  /** When this node initiates the handshake. `only`: the peer cannot reach this node, so it cannot initiate. */
  turn: "first" | "second" | "only"
  /** Instance id of the peer's device. */
  instance: string
  /** For a peer that alone can initiate: the interval of its keepalives. */
  keepalivesFromPeerSeconds?: number
}

/** Path state that is local to this node and not in the catalog. */
export interface PathFacts {
  /** The verified direct endpoint of a peer behind NAT. */
  directEndpoint(nodeId: string): string | null
  /** There is a session with the relay. */
  isRelayUp: boolean
}

export function mainPeer(topology: Topology, peer: TunnelPeer, paths: PathFacts): DesiredPeer {
  const desired = desiredPeer(topology, peer, TUNNEL_PORT)
  if (peer.nat && !topology.self.nat) return { ...desired, keepalivesFromPeerSeconds: keepaliveFromNat(peer) }
  if (!needsTraversal(topology, peer)) return desired
  const direct = paths.directEndpoint(peer.id)
  if (direct !== null) return { ...desired, endpoint: direct }
  return paths.isRelayUp ? desired : { ...desired, keepaliveSeconds: 0 }
}

/** Nodes behind NAT use the relay during a key rotation. */
export function standbyPeer(topology: Topology, peer: TunnelPeer): DesiredPeer {
  const publicKey = peer.tunnel.nextKey ?? peer.tunnel.publicKey
  return { ...desiredPeer(topology, peer, STANDBY_PORT), publicKey, keepaliveSeconds: KEEPALIVE_SECONDS }
}

function desiredPeer(topology: Topology, peer: TunnelPeer, port: number): DesiredPeer {
  const { publicKey, instance, address } = peer.tunnel
  const common = { publicKey, instance, allowedIps: allowedIps(topology, peer) }
  const endpoint = peer.nat ? null : formatEndpoint(peer.reachedAt, port)
  if (topology.self.nat && !peer.nat)
    return { ...common, endpoint, keepaliveSeconds: keepaliveFromNat(peer), turn: "only" }
  return {
    ...common,
    endpoint: needsTraversal(topology, peer) ? formatEndpoint(relayedAddress(address), port) : endpoint,
    keepaliveSeconds: peer.active ? KEEPALIVE_SECONDS : 0,
    turn: initiates(topology, peer) ? "first" : "second",
  }
}

function keepaliveFromNat({ active }: TunnelPeer): number {
  return active ? ROAMING_KEEPALIVE_SECONDS : KEEPALIVE_SECONDS
}

/** The peer's tunnel address comes first, and without NAT it is the only one. */
function allowedIps({ self, relayId }: Topology, peer: TunnelPeer): string[] {
  const prefixes = [`${peer.tunnel.address}/32`]
  if (peer.nat && self.role === "server") prefixes.push(`${relayedAddress(peer.tunnel.address)}/32`)
  // On plain networks, a peer without NAT sends VXLAN from its underlay address, also through WireGuard.
  if (self.nat && !peer.nat && !isInTunnelRange(peer.address)) prefixes.push(`${peer.address}/32`)
  if (self.nat && peer.id === relayId) prefixes.push(RELAYED_RANGE)
  return prefixes
}

export function mainSettings(topology: Topology): LinkSettings {
  return settings(topology, topology.hasNat ? [DIRECT_RANGE, RELAYED_RANGE] : [DIRECT_RANGE], MAIN_METRIC)
}

/** `routed`: the peers whose traffic the device carries now. */
export function standbySettings(topology: Topology, routed: readonly TunnelPeer[]): LinkSettings {
  const prefixes = routed.flatMap((peer) => allowedIps(topology, peer).filter(isInTunnelRange))
  return settings(topology, prefixes, STANDBY_METRIC)
}

function settings({ self, hasNat }: Topology, prefixes: readonly string[], metric: number): LinkSettings {
  const mtu = self.underlayMtu - WIREGUARD_OVERHEAD_BYTES[familyOf(self.address)]
  const forwarding = hasNat && self.role === "server"
  if (!self.tunnel) return { mtu, forwarding, addresses: [], routes: [] }
  const own = self.tunnel.address
  const relayed = self.nat ? relayedAddress(own) : own
  return {
    mtu,
    forwarding,
    addresses: [...new Set([own, relayed])].map((address) => `${address}/32`),
    routes: prefixes.map((dst) => ({ dst, source: isRelayed(dst) ? relayed : own, metric })),
  }
}

// The changes that turn a device's peers into the desired ones. Unchanged peers keep their sessions.

export interface PlanOptions {
  /** Keys of peers to create again, which permits a new handshake at once. */
  restart: ReadonlySet<string>
  /** Also rewrites unchanged endpoints, which makes WireGuard select its source address again. */
  rewriteEndpoints: boolean
}

/** Removals come last, so that an allowed IP moves from a node's old key to its new one without a gap. */
export function planPeers(
  desired: readonly PeerConfig[],
  observed: readonly ObservedPeer[],
  { restart, rewriteEndpoints }: PlanOptions,
): PeerChange[] {
  const byKey = new Map(observed.map((peer) => [peer.publicKey, peer]))
  const byAddress = new Map(observed.flatMap((peer) => peer.allowedIps.map((prefix) => [prefix, peer])))
  const changes = desired.flatMap(({ publicKey, allowedIps, keepaliveSeconds, endpoint }): PeerChange[] => {
    const present = byKey.get(publicKey)
    // The endpoint of a peer behind NAT is learned from its packets. Its new key has the endpoint of the old one.
    const known = endpoint ?? (present ?? byAddress.get(allowedIps[0]!))?.endpoint ?? null
    const wanted = { publicKey, allowedIps, endpoint: known, keepaliveSeconds: known === null ? 0 : keepaliveSeconds }
    if (!present) return [wanted]
    if (restart.has(publicKey)) return [{ publicKey, remove: true }, wanted]
    return difference(wanted, present, rewriteEndpoints)
  })
  for (const { publicKey } of desired) byKey.delete(publicKey)
  return [...changes, ...[...byKey.keys()].map((publicKey): PeerChange => ({ publicKey, remove: true }))]
}

function difference(wanted: PeerConfig, present: PeerConfig, rewriteEndpoint: boolean): PeerChange[] {
  const { publicKey, endpoint, keepaliveSeconds, allowedIps } = wanted
  const change = {
    ...(endpoint !== null && (rewriteEndpoint || endpoint !== present.endpoint) && { endpoint }),
    ...(keepaliveSeconds !== present.keepaliveSeconds && { keepaliveSeconds }),
    ...(allowedIps.toSorted().join() !== present.allowedIps.toSorted().join() && { allowedIps }),
  }
  return Object.keys(change).length === 0 ? [] : [{ publicKey, ...change }]
}
