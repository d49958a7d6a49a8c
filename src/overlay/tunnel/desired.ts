/** The state that a node's WireGuard devices should have, as a function of its topology. */
import { VXLAN_OVERHEAD_V4_BYTES } from "../../base/limits.ts"
import { familyOf } from "../../model/addresses/ip.ts"
import {
  DIRECT_RANGE,
  isInTunnelRange,
  isRelayed,
  relayedAddress,
  slotRange,
  STANDBY_PORT,
  TUNNEL_PORT,
  WIREGUARD_OVERHEAD_BYTES,
  WIREGUARD_PADDING_BYTES,
} from "../../model/tunnel/addresses.ts"
import {
  formatEndpoint,
  type LinkSettings,
  type ObservedPeer,
  type PeerChange,
  type PeerConfig,
} from "../../model/tunnel/wireguard.ts"
import { initiates, needsTraversal, type Relay, relayOf, type Topology, type TunnelPeer } from "./topology.ts"

/** The keepalive interval, which is below the 30 s after which Linux forgets a UDP flow. */
const KEEPALIVE_SECONDS = 25
/**
 * The keepalive interval of a node behind NAT to an active peer. Each keepalive shows the peer the node's current
 * public address.
 */
const ROAMING_KEEPALIVE_SECONDS = 2
/**
 * The metrics of the routes through the main and the standby WireGuard device. During a key rotation, the standby
 * device takes the traffic by its lower metric.
 */
const MAIN_METRIC = 20
const STANDBY_METRIC = 10

export interface DesiredPeer extends PeerConfig {
  /**
   * Whether this node initiates the handshake before or after the peer. `only` means that the peer cannot reach this
   * node, and so cannot initiate.
   */
  turn: "first" | "second" | "only"
  /** Instance id of the peer's WireGuard device. */
  instance: string
  /** The interval of the peer's keepalives. It is set only if the peer alone can initiate. */
  keepalivesFromPeerSeconds?: number
  /** True if the peer answers probes at `endpoint`. It is set only on the main device. */
  isVerified?: boolean
  /** True if the handshake waits until the peer answers probes. */
  awaitsProbe?: boolean
  /**
   * True if this node has sent hellos (the daemons' messages inside the tunnel) in a WireGuard session, and has not
   * received a hello from the peer.
   */
  awaitsFirstHello?: boolean
}

/** What this node knows about the path to a peer, in addition to the cluster state. */
export interface PathFacts {
  /** The peer as observed on the main device, where it may still have its former key. */
  present: ObservedPeer | undefined
  /** The endpoint at which the peer answers probes. */
  verified: string | null
  /** True if this node probes the peer. */
  isProbed: boolean
  /** True if this node has a session with the first relay. */
  isRelayUp: boolean
}

export function mainPeer(topology: Topology, peer: TunnelPeer, path: PathFacts): DesiredPeer {
  const { present, verified } = path
  const desired = desiredPeer(topology, peer, TUNNEL_PORT, { ...path, verified: verified ?? present?.endpoint ?? null })
  if (peer.nat && !topology.self.nat) desired.keepalivesFromPeerSeconds = keepaliveFromNat(peer)
  if (path.isProbed) desired.keepaliveSeconds ||= KEEPALIVE_SECONDS
  const waitsForRelay = needsTraversal(topology, peer) && verified === null && !path.isRelayUp
  if (waitsForRelay && !present?.lastHandshake) desired.keepaliveSeconds = 0
  // If no probe is answered, the peer keeps its endpoint, because its kernel works while its daemon is down.
  const endpoint = verified ?? (present?.endpoint ? null : desired.endpoint)
  const isOnlyProber = path.isProbed && peer.mtu === 0 && topology.self.role === "client"
  // Two nodes behind NAT begin through the relay at once, but would probe it only after their direct paths.
  if (path.isProbed && peer.alive && !needsTraversal(topology, peer)) desired.awaitsProbe = true
  return { ...desired, endpoint, isVerified: verified !== null, ...(isOnlyProber && { turn: "only" }) }
}

