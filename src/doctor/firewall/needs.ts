/** Lists the traffic that a node needs, as packets that can be followed through the rules. Pure. */
import { PEER_PORT, VXLAN_PORT } from "../../base/limits.ts"
import type { FollowedPacket } from "../../kernel/causes/follow-packet.ts"
import {
  bareIp,
  familyOf,
  formatIp,
  formatSubnet,
  parseIp,
  type Subnet,
  subnetContains,
  subnetSize,
} from "../../model/addresses/ip.ts"
import { EGRESS_BRIDGE_NAME } from "../../model/kernel/dataplane.ts"
import { isPrivateAddress, isPublicAddress } from "../../model/nodes/node-addresses.ts"
import type { NodeView } from "../../model/nodes/node.ts"
import {
  HELLO_PORT,
  RELAYED_RANGE,
  SECURE_VXLAN_PORT,
  STANDBY_PORT,
  TUNNEL_DEVICE,
  TUNNEL_PORT,
} from "../../model/tunnel/addresses.ts"
import type { Opening, PortOpening } from "./remedies.ts"

/** The most nodes whose packets are followed. Each packet passes all rules, of which a blocklist has thousands. */
const FOLLOWED_NODES_MAX = 64
const HTTPS_PORT = 443
/** A source port of Linux's default range for clients. */
export const CLIENT_PORT = 49_152
/** The destination of a followed packet whose receiver is not known. */
export const ANY_HOST = { 4: "0.0.0.0", 6: "::" } as const
/** Addresses for documentation (RFC 5737, RFC 3849), which stand for a host that no rule names. */
const STRANGER = { 4: "203.0.113.254", 6: "2001:db8:ffff::fffe" } as const

export type Peer = Pick<NodeView, "name" | "address" | "role" | "nat" | "tunnel">

export interface NodeFacts {
  /** This node's address, and its device and subnet if they are known. */
  address: string
  device: string | null
  subnet: Subnet | null
  peers: readonly Peer[]
  /** The names of the peers that this node reaches only through the tunnel. */
  tunnelOnly?: ReadonlySet<string>
  /** The cluster's TCP port on this host; null on a client. */
  clusterPort: number | null
  /** The TCP port of the other servers. */
  serversPort?: number
  isBehindNat: boolean
  /** Whether the node has a tunnel, or will get one with its first peer. */
  tunnel: "running" | "expected" | null
  /** True for a server whose tunnel has two peers or more, between which it may have to relay. */
  isRelay: boolean
  /** The address of a workload on the egress bridge, and the device of the default route. */
  workload: string | null
  uplink: string | null
}

export interface Need {
  kind: "vxlan" | "cluster" | "tunnel" | "relay" | "egress"
  /** The traffic, as the object of "drops". */
  what: string
  packets: readonly NeededPacket[]
  /** The address that stands for other nodes while none is known. */
  standIn?: string
  /** Returns what a remedy must admit, given the packets that a rule drops. */
  opening(dropped: readonly NeededPacket[]): Opening
}

export interface NeededPacket extends FollowedPacket {
  /** The node at the other end, if one is known. */
  peer?: Peer
}

export function needsOf(facts: NodeFacts): Need[] {
  const { clusterPort, serversPort = PEER_PORT, isBehindNat, tunnel } = facts
  const peers = facts.peers.filter(({ address, nat }) => nat || familyOf(address) === familyOf(facts.address))
  const reachable = peers.filter(({ nat }) => !nat)
  const servers = reachable.filter(({ role }) => role === "server")
  const vxlan = { protocol: "udp", ports: [VXLAN_PORT, VXLAN_PORT] } as const
  const wireguard = { protocol: "udp", ports: [TUNNEL_PORT, STANDBY_PORT] } as const
  const tcp = (port: number) => ({ protocol: "tcp", ports: [port, port] }) as const
  const ofTunnel = `WireGuard (UDP ports ${TUNNEL_PORT} and ${STANDBY_PORT})`
  const hasTunnel = (peer: Peer) => peer.tunnel !== undefined
  const needs: Need[] = []
  const add = (kind: Need["kind"], what: string, ports: Omit<PortOpening, "peers">, others: readonly Peer[]) => {
    if (others.length > 0 || facts.peers.length === 0) needs.push(portNeed(facts, { kind, what }, ports, others))
  }
  const isPublicAndAlone = facts.peers.length === 0 && isPublicAddress(facts.address)
  if (!isBehindNat && !isPublicAndAlone) {
    const plain = reachable.filter(({ name }) => !facts.tunnelOnly?.has(name))
    add("vxlan", "VXLAN", vxlan, plain)
    add("vxlan", "outgoing VXLAN", { ...vxlan, isOutgoing: true }, plain)
  }
  if (clusterPort !== null)
    add("cluster", `connections to the cluster's TCP port ${clusterPort}`, tcp(clusterPort), peers)
  add("cluster", `outgoing connections (TCP port ${serversPort})`, { ...tcp(serversPort), isOutgoing: true }, servers)
  if (tunnel !== null && !isBehindNat) add("tunnel", ofTunnel, wireguard, peers.filter(hasTunnel))
  if (tunnel !== null)
    add("tunnel", `outgoing ${ofTunnel}`, { ...wireguard, isOutgoing: true }, reachable.filter(hasTunnel))
  return [...needs, ...(tunnel === "running" ? insideTunnel(facts) : []), egressNeed(facts)]
}

