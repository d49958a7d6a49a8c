/** A small cluster for tests: two nodes, a network, endpoints on both. */
import { ClusterState } from "../model/cluster-state.ts"
import { bareIp, formatIpv4, parseIpv4 } from "../model/addresses/ip.ts"
import type { EndpointRecord } from "../model/endpoints/endpoint.ts"
import { macOfAddress } from "../model/addresses/mac.ts"
import type { NetworkRecord } from "../model/networks/network.ts"
import type { NodeRecord } from "../model/nodes/node.ts"
import { tunnelAddress } from "../model/tunnel/addresses.ts"
import { topologyOf } from "./tunnel/topology.ts"

export const RED = "249690033b".padEnd(64, "0")
export const GREEN = "7ab3f1c2d4".padEnd(64, "0")
export const NODE_1 = "1".repeat(64)
export const NODE_2 = "2".repeat(64)
const CREATED = "2026-01-31T12:00:00Z"

export function nodeRecord(id: string, address: string, overrides: Partial<NodeRecord> = {}): NodeRecord {
  return {
    id,
    name: `node-${id[0]}`,
    address,
    peerAddress: null,
    role: "server",
    voter: true,
    state: "member",
    version: "0.6.0",
    underlayMtu: 1500,
    bootId: "boot",
    joined: CREATED,
    ...overrides,
  }
}

export function networkRecord(id: string, vni: number, overrides: Partial<NetworkRecord> = {}): NetworkRecord {
  return {
    id,
    name: `net-${vni}`,
    tenant: "default",
    vni,
    subnets: [{ subnet: "10.65.10.0/24", gateway: "10.65.10.1" }],
    ipRange: null,
    mtu: 0,
    internal: false,
    secure: false,
    multicast: false,
    labels: {},
    created: CREATED,
    ...overrides,
  }
}

/**
 * Builds an endpoint record. `number` determines its id, and its MAC follows from its address, as in a real cluster.
 */
export function endpointRecord(
  number: number,
  networkId: string,
  nodeId: string,
  ip: string,
  overrides: Partial<EndpointRecord> = {},
): EndpointRecord {
  return {
    id: number.toString(16).padStart(4, "0").padEnd(12, "e").padEnd(64, "0"),
    networkId,
    nodeId,
    workload: `w${number}`,
    name: `w${number}`,
    ip,
    mac: macOfAddress(bareIp(ip)),
    ifname: "eth0",
    netns: `/run/netns/w${number}`,
    netnsId: null,
    origin: "run",
    egress: null,
    state: "up",
    created: CREATED,
    ...overrides,
  }
}

export function clusterStateOf(parts: {
  nodes: NodeRecord[]
  networks: NetworkRecord[]
  endpoints: EndpointRecord[]
}): ClusterState {
  const clusterState = new ClusterState()
  clusterState.apply({
    revision: 1,
    snapshot: true,
    changes: [
      ...parts.nodes.map((value) => ({ type: "node" as const, id: value.id, value })),
      ...parts.networks.map((value) => ({ type: "network" as const, id: value.id, value })),
      ...parts.endpoints.map((value) => ({ type: "endpoint" as const, id: value.id, value })),
    ],
  })
  return clusterState
}

/** Endpoints of another node with consecutive addresses. */
export function manyEndpoints(count: number, networkId: string, nodeId: string, first: string): EndpointRecord[] {
  const from = parseIpv4(first) ?? 0
  return Array.from({ length: count }, (_, i) =>
    endpointRecord(0x1000 + i, networkId, nodeId, `${formatIpv4(from + i)}/16`),
  )
}

// The fixture below is a cluster with two public servers and two clients behind NAT. Each has an endpoint on the same
// network.

export const HOME = "3".repeat(64)
export const LAPTOP = "4".repeat(64)

export function tunnelClusterState(secure = false, changes: Record<string, Partial<NodeRecord>> = {}) {
  const nodes = [NODE_1, NODE_2, HOME, LAPTOP].map((id, at) => {
    const tunnel = {
      address: tunnelAddress(at + 1),
      publicKey: `key${at + 1}`,
      nextKey: null,
      instance: "",
      rotating: false,
    }
    const behindNat = at >= 2 && ({ address: "10.0.0.2", role: "client", nat: true } as const)
    return nodeRecord(id, `192.168.1.5${at + 1}`, { tunnel, ...behindNat, ...changes[id] })
  })
  const endpoints = nodes.map(({ id }, at) => endpointRecord(at, RED, id, `10.65.10.${at + 2}/24`))
  return clusterStateOf({ nodes, networks: [networkRecord(RED, 256, { secure })], endpoints })
}

export function topologyAt(nodeId: string, clusterState = tunnelClusterState()) {
  return topologyOf(clusterState, nodeId)!
}
