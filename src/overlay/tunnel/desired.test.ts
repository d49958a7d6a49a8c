import { expect, test } from "bun:test"
import type { ClusterState } from "../../model/cluster-state.ts"
import { newObservedPeer, type PeerConfig } from "../../model/tunnel/wireguard.ts"
import type { HostFacts } from "../../model/kernel/observed.ts"
import { desiredNetwork } from "../desired-network.ts"
import { desiredFirewall } from "../desired-rules.ts"
import { HOME, LAPTOP, NODE_1, NODE_2, RED, topologyAt, tunnelClusterState } from "../fixture.ts"
import { mainPeer, planPeers } from "./desired.ts"

const NO_PATH = { present: undefined, verified: null, isProbed: false, isRelayUp: true }

function vxlanOf(clusterState: ClusterState, nodeId: string): string | null {
  const state = desiredNetwork(clusterState, { nodeId }, RED)
  return state && `${state.vtep}:${state.port} to ${[...state.peers.values()].map(({ vtep }) => vtep).join(" ")}`
}

test("a plain network uses the tunnel only from and to nodes behind NAT", () => {
  expect(vxlanOf(tunnelClusterState(), NODE_1)).toBe("192.168.1.51:4789 to 192.168.1.52 247.110.0.3 247.110.0.4")
  expect(vxlanOf(tunnelClusterState(), HOME)).toBe("247.110.0.3:4789 to 247.110.0.1 247.110.0.2 247.110.0.4")
})

test("a secure network has neither a row to a node without a tunnel, nor a device on it", () => {
  const clusterState = tunnelClusterState(true, { [NODE_2]: { tunnel: null } })
  expect(vxlanOf(clusterState, NODE_1)).toBe("247.110.0.1:4796 to 247.110.0.3 247.110.0.4")
  expect(vxlanOf(clusterState, NODE_2)).toBeNull()
  expect(topologyAt(NODE_1, clusterState).unreachable).toEqual([])
  clusterState.apply({
    revision: clusterState.revision + 1,
    snapshot: false,
    changes: [{ type: "alive", id: NODE_2, value: true }],
  })
  expect(topologyAt(NODE_1, clusterState).unreachable).toEqual(["node-2"])
})

test("if a tunnel address does not fit the relays' ranges, the only relay is the oldest server that is alive", () => {
  const tunnel = { ...tunnelClusterState().nodes.get(LAPTOP)!.tunnel!, address: "247.110.255.1" }
  const clusterState = tunnelClusterState(false, { [LAPTOP]: { tunnel } })
  const relays = () =>
    [HOME, LAPTOP].map((id) =>
      topologyAt(id, clusterState)
        .relays.map((relay) => relay.id)
        .join(),
    )
  expect(relays()).toEqual([NODE_1, NODE_1])
  clusterState.alive.add(NODE_2)
  expect(relays()).toEqual([NODE_2, NODE_2])
})

test("a public address is used from behind NAT only", () => {
  const clusterState = tunnelClusterState(true, { [NODE_1]: { publicAddress: "203.0.113.9" } })
  const endpoints = [NODE_2, HOME].map((id) => {
    const topology = topologyAt(id, clusterState)
    return mainPeer(topology, topology.peers[0]!, NO_PATH).endpoint
  })
  expect(endpoints).toEqual(["192.168.1.51:4794", "203.0.113.9:4794"])
})

test("a public node expects the keepalives that a peer behind NAT sends, and none of other peers", () => {
  const peerAt = (self: string, id: string) => {
    const topology = topologyAt(self, tunnelClusterState())
    return mainPeer(topology, topology.peers.find((peer) => peer.id === id)!, NO_PATH)
  }
  expect([peerAt(NODE_1, HOME).keepalivesFromPeerSeconds, peerAt(HOME, NODE_1).keepaliveSeconds]).toEqual([2, 2])
  for (const peer of [peerAt(NODE_1, NODE_2), peerAt(HOME, NODE_1), peerAt(HOME, LAPTOP)])
    expect(peer.keepalivesFromPeerSeconds).toBeUndefined()
})