/** Returns the need of a port between this node and the peers. Without peers, a neighbour stands for a future node. */
function portNeed(
  facts: NodeFacts,
  { kind, what }: Pick<Need, "kind" | "what">,
  opening: Omit<PortOpening, "peers">,
  peers: readonly Peer[],
): Need {
  const { address, device, subnet } = facts
  const { ports, isOutgoing } = opening
  const protocol = opening.protocol === "tcp" ? "tcp" : "udp"
  const packetsWith = (other: string | null, peer?: Peer) =>
    [...new Set(ports)].map((port): NeededPacket => {
      const header = { protocol, port, sourcePort: kind === "tunnel" ? port : CLIENT_PORT } as const
      if (!isOutgoing)
        return { packet: { ...header, from: other, to: address }, way: "input", arrival: device, exit: null, peer }
      const to = other ?? ANY_HOST[familyOf(address)]
      return { packet: { ...header, from: address, to }, way: "output", arrival: null, exit: device, peer }
    })
  // The packets of a node behind NAT have a source that is not known here.
  const ofPeers = peers
    .slice(0, FOLLOWED_NODES_MAX)
    .flatMap((peer) => packetsWith(peer.nat ? null : peer.address, peer))
  const lan = subnet !== null && subnetSize(subnet) > 1n && isPrivateAddress(address) ? subnet : null
  // VXLAN has no authentication, so its port is opened only to the known nodes. The other ports also admit a new node.
  const sourceOf = ({ peer }: NeededPacket) => {
    if (peer === undefined) return lan && formatSubnet(lan)
    if (peer.nat) return null
    const isNear = lan !== null && subnetContains(lan, parseIp(peer.address)!)
    return isNear && kind !== "vxlan" ? formatSubnet(lan) : peer.address
  }
  return {
    kind,
    what,
    packets: peers.length > 0 ? ofPeers : packetsWith(futureNode(facts)),
    standIn: peers.length > 0 ? undefined : futureNode(facts),
    opening(dropped) {
      const sources = new Set(dropped.map(sourceOf))
      return { ...opening, peers: sources.has(null) ? [] : [...sources].filter((source) => source !== null) }
    },
  }
}

/** Returns the address next to this node's, or a stranger's address if the node has no subnet. */
function futureNode({ address, subnet }: NodeFacts): string {
  if (subnet === null || subnetSize(subnet) === 1n) return STRANGER[familyOf(address)]
  return formatIp({ family: subnet.family, value: parseIp(address)!.value ^ 1n })
}

function insideTunnel({ isRelay }: NodeFacts): Need[] {
  const udp = { protocol: "udp", from: null, to: ANY_HOST[4], sourcePort: CLIENT_PORT } as const
  const devices = { arrival: TUNNEL_DEVICE, exit: TUNNEL_DEVICE }
  const inner = (way: FollowedPacket["way"]) =>
    [SECURE_VXLAN_PORT, HELLO_PORT].map((port) => ({ packet: { ...udp, port }, way, ...devices }))
  const relayed: Need = {
    kind: "relay",
    what: "what this server relays inside the tunnel",
    packets: [{ packet: { ...udp, port: TUNNEL_PORT, to: bareIp(RELAYED_RANGE) }, way: "forward", ...devices }],
    opening: () => "relay",
  }
  return [
    { kind: "tunnel", what: "what arrives inside the tunnel", packets: inner("input"), opening: () => "fromTunnel" },
    { kind: "tunnel", what: "what is sent into the tunnel", packets: inner("output"), opening: () => "intoTunnel" },
    ...(isRelay ? [relayed] : []),
  ]
}

function egressNeed({ workload, uplink }: NodeFacts): Need {
  const request = {
    protocol: "tcp",
    from: workload,
    to: ANY_HOST[4],
    port: HTTPS_PORT,
    sourcePort: CLIENT_PORT,
  } as const
  const reply = { ...request, from: null, port: CLIENT_PORT, sourcePort: HTTPS_PORT, isReply: true } as const
  return {
    kind: "egress",
    what: "the traffic of workloads to the outside",
    packets: [
      { packet: request, way: "forward", arrival: EGRESS_BRIDGE_NAME, exit: uplink },
      { packet: reply, way: "forward", arrival: uplink, exit: EGRESS_BRIDGE_NAME },
    ],
    opening: () => "egress",
  }
}
