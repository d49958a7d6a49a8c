import { describe, expect, test } from "bun:test"
import { ClusterState, type Change } from "./cluster-state.ts"
import type { EndpointRecord } from "./endpoints/endpoint.ts"
import type { NetworkRecord } from "./networks/network.ts"
import type { NodeRecord } from "./nodes/node.ts"
import { endpointView, networkMtu, networkView, nodeView } from "./views.ts"

const id = (digit: string) => digit.repeat(64)

function network(name: string, digit: string, mtu = 0): Change {
  const value: NetworkRecord = {
    id: id(digit),
    name,
    tenant: "default",
    vni: 256,
    subnets: [{ subnet: "10.65.10.0/24", gateway: "10.65.10.1" }],
    ipRange: null,
    mtu,
    internal: false,
    secure: false,
    multicast: false,
    labels: {},
    created: "2026-01-01T00:00:00.000Z",
  }
  return { type: "network", id: value.id, value }
}

function node(name: string, address: string, underlayMtu: number, state: "member" | "left" = "member"): Change {
  const value: NodeRecord = {
    id: name,
    name,
    address,
    peerAddress: null,
    role: "client",
    voter: false,
    state,
    version: "0.1.0",
    underlayMtu,
    bootId: "boot",
    joined: "2026-01-01T00:00:00.000Z",
  }
  return { type: "node", id: name, value }
}

function endpoint(name: string, digit: string, networkDigit: string, workload = name): Change {
  const value: EndpointRecord = {
    id: id(digit),
    networkId: id(networkDigit),
    nodeId: "n1",
    workload,
    name,
    ip: "10.65.10.2/24",
    mac: "02:42:0a:41:0a:02",
    ifname: "eth0",
    netns: null,
    netnsId: null,
    origin: "run",
    egress: null,
    state: "up",
    created: "2026-01-01T00:00:00.000Z",
  }
  return { type: "endpoint", id: value.id, value }
}

function clusterStateOf(...changes: Change[]): ClusterState {
  const clusterState = new ClusterState()
  clusterState.apply({ revision: 7, snapshot: true, changes })
  return clusterState
}

describe("the cluster state", () => {
  test("finds networks by id, name without regard to case, and unambiguous prefix", () => {
    const clusterState = clusterStateOf(network("Red", "a"), network("green", "b"))
    const find = (reference: string) => clusterState.findNetwork(reference)?.name
    expect(["red", "GREEN", id("a"), "aaaa", "aaa", "cccc"].map(find)).toEqual([
      "Red",
      "green",
      "Red",
      "Red",
      undefined,
      undefined,
    ])
  })

  test("finds endpoints by name; an exact name wins over <workload>.<network>", () => {
    const first = [network("red", "a"), endpoint("web", "1", "a"), endpoint("web.red", "2", "a", "web.red")]
    expect(clusterStateOf(...first).findEndpoint("WEB.red")?.id).toBe(id("2"))
    const second = [network("red", "a"), endpoint("web", "1", "a"), endpoint("x.y.red", "3", "a", "x.y")]
    expect(clusterStateOf(...second).findEndpoint("web.red")?.id).toBe(id("1"))
    expect(clusterStateOf(...second).findEndpoint("x.y.red")?.id).toBe(id("3"))
    expect(clusterStateOf(...second).findEndpoint("x.y")).toBeUndefined()
    expect(clusterStateOf(...second).findEndpoint("x.red")).toBeUndefined()
  })

  test("ignores old batches; a snapshot replaces everything", () => {
    const clusterState = clusterStateOf(network("red", "a"), endpoint("web", "1", "a"))
    clusterState.apply({ revision: 7, snapshot: false, changes: [{ type: "network", id: id("a"), value: null }] })
    expect(clusterState.networks.size).toBe(1)
    clusterState.apply({ revision: 8, snapshot: false, changes: [{ type: "endpoint", id: id("1"), value: null }] })
    expect([clusterState.endpointCount(id("a")), clusterState.endpointsOfNode("n1").length]).toEqual([0, 0])
    expect([...clusterState.endpointsOfWorkload("web")]).toEqual([])
    clusterState.apply({ revision: 5, snapshot: true, changes: [] })
    expect([clusterState.revision, clusterState.networks.size, clusterState.findNetwork("red")]).toEqual([
      5,
      0,
      undefined,
    ])
  })
})

