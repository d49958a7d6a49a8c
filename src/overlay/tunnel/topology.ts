/** A node's view of the tunnel, as a function of the catalog: its peers, which of them it talks to, and the relays. */
import { familyOf } from "../../model/addresses/ip.ts"
import type { Catalog } from "../../model/catalog.ts"
import type { NodeRecord } from "../../model/node.ts"
import { candidateAddresses } from "../../model/node-addresses.ts"
import { faultsBetween, findsPaths, isTunnelled, usesOnlyTunnel } from "../../model/paths.ts"
import { sharedNetworks } from "../../model/services/ingress.ts"
import { isInTunnelRange, RELAYS_MAX, slotOf, TUNNEL_NUMBER_MAX, tunnelNumber } from "../../model/tunnel/addresses.ts"
import type { TunnelRecord } from "../../model/tunnel/schemas.ts"
import type { TunnelSenders } from "../../model/tunnel/senders.ts"
import { overlayMtu, unhinderedMtu } from "../../model/views.ts"
import { tunnelSenders } from "./senders.ts"

export interface TunnelPeer {
  id: string
  name: string
  /** The peer's underlay address. */
  address: string
  /** All addresses of its interfaces. */
  interfaces: string[]
  /** Its addresses of the families that this node has. */
  candidates: string[]
  /** The address to send to before a probe has found one; null without a candidate. */
  reachedAt: string | null
  nat: boolean
  isServer: boolean
  isLimited: boolean
  alive: boolean
  tunnel: TunnelRecord
  /** Both ends probe all their paths. Otherwise the pair behaves as in version 0.2. */
  findsPath: boolean
  /** The peer's VXLAN of plain networks comes through the tunnel, from its underlay address. */
  sendsFromAddress: boolean
  /** The largest MTU of the shared networks that use the tunnel; 0 without such a network. */
  mtu: number
  /** The largest that passes, if that is smaller. */
  narrowMtu: number | null
  /** The session is kept up and checked: the two share such a network, or one needs relays and the other is a server. */
  active: boolean
}

/** A server whose kernel forwards WireGuard's packets between the addresses of its slot. */
export interface Relay {
  id: string
  slot: number
}

export interface Topology {
  self: NodeRecord
  peers: TunnelPeer[]
  /** Every member knows the feature `paths`. */
  findsPaths: boolean
  /** The same on every node; this one may be among them. */
  relays: Relay[]
  /** Names of the live nodes that need a tunnel to this one and have none. */
  unreachable: string[]
  /** Null in a cluster without limited nodes. */
  senders: TunnelSenders | null
}

/** Null unless the node is a member. */
export function topologyOf(catalog: Catalog, nodeId: string): Topology | null {
  const self = catalog.nodes.get(nodeId)
  if (self?.state !== "member") return null
  const members = [...catalog.nodes.values()].filter(({ state }) => state === "member")
  const mtus = sharedMtus(catalog, self)
  const others = members.filter(({ id, tunnel }) => id !== nodeId && tunnel)
  const own = {
    self,
    families: new Set(candidateAddresses(self).map(familyOf)),
    needsRelays: needsRelays(catalog, self),
  }
  const peers = others.map((node) => peerOf(catalog, own, node, mtus.get(node.id) ?? 0))
  const unreachable = members
    .filter(({ id, tunnel }) => !tunnel && mtus.has(id) && catalog.alive.has(id))
    .map(({ name }) => name)
  const senders = tunnelSenders(catalog, nodeId, others)
  return { self, peers, findsPaths: findsPaths(catalog), relays: relaysOf(catalog, members), unreachable, senders }
}

interface OwnFacts {
  self: NodeRecord
  families: ReadonlySet<number>
  needsRelays: boolean
}