const PEER: PeerConfig = { publicKey: "old", allowedIps: ["247.110.0.3/32"], endpoint: null, keepaliveSeconds: 25 }
const OBSERVED = [{ ...newObservedPeer("old"), ...PEER, endpoint: "203.0.113.3:1024" }]
const plan = (peer: PeerConfig) => planPeers([peer], OBSERVED, { restart: new Set(), rewriteEndpoints: false })

test("a peer is changed only where it differs", () => {
  expect(plan(PEER)).toEqual([])
  expect(plan({ ...PEER, endpoint: "10.0.0.1:4794" })).toEqual([{ publicKey: "old", endpoint: "10.0.0.1:4794" }])
})

test("a new key takes over the learned endpoint before the old key is removed", () => {
  expect(plan({ ...PEER, publicKey: "new" })).toEqual([
    { ...PEER, publicKey: "new", endpoint: "203.0.113.3:1024" },
    { publicKey: "old", remove: true },
  ])
})

function allowedIps(self: string, id: string, verified: string | null = null): readonly string[] {
  const topology = topologyAt(self, tunnelClusterState())
  return mainPeer(topology, topology.peers.find((peer) => peer.id === id)!, { ...NO_PATH, verified }).allowedIps
}

test("each server relays for a slot of its own, but not for a peer whose path is relayed", () => {
  expect(allowedIps(HOME, NODE_1)).toEqual(["247.110.0.1/32", "192.168.1.51/32", "247.111.0.0/16"])
  expect(allowedIps(HOME, NODE_2)).toEqual(["247.110.0.2/32", "192.168.1.52/32", "247.111.32.0/19"])
  expect(allowedIps(NODE_2, HOME)).toEqual(["247.110.0.3/32", "247.111.32.3/32"])
  expect(allowedIps(NODE_2, HOME, "247.111.0.3:4794")).toEqual(["247.110.0.3/32"])
  expect(allowedIps(HOME, NODE_2, "247.111.0.2:4794")).not.toContain("247.111.32.0/19")
})

test("further allowed IPs are added, since replacing them drops packets", () => {
  const allowed = [...PEER.allowedIps, "10.0.0.1/32"]
  expect(plan({ ...PEER, allowedIps: allowed })).toEqual([
    { publicKey: "old", allowedIps: ["10.0.0.1/32"], keepIps: true },
  ])
})

test.each([
  ["listed by the sender", { [NODE_1]: { paths: { [NODE_2]: { tunnel: "used" } } } }, "247.110.0.2"],
  ["listed by the receiver", { [NODE_2]: { paths: { [NODE_1]: { tunnel: "used" } } } }, "247.110.0.2"],
  ["only kept", { [NODE_2]: { paths: { [NODE_1]: { tunnel: "kept" } } } }, "192.168.1.52"],
  ["listed, without a tunnel", { [NODE_2]: { tunnel: null, paths: { [NODE_1]: { tunnel: "used" } } } }, "192.168.1.52"],
  ["displaced", { [NODE_2]: { displaced: true } }, "247.110.0.2"],
  ["of the other family", { [NODE_2]: { address: "fd00::2" } }, "247.110.0.2"],
] as const)("the row of a plain network for a peer that is %s", (_, changes, vtep) => {
  expect(vxlanOf(tunnelClusterState(false, changes), NODE_1)).toBe(
    `192.168.1.51:4789 to ${vtep} 247.110.0.3 247.110.0.4`,
  )
})

test("no plain frame goes to an address that another node has taken, and only VTEPs pass the source filter", () => {
  const more = { addresses: ["10.7.0.2"], observed: ["198.51.100.2"], publicAddress: "198.51.100.3" }
  const clusterState = tunnelClusterState(false, {
    [NODE_1]: more,
    [NODE_2]: { displaced: true, tunnel: null, address: "192.168.1.51" },
  })
  expect(vxlanOf(clusterState, NODE_1)).toBe("192.168.1.51:4789 to 247.110.0.3 247.110.0.4")
  expect(desiredFirewall(clusterState, true, null, {} as HostFacts).vxlan?.members).toEqual(["192.168.1.51"])
})