describe("views", () => {
  test("the default MTU fits the member with the smallest underlay MTU, by the address family of its VTEP", () => {
    const nodes = [
      node("n1", "192.168.1.51", 1500),
      node("n2", "fd00::2", 1510),
      node("n3", "192.168.1.53", 1300, "left"),
    ]
    const clusterState = clusterStateOf(...nodes)
    expect(networkMtu(clusterState, { id: "a", mtu: 0 })).toBe(1440)
    expect(networkMtu(clusterState, { id: "a", mtu: 1200 })).toBe(1200)
    expect(networkMtu(new ClusterState(), { id: "a", mtu: 0 })).toBe(1450)
  })

  test("a node with a small underlay MTU lowers only the networks on which it has endpoints", () => {
    const onNode = (name: string, n: string, network: string, nodeId: string): Change => {
      const change = endpoint(name, n, network) as Extract<Change, { type: "endpoint" }>
      return { ...change, value: { ...change.value!, nodeId } }
    }
    const nodes = [node("n1", "192.168.1.51", 1500), node("n2", "192.168.1.52", 1500), node("n3", "100.64.0.3", 1280)]
    const known = nodes.map(
      (each) => ({ ...each, value: { ...(each.value as NodeRecord), version: "0.2.0" } }) as Change,
    )
    const endpoints = [onNode("a", "1", "wide", "n1"), onNode("b", "2", "wide", "n2"), onNode("c", "3", "narrow", "n3")]
    const clusterState = clusterStateOf(...known, network("wide", "wide"), network("narrow", "narrow"), ...endpoints)
    const mtus = (nodeId?: string) =>
      ["wide", "narrow"].map((name) => networkMtu(clusterState, { id: id(name), mtu: 0 }, nodeId))
    expect(mtus()).toEqual([1450, 1230])
    expect(mtus("n3")).toEqual([1230, 1230])
    clusterState.apply({
      revision: 8,
      snapshot: false,
      changes: [{ type: "endpoint", id: endpoints[2]!.id, value: null }],
    })
    expect(mtus("n1")).toEqual([1450, 1450])
  })

  test("a network's endpoints are sorted by name", () => {
    const clusterState = clusterStateOf(
      network("red", "a"),
      ...["web", "zoo", "app"].map((name, i) => endpoint(name, `${i}`, "a")),
    )
    const { endpoints } = networkView(clusterState, clusterState.findNetwork("red")!, null)
    expect(endpoints.map(({ name }) => name)).toEqual(["app", "web", "zoo"])
  })

  test("show names in place of ids, and the state of nodes", () => {
    const n1 = node("n1", "192.168.1.51", 1500)
    const clusterState = clusterStateOf(network("red", "a"), n1, endpoint("web", "1", "a"), {
      type: "alive",
      id: "n1",
      value: true,
    })
    const view = networkView(clusterState, clusterState.findNetwork("red")!, null)
    expect([view.driver, view.scope, view.mtu, view.local]).toEqual(["overlay", "global", 1450, null])
    expect(view.endpoints).toEqual([endpointView(clusterState, clusterState.findEndpoint("web")!)])
    expect(view.endpoints[0]).toMatchObject({ network: "red", node: "n1", vtep: "192.168.1.51", ip6: null })
    expect(nodeView(clusterState, clusterState.nodes.get("n1")!, "n1")).toMatchObject({ state: "alive", leader: true })
    clusterState.apply({ revision: 9, snapshot: false, changes: [{ type: "alive", id: "n1", value: null }] })
    expect(nodeView(clusterState, clusterState.nodes.get("n1")!, null)).toMatchObject({
      state: "failed",
      leader: false,
    })
  })
})

test("a network keeps its name when a lost one of that name is removed", () => {
  const clusterState = new ClusterState()
  clusterState.apply({ revision: 1, snapshot: true, changes: [network("red", "a"), network("red", "b")] })
  clusterState.applyUnversioned([{ type: "network", id: id("a"), value: null }])
  expect(clusterState.findNetwork("red")?.id).toBe(id("b"))
})
