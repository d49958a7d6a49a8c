/** A node's view of the tunnel, as a function of the catalog: its peers, which of them it talks to, and the relay. */
import type { Catalog } from "../../model/catalog.ts"
import type { NodeRecord } from "../../model/node.ts"
import type { TunnelRecord } from "../../model/tunnel/schemas.ts"
import { isMemberBehindNat, isTunnelled } from "../../model/tunnel/usage.ts"
import { networkMtu } from "../../model/views.ts"

export interface TunnelPeer {
  id: string
  name: string
  /** The peer's underlay address. */
  address: string
  /** The address to send to: the peer's public address if it has one and this node is behind NAT, else `address`. */
  reachedAt: string
  nat: boolean
  alive: boolean
  tunnel: TunnelRecord
  /** The largest MTU of the shared networks that use the tunnel; 0 without such a network. */
  mtu: number
  /** The session is kept up and checked: the two share such a network, or one is behind NAT and the other a server. */
  active: boolean
}

export interface Topology {
  self: NodeRecord
  peers: TunnelPeer[]
  /** The server that relays between nodes behind NAT, possibly this node; null if no server has a tunnel. */
  relayId: string | null
  hasNat: boolean
  /** Names of the live nodes that need a tunnel to this one and have none. */
  unreachable: string[]
}

/** Null unless the node is a member. */
export function topologyOf(catalog: Catalog, nodeId: string): Topology | null {
  const self = catalog.nodes.get(nodeId)
  if (self?.state !== "member") return null
  const members = [...catalog.nodes.values()].filter(({ state }) => state === "member")
  const mtus = sharedMtus(catalog, self)
  const peers = members.flatMap(({ id, name, address, publicAddress, nat, role, tunnel }): TunnelPeer[] => {
    if (id === nodeId || !tunnel) return []
    const mtu = mtus.get(id) ?? 0
    const active = mtu > 0 || (nat ? self.role === "server" : self.nat === true && role === "server")
    const reachedAt = (self.nat && publicAddress) || address
    return [{ id, name, address, reachedAt, nat: nat === true, alive: catalog.alive.has(id), tunnel, mtu, active }]
  })
  const unreachable = members
    .filter(({ id, tunnel }) => !tunnel && mtus.has(id) && catalog.alive.has(id))
    .map(({ name }) => name)
  return { self, peers, relayId: chooseRelay(catalog, members), hasNat: members.some(isMemberBehindNat), unreachable }
}

function sharedMtus(catalog: Catalog, self: NodeRecord): Map<string, number> {
  const mtus = new Map<string, number>()
  for (const networkId of new Set(catalog.endpointsOfNode(self.id).map((endpoint) => endpoint.networkId))) {
    const network = catalog.networks.get(networkId)
    if (!network) continue
    const mtu = networkMtu(catalog, network)
    for (const id of catalog.nodesOf(networkId)) {
      const node = catalog.nodes.get(id)
      if (node && id !== self.id && isTunnelled(network, self, node)) mtus.set(id, Math.max(mtu, mtus.get(id) ?? 0))
    }
  }
  return mtus
}

/** The same on every node: the oldest server that is alive, else the oldest, whose kernel may still forward. */
function chooseRelay({ alive }: Catalog, members: readonly NodeRecord[]): string | null {
  const servers = members.filter(({ role, tunnel }) => role === "server" && tunnel)
  servers.sort((a, b) => (`${a.joined} ${a.id}` < `${b.joined} ${b.id}` ? -1 : 1))
  return (servers.find(({ id }) => alive.has(id)) ?? servers[0])?.id ?? null
}

/** Both are behind NAT: they need the relay or a direct path that probes have found. */
export function needsTraversal({ self }: Topology, peer: TunnelPeer): boolean {
  return self.nat === true && peer.nat
}

/** Exactly one node of a pair begins: handshakes that cross cancel each other, and WireGuard retries only after 5 s. */
export function initiates({ self }: Topology, peer: TunnelPeer): boolean {
  return (self.nat === true) === peer.nat ? self.id < peer.id : !peer.nat
}

/** The peers whose traffic moves to the standby device, because they or this node change keys. */
export function standbyPeers({ self, peers }: Topology): TunnelPeer[] {
  return peers.filter(({ active, tunnel }) => active && (self.tunnel?.nextKey || tunnel.nextKey))
}
