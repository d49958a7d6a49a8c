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
} from "../../model/tunnel/addresses.ts"
import {
  formatEndpoint,
  type LinkSettings,
  type ObservedPeer,
  type PeerChange,
  type PeerConfig,
} from "../../model/tunnel/wireguard.ts"
import { initiates, needsTraversal, type Relay, relayOf, type Topology, type TunnelPeer } from "./topology.ts"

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
  /** For a pair that finds its path: whether the peer answers probes at `endpoint`. */
  isVerified?: boolean
  /** This node has sent hellos in a session, and none has come from the peer. */
  awaitsFirstHello?: boolean
}

/** What this node knows of the path to a peer, beside the catalog. */
export interface PathFacts {
  /** The peer on the main device, with its former key too. */
  present: ObservedPeer | undefined
  /** The endpoint at which the peer answers probes. */
  verified: string | null
  /** This node probes the peer. */
  isProbed: boolean
  /** There is a session with the first relay. */
  isRelayUp: boolean
}

export function mainPeer(topology: Topology, peer: TunnelPeer, path: PathFacts): DesiredPeer {
  const { present, verified } = path
  const desired = desiredPeer(topology, peer, TUNNEL_PORT, { ...path, verified: verified ?? present?.endpoint ?? null })
  if (peer.nat && !topology.self.nat) desired.keepalivesFromPeerSeconds = keepaliveFromNat(peer)
  if (path.isProbed) desired.keepaliveSeconds ||= KEEPALIVE_SECONDS
  const waitsForRelay = needsTraversal(topology, peer) && verified === null && !path.isRelayUp
  if (waitsForRelay && !(peer.findsPath && present?.lastHandshake)) desired.keepaliveSeconds = 0
  if (!peer.findsPath) return { ...desired, endpoint: verified ?? desired.endpoint }
  // Without an answer the endpoint stays: the peer's kernel works while its daemon is down.
  const endpoint = verified ?? (present?.endpoint ? null : desired.endpoint)
  const isOnlyProber = path.isProbed && peer.mtu === 0 && topology.self.role === "client"
  return { ...desired, endpoint, isVerified: verified !== null, ...(isOnlyProber && { turn: "only" }) }
}

/** `endpoint`: for a pair that finds its path; null if the peer must begin. Otherwise nodes behind NAT use the relay. */
export function standbyPeer(topology: Topology, peer: TunnelPeer, endpoint: string | null): DesiredPeer {
  const publicKey = peer.tunnel.nextKey ?? peer.tunnel.publicKey
  const desired = desiredPeer(topology, peer, STANDBY_PORT, { verified: endpoint })
  return { ...desired, publicKey, keepaliveSeconds: KEEPALIVE_SECONDS, ...(peer.findsPath && { endpoint }) }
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

/** The peer's tunnel address comes first. */
function allowedIps(topology: Topology, peer: TunnelPeer, { verified, present }: UsedPath): string[] {
  const prefixes = [`${peer.tunnel.address}/32`]
  // It stays until the address changes or is another peer's: its removal would drop packets of secure networks.
  const underlay = `${peer.address}/32`
  const isSource = peer.sendsFromAddress || (peer.findsPath && present?.allowedIps.includes(underlay))
  // A limited node may report the address of any other.
  if (isSource && !peer.isLimited && !isInTunnelRange(underlay)) prefixes.push(underlay)
  // Relayed packets are not relayed again: two relays could pass them to each other for ever.
  if (peer.findsPath && isRelayed(verified ?? "")) return prefixes
  const slot = ownSlot(topology)
  if (slot !== null && (topology.findsPaths || peer.nat))
    prefixes.push(`${relayedAddress(peer.tunnel.address, slot)}/32`)
  const relay = usedRelays(topology).find(({ id }) => id === peer.id)
  return relay ? [...prefixes, slotRange(relay.slot)] : prefixes
}

/** Null unless this node relays. In version 0.2 every server is ready to become the relay. */
function ownSlot({ self, relays, findsPaths }: Topology): number | null {
  if (!findsPaths) return self.role === "server" && relays.length > 0 ? 0 : null
  return relays.find(({ id }) => id === self.id)?.slot ?? null
}

function usedRelays({ self, relays, findsPaths }: Topology): Relay[] {
  return findsPaths || self.nat ? relays.filter(({ id }) => id !== self.id) : []
}

export function mainSettings(topology: Topology): LinkSettings {
  const { self, peers, relays } = topology
  const narrow = peers.filter(({ narrowMtu }) => narrowMtu !== null).map(({ tunnel }) => `${tunnel.address}/32`)
  const prefixes = [DIRECT_RANGE, ...relays.map(({ slot }) => slotRange(slot)), ...narrow]
  const needsReturnRoute = familyOf(self.address) === 6 && peers.some(({ sendsFromAddress }) => sendsFromAddress)
  return { ...settings(topology, prefixes, MAIN_METRIC), needsReturnRoute }
}

/** `routed`: the peers whose traffic the device carries now. */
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

/** The MTU of the tunnel's devices, and by prefix that of the routes to narrow peers. */
export interface TunnelMtus {
  mtu: number
  limits: ReadonlyMap<string, { mtu: number }>
}

export function tunnelMtus({ self, peers }: Topology): TunnelMtus {
  // The kernel tells a workload that sends larger packets, or fragments them (skb_tunnel_check_pmtu).
  const limits = new Map(
    peers.flatMap(({ tunnel, narrowMtu }) =>
      narrowMtu === null ? [] : [[`${tunnel.address}/32`, { mtu: narrowMtu + VXLAN_OVERHEAD_V4_BYTES }]],
    ),
  )
  return { mtu: self.underlayMtu - WIREGUARD_OVERHEAD_BYTES[familyOf(self.address)], limits }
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
    ...allowedIpsChange(allowedIps, present.allowedIps),
  }
  return Object.keys(change).length === 0 ? [] : [{ publicKey, ...change }]
}

function allowedIpsChange(wanted: readonly string[], present: readonly string[]): Partial<PeerChange> {
  if (present.some((prefix) => !wanted.includes(prefix))) return { allowedIps: wanted }
  const missing = wanted.filter((prefix) => !present.includes(prefix))
  return missing.length > 0 ? { allowedIps: missing, keepIps: true } : {}
}