function peerOf(catalog: Catalog, own: OwnFacts, node: NodeRecord, sharedMtu: number): TunnelPeer {
  const { self, families } = own
  const { id, name, address } = node
  const tunnel = node.tunnel!
  const findsPath = findsPaths(catalog) && tunnel.probeKey !== undefined && self.tunnel?.probeKey !== undefined
  const candidates = candidateAddresses(node).filter((each) => families.has(familyOf(each)) && !isInTunnelRange(each))
  const guess = (self.nat && node.publicAddress) || address
  const isServer = node.role === "server"
  const isLeg = (isServer && own.needsRelays) || (self.role === "server" && needsRelays(catalog, node))
  const faults = faultsBetween(catalog, self, node)
  const mtu = findsPath ? Math.min(sharedMtu, overlayMtu(self, true), overlayMtu(node, true)) : sharedMtu
  const narrowest = Math.min(mtu, ...faults.map(({ tunnelMtu }) => tunnelMtu ?? mtu))
  const isLimited = node.tenants != null
  const isDetoured = faults.some((fault) => fault.tunnel) || isTunnelled(catalog, { secure: false }, self, node)
  return {
    ...{ id, name, address, candidates, isServer, isLimited, tunnel, findsPath, mtu },
    interfaces: [address, ...(node.addresses ?? [])],
    reachedAt: candidates.includes(guess) ? guess : (candidates[0] ?? null),
    nat: node.nat === true,
    alive: catalog.alive.has(id),
    sendsFromAddress: isDetoured && familyOf(address) === 4 && !usesOnlyTunnel(catalog, node),
    // The MTU of a transit does not follow a limited node.
    narrowMtu: narrowest < (isLimited ? sharedMtu : mtu) ? narrowest : null,
    active: mtu > 0 || (isLeg && candidates.length > 0),
  }
}

function needsRelays(catalog: Catalog, node: NodeRecord): boolean {
  return usesOnlyTunnel(catalog, node) || Object.values(node.paths ?? {}).some(({ tunnel }) => tunnel === "used")
}

function sharedMtus(catalog: Catalog, self: NodeRecord): Map<string, number> {
  const mtus = new Map<string, number>()
  for (const [network, nodeIds] of sharedNetworks(catalog, self.id)) {
    const mtu = unhinderedMtu(catalog, network)
    for (const id of nodeIds) {
      const node = catalog.nodes.get(id)
      if (node && id !== self.id && isTunnelled(catalog, network, self, node))
        mtus.set(id, Math.max(mtu, mtus.get(id) ?? 0))
    }
  }
  return mtus
}

/** Version 0.2 has one, for nodes behind NAT: the oldest server that is alive, else the oldest, whose kernel may still forward. */
function relaysOf(catalog: Catalog, members: readonly NodeRecord[]): Relay[] {
  const servers = members.filter(({ role }) => role === "server")
  servers.sort((a, b) => (`${a.joined} ${a.id}` < `${b.joined} ${b.id}` ? -1 : 1))
  const isWanted = members.some(({ nat }) => nat) || (findsPaths(catalog) && members.length > 2)
  if (!isWanted) return []
  const fitSlots = members.every(({ tunnel }) => !tunnel || tunnelNumber(tunnel.address) <= TUNNEL_NUMBER_MAX)
  if (findsPaths(catalog) && fitSlots)
    return servers.slice(0, RELAYS_MAX).flatMap(({ id, tunnel }, slot) => (tunnel ? { id, slot } : []))
  const able = servers.filter(({ tunnel }) => tunnel)
  const only = able.find(({ id }) => catalog.alive.has(id)) ?? able[0]
  return only ? [{ id: only.id, slot: 0 }] : []
}

/** The relay that has this relayed address, prefix or endpoint in its slot. */
export function relayOf({ relays }: Topology, relayed: string): Relay | undefined {
  return relays.find(({ slot }) => slot === slotOf(relayed)) ?? relays.find(({ slot }) => slot === 0)
}

/** Both are behind NAT: they need the relay or a direct path that probes have found. */
export function needsTraversal({ self }: Topology, peer: TunnelPeer): boolean {
  return self.nat === true && peer.nat
}

/** Exactly one node of a pair begins: handshakes that cross cancel each other, and WireGuard retries only after 5 s. */
export function initiates({ self }: Topology, peer: TunnelPeer): boolean {
  if (peer.findsPath && peer.mtu === 0 && peer.isServer !== (self.role === "server")) return peer.isServer
  return (self.nat === true) === peer.nat ? self.id < peer.id : !peer.nat
}

/** The peers whose traffic moves to the standby device, because they or this node change keys. */
export function standbyPeers({ self, peers }: Topology): TunnelPeer[] {
  return peers.filter(({ active, tunnel }) => active && (self.tunnel?.nextKey || tunnel.nextKey))
}
