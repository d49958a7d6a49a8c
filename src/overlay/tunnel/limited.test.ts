/** LAPTOP is limited to acme. It shares GREEN with the two servers, which also have RED of the default tenant. */
import { describe, expect, test } from "bun:test"
import type { ClusterState } from "../../model/cluster-state.ts"
import type { NodeRecord } from "../../model/nodes/node.ts"
import { clusterUsesTunnel, mayBePlain, vtepOf } from "../../model/tunnel/paths.ts"
import { sharedNetworks, transitNetwork, transitOfNetwork } from "../../model/services/ports.ts"
import type { ServiceRecord } from "../../model/services/service.ts"
import { SECURE_TRANSIT } from "../../model/services/transit.ts"
import { tunnelAddress } from "../../model/tunnel/addresses.ts"
import { newObservedPeer } from "../../model/tunnel/wireguard.ts"
import { networkMtu, networkProblems } from "../../model/views.ts"
import { desiredFirewall } from "../desired-rules.ts"
import * as fixture from "../fixture.ts"
import { GREEN, LAPTOP, NODE_1, NODE_2, RED, topologyAt } from "../fixture.ts"
import { mainPeer } from "./desired.ts"

const TUNNEL = { publicKey: "key", probeKey: "key", nextKey: null, instance: "", rotating: false }
const red = fixture.networkRecord(RED, 256)
const green = fixture.networkRecord(GREEN, 257, { tenant: "acme" })

function cluster(reported: Partial<NodeRecord> = {}, prefix = "192.168.1.5"): ClusterState {
  const nodes = [NODE_1, NODE_2, LAPTOP].map((id, at) =>
    fixture.nodeRecord(id, `${prefix}${at + 1}`, {
      tunnel: { ...TUNNEL, address: tunnelAddress(at + 1) },
      ...(id === LAPTOP && { role: "client", tenants: ["acme"], ...reported }),
    }),
  )
  const places = [
    [RED, NODE_1],
    [RED, NODE_2],
    [GREEN, NODE_1],
    [GREEN, NODE_2],
    [GREEN, LAPTOP],
  ] as const
  const endpoints = places.map((place, at) => fixture.endpointRecord(at, ...place, `10.65.10.${at + 2}/24`))
  return fixture.clusterStateOf({ nodes, networks: [red, green], endpoints })
}

function publish(clusterState: ClusterState, networkId: string): void {
  const value = { id: networkId, name: "web", networkId, publish: [{}], transit: { vni: 255, slots: {} } }
  clusterState.applyUnversioned([{ type: "service", id: value.id, value: value as ServiceRecord }])
}

const vtep = (clusterState: ClusterState, network: typeof red, from: string, to: string) =>
  vtepOf(clusterState, network, clusterState.nodes.get(from)!, clusterState.nodes.get(to)!)

test("a limited node's frames use the tunnel or no path, and the VXLAN filter lacks its address", () => {
  const clusterState = cluster()
  expect(clusterUsesTunnel(clusterState)).toBe(true)
  expect([vtep(clusterState, green, NODE_1, LAPTOP), vtep(clusterState, green, LAPTOP, LAPTOP)]).toEqual(
    Array(2).fill("247.110.0.3"),
  )
  expect(vtep(clusterState, green, NODE_1, NODE_2)).toBe("192.168.1.52")
  expect(mayBePlain(clusterState, clusterState.nodes.get(NODE_1)!, clusterState.nodes.get(LAPTOP)!)).toBe(false)
  const without = cluster({ tunnel: null })
  expect([vtep(without, green, NODE_1, LAPTOP), vtep(without, green, LAPTOP, LAPTOP)]).toEqual([null, null])
  expect(desiredFirewall(without, true, null, {} as never).vxlan?.members).toEqual(["192.168.1.51", "192.168.1.52"])
})

test("a node accepts from it the VNIs of its tenants, and the transit only for their services", () => {
  const clusterState = cluster()
  publish(clusterState, RED)
  expect(topologyAt(NODE_1, clusterState).senders).toEqual({
    unlimited: ["247.110.0.2", "192.168.1.52"],
    limited: [{ address: "247.110.0.3", vnis: [257], transit: null }],
  })
  const onTransits = [...sharedNetworks(clusterState, NODE_1)].slice(2).map(([{ secure }, ids]) => [secure, [...ids]])
  expect(onTransits).toEqual([[false, [NODE_1, NODE_2]]])
  publish(clusterState, GREEN)
  expect(transitOfNetwork(clusterState, green)).toBe(SECURE_TRANSIT)
  expect(topologyAt(NODE_1, clusterState).senders?.limited[0]?.transit?.vni).toBe(255)
  expect(topologyAt(NODE_1, cluster({ tenants: undefined, nat: true })).senders).toBeNull()
})

test("narrowing takes the underlay's address from a peer's allowed IPs", () => {
  const topology = topologyAt(NODE_1, cluster())
  const present = { ...newObservedPeer("key"), allowedIps: ["247.110.0.3/32", "192.168.1.53/32"] }
  const path = { present, verified: null, isProbed: true, isRelayUp: true }
  expect(mainPeer(topology, topology.peers[1]!, path).allowedIps).toEqual(["247.110.0.3/32", "247.111.0.3/32"])
})

describe.each(["192.168.1.5", "fd00::5"])("on the underlay %s", (prefix) => {
  const otherFamily = prefix.includes(":") ? "192.168.1.9" : "fd00::9"
  const ofDefault = (clusterState: ClusterState) => ({
    vtep: vtep(clusterState, red, NODE_1, NODE_2),
    mtus: [red, { ...red, id: "empty" }, transitNetwork(SECURE_TRANSIT)].map((each) => networkMtu(clusterState, each)),
    problems: networkProblems(clusterState, red),
  })

  test.each<Partial<NodeRecord>>([
    { underlayMtu: 600 },
    { address: otherFamily },
    { address: "10.65.10.9", usedVnis: [256] },
    { nat: true },
    { version: "0.1.0" },
    { tunnel: null },
    { paths: { [NODE_1]: { tunnel: "used", mtu: 600, tunnelMtu: 600 } } },
  ])("the report %j changes nothing for another tenant", (reported) => {
    const alone = ofDefault(cluster({ state: "left" }, prefix))
    expect(alone.vtep).toBe(`${prefix}2`)
    expect(ofDefault(cluster(reported, prefix))).toEqual(alone)
  })
})

test("its MTU counts for its own tenant", () => {
  const clusterState = cluster({ underlayMtu: 1_400 })
  expect([green, { ...green, id: "empty" }].map((each) => networkMtu(clusterState, each))).toEqual([1_290, 1_350])
})

test("on an IPv6 underlay, all frames of its tenant use the tunnel", () => {
  const clusterState = cluster({}, "fd00::5")
  expect([NODE_1, NODE_2, LAPTOP].map((to) => vtep(clusterState, green, NODE_1, to))).toEqual(
    [1, 2, 3].map(tunnelAddress),
  )
})