/** Returns a peer's configuration on the standby device. If `endpoint` is null, the peer must initiate. */
export function standbyPeer(topology: Topology, peer: TunnelPeer, endpoint: string | null): DesiredPeer {
  const publicKey = peer.tunnel.nextKey ?? peer.tunnel.publicKey
  const desired = desiredPeer(topology, peer, STANDBY_PORT, { verified: endpoint })
  return { ...desired, publicKey, keepaliveSeconds: KEEPALIVE_SECONDS, endpoint }
}

type UsedPath = Pick<PathFacts, "verified"> & Partial<PathFacts>

function desiredPeer(topology: Topology, peer: TunnelPeer, port: number, path: UsedPath): DesiredPeer {
  const { publicKey, instance, address } = peer.tunnel
  const common = { publicKey, instance, allowedIps: allowedIps(topology, peer, path) }
  const endpoint = peer.nat || peer.reachedAt === null ? null : formatEndpoint(peer.reachedAt, port)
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

/** Returns a peer's allowed IPs, with its tunnel address first. */
function allowedIps(topology: Topology, peer: TunnelPeer, { verified, present }: UsedPath): string[] {
  const prefixes = [`${peer.tunnel.address}/32`]
  // The underlay address stays allowed until it changes or belongs to another peer, because removing an allowed IP
  // would drop packets of secure networks.
  const underlay = `${peer.address}/32`
  const isSource = peer.sendsFromAddress || present?.allowedIps.includes(underlay)
  // A tenant-limited node never gets its underlay address allowed, since it may report the address of any other node.
  if (isSource && !peer.isLimited && !isInTunnelRange(underlay)) prefixes.push(underlay)
  // Relayed packets are not relayed again: two relays could pass them to each other for ever.
  if (isRelayed(verified ?? "")) return prefixes
  const slot = ownSlot(topology)
  if (slot !== null) prefixes.push(`${relayedAddress(peer.tunnel.address, slot)}/32`)
  const relay = usedRelays(topology).find(({ id }) => id === peer.id)
  return relay ? [...prefixes, slotRange(relay.slot)] : prefixes
}

/** Returns the number of the range of relayed addresses that this node serves, or null unless it is a relay. */
function ownSlot({ self, relays }: Topology): number | null {
  return relays.find(({ id }) => id === self.id)?.slot ?? null
}

function usedRelays({ self, relays }: Topology): Relay[] {
  return relays.filter(({ id }) => id !== self.id)
}

export function mainSettings(topology: Topology): LinkSettings {
  const { self, peers, relays } = topology
  const narrow = peers.filter(({ narrowMtu }) => narrowMtu !== null).map(({ tunnel }) => `${tunnel.address}/32`)
  const prefixes = [DIRECT_RANGE, ...relays.map(({ slot }) => slotRange(slot)), ...narrow]
  const needsReturnRoute = familyOf(self.address) === 6 && peers.some(({ sendsFromAddress }) => sendsFromAddress)
  return { ...settings(topology, prefixes, MAIN_METRIC), needsReturnRoute }
}

/** Returns the link settings of the standby device. `routed` are the peers whose traffic the device carries now. */
export function standbySettings(topology: Topology, routed: readonly DesiredPeer[]): LinkSettings {
  const prefixes = routed.flatMap(({ allowedIps }) => allowedIps.filter(isInTunnelRange))
  return settings(topology, prefixes, STANDBY_METRIC)
}

function settings(topology: Topology, prefixes: readonly string[], metric: number): LinkSettings {
  const { self, peers } = topology
  const { mtu, limits } = tunnelMtus(topology)
  const forwarding = ownSlot(topology) !== null
  if (!self.tunnel) return { mtu, forwarding, addresses: [], routes: [] }
  const own = self.tunnel.address
  const relayed = new Map(usedRelays(topology).map(({ id, slot }) => [id, relayedAddress(own, slot)]))
  const sourceOf = (dst: string) => (isRelayed(dst) && relayed.get(relayOf(topology, dst)?.id ?? "")) || own
  return {
    mtu,
    forwarding,
    acceptsLocal: peers.some(({ address, sendsFromAddress }) => sendsFromAddress && address === self.address),
    addresses: [own, ...relayed.values()].map((address) => `${address}/32`),
    routes: prefixes.map((dst) => ({ dst, source: sourceOf(dst), metric, ...limits.get(dst) })),
  }
}

/** The MTU of the tunnel's devices, and the lower route MTU for each prefix of a peer whose path has a smaller MTU. */
export interface TunnelMtus {
  mtu: number
  limits: ReadonlyMap<string, { mtu: number }>
}

export function tunnelMtus({ self, peers }: Topology): TunnelMtus {
  // A route's MTU makes the kernel report larger packets to the workload, or fragment them (skb_tunnel_check_pmtu).
  const limits = new Map(
    peers.flatMap(({ tunnel, narrowMtu }) =>
      narrowMtu === null ? [] : [[`${tunnel.address}/32`, { mtu: narrowMtu + VXLAN_OVERHEAD_V4_BYTES }]],
    ),
  )
  return { mtu: deviceMtu(self), limits }
}

function deviceMtu({ underlayMtu, address }: Pick<TunnelPeer, "underlayMtu" | "address">): number {
  return underlayMtu - WIREGUARD_OVERHEAD_BYTES[familyOf(address)]
}

/** The size of WireGuard's header and authentication tag. */
const SEALING_BYTES = 32

/** Returns the size of the largest UDP payload that WireGuard sends to the peer. */
export function largestDatagramBytes({ self }: Topology, { mtu, narrowMtu }: TunnelPeer): number {
  const padded =
    Math.ceil(((narrowMtu ?? mtu) + VXLAN_OVERHEAD_V4_BYTES) / WIREGUARD_PADDING_BYTES) * WIREGUARD_PADDING_BYTES
  return Math.min(padded, deviceMtu(self)) + SEALING_BYTES
}

/**
 * Returns the largest packet of a workload that, after its first encryption, still fits the tunnels of this node, of the
 * relays and of the `nested` peers.
 */
export function nestedMtu({ self, peers, relays }: Topology, nested: readonly TunnelPeer[]): number {
  const servers = peers.filter(({ id }) => relays.some((relay) => relay.id === id))
  const room = Math.min(...[self, ...servers, ...nested].map(deviceMtu)) - WIREGUARD_OVERHEAD_BYTES[4]
  return room - (room % WIREGUARD_PADDING_BYTES) - VXLAN_OVERHEAD_V4_BYTES
}

// The code below plans the changes that turn a device's peers into the desired peers. Unchanged peers keep their
// sessions.

export interface PlanOptions {
  /** Keys of peers to create again, which permits a new handshake at once. */
  restart: ReadonlySet<string>
  /** If true, unchanged endpoints are rewritten too, which makes WireGuard select its source address again. */
  rewriteEndpoints: boolean
}

/**
 * Returns the changes of a device's peers. Removals come last, so that an allowed IP moves from a node's old key to its
 * new key without a gap.
 */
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
    ...allowedIpsChange(allowedIps, present.allowedIps),
  }
  return Object.keys(change).length === 0 ? [] : [{ publicKey, ...change }]
}

function allowedIpsChange(wanted: readonly string[], present: readonly string[]): Partial<PeerChange> {
  if (present.some((prefix) => !wanted.includes(prefix))) return { allowedIps: wanted }
  const missing = wanted.filter((prefix) => !present.includes(prefix))
  return missing.length > 0 ? { allowedIps: missing, keepIps: true } : {}
}
