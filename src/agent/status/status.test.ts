import { expect, test } from "bun:test"
import { OvlError } from "../../base/errors.ts"
import { silentLog } from "../../base/log.ts"
import { gauge } from "../../base/measures.ts"
import { ClusterState } from "../../model/cluster-state.ts"
import type { NodeRecord } from "../../model/nodes/node.ts"
import { endpointRecord, networkRecord } from "../../overlay/fixture.ts"
import { Components } from "../components.ts"
import { type HealthOptions, nodeHealth, statusView } from "./status.ts"
import type { StatusFacts } from "./status-facts.ts"

function node(name: string, role: "server" | "client"): NodeRecord {
  return {
    id: name.padEnd(64, "0"),
    name,
    address: "192.168.1.51",
    peerAddress: null,
    role,
    voter: role === "server",
    state: "member",
    version: "1",
    underlayMtu: 1500,
    bootId: "b",
    joined: "2026-01-01T00:00:00Z",
  }
}

function facts(change: Partial<StatusFacts> = {}, alive: string[] = ["s1", "c1"]): StatusFacts {
  const clusterState = new ClusterState()
  const nodes = [node("s1", "server"), node("c1", "client")]
  clusterState.apply({
    revision: 7,
    snapshot: true,
    changes: [
      ...nodes.map((value) => ({ type: "node" as const, id: value.id, value })),
      ...nodes
        .filter((each) => alive.includes(each.name))
        .map((each) => ({ type: "alive" as const, id: each.id, value: true as const })),
    ],
  })
  return {
    nodeId: nodes[1]!.id,
    self: { name: "c1", address: "192.168.1.52", role: "client", version: "1" },
    clusterState,
    servers: null,
    here: null,
    info: { id: "c", kvPrefix: "ovl", leader: nodes[0]!.id, term: 1, index: 9, servers: [], endpoints: 4 },
    clusterId: "c",
    kernel: {
      inSync: true,
      lastReconcile: null,
      repairs: 0,
      reconcileCpuMs: null,
      problems: [],
      conflicts: [],
      fastPaths: new Map(),
      hasNativeFirewall: false,
    },
    components: {},
    refusal: null,
    ...change,
  }
}

test("a network without DNS degrades the node", () => {
  const problem = { code: "names_not_served", message: "network red: no", hint: "wait", level: "error" } as const
  const { health, problems } = statusView(facts({ components: { names: [problem] } }))
  expect([health, problems]).toEqual(["degraded", [problem]])
})

test("problems have a fixed order, whatever the order of the components; errors come first", () => {
  const of = (message: string, level: "warning" | "error" = "warning") => [
    { code: "disk_full" as const, message, hint: "", level },
  ]
  const components = {
    added: of("added"),
    host: of("host"),
    tunnel: of("tunnel"),
    vtep: of("vtep"),
    last: of("error", "error"),
  }
  const { problems } = statusView(facts({ components }))
  expect(problems.map(({ message }) => message)).toEqual(["error", "vtep", "tunnel", "host", "added"])
})

test("metrics have a fixed order; those of a further component follow", () => {
  const components = new Components(silentLog)
  for (const name of ["added", "tunnel", "traffic", "names"])
    components.add({ [name]: { measures: () => [gauge(name, "", 1)] } })
  const measures = nodeHealth({ components } as Partial<HealthOptions> as HealthOptions).measures()
  expect(measures.map(({ name }) => name)).toEqual(["names", "tunnel", "traffic", "added"])
})

test("healthy: ok, no problems, the leader's name", () => {
  const status = statusView(facts())
  expect(status.health).toBe("ok")
  expect(status.problems).toEqual([])
  expect(status.cluster).toEqual({ id: "c", leader: "s1", term: 1, index: 9, servers: 1, nodes: 2, store: "embedded" })
  expect(status.node).toMatchObject({ name: "c1", role: "client", leader: false, state: "alive" })
  // A client knows only some of the endpoints.
  expect(status.endpoints).toBe(4)
})

test("a network too wide for the underlay, and a path that drops full-size frames, are warnings", () => {
  const given = facts({
    components: { underlay: [{ code: "path_too_narrow", message: "m", hint: "h", level: "warning" }] },
  })
  const id = "9".repeat(64)
  const wide = { ...networkRecord(id, 300), name: "wide", mtu: 8950 }
  given.clusterState.apply({ revision: 9, snapshot: false, changes: [{ type: "network", id, value: wide }] })
  const { health, problems } = statusView(given)
  expect(health).toBe("ok")
  expect(problems.map(({ code, message }) => `${code}: ${message}`)).toEqual([
    "path_too_narrow: m",
    "network_too_wide: network wide has an MTU of 8950, but node s1 only supports 1450",
  ])
})

test("a network that is too wide only for the tunnel blames no node, and no loss", () => {
  const given = facts()
  const behindNat = { ...node("c1", "client"), nat: true }
  const wide = networkRecord("9".repeat(64), 300, { name: "wide", mtu: 1450 })
  const endpoint = endpointRecord(1, wide.id, behindNat.id, "10.65.10.2/24")
  const changes = [
    { type: "node", id: behindNat.id, value: behindNat },
    { type: "network", id: wide.id, value: wide },
    { type: "endpoint", id: endpoint.id, value: endpoint },
  ] as const
  given.clusterState.apply({ revision: 9, snapshot: false, changes: [...changes] })
  expect(statusView(given).problems.map(({ message, hint }) => `${message}; ${hint}`)).toEqual([
    "network wide has an MTU of 1450, but between some of its nodes it uses WireGuard, which carries 1390; " +
      "larger packets are fragmented or refused: create the network again without --mtu",
  ])
})

test("no server: degraded, with the reason", () => {
  const status = statusView(facts({ info: null, refusal: new OvlError("no_server", "connection refused") }))
  expect(status.health).toBe("degraded")
  expect(status.problems.map((each) => each.code)).toEqual(["no_leader"])
  expect(status.problems[0]?.message).toContain("connection refused")
})

test("only a server without a leader warns of its tokens", () => {
  const info = { ...facts().info!, leader: null }
  const here = (leader: string | null) => ({ leader, lastContactMs: null }) as StatusFacts["here"]
  const warns = (change: Partial<StatusFacts>) =>
    statusView(facts(change)).problems.some(({ code }) => code === "tokens_outdated")
  expect([warns({ here: here(null), info }), warns({ here: here("s1") }), warns({ info })]).toEqual([
    true,
    false,
    false,
  ])
  // A server without a vote goes on naming the leader that it has lost.
  expect(warns({ here: here("s1"), info })).toBe(true)
})

test("before the first contact the node shows its own facts", () => {
  const status = statusView(facts({ clusterState: new ClusterState(), info: null }))
  expect(status.node).toMatchObject({ name: "c1", address: "192.168.1.52", role: "client", state: "failed" })
})

test("a cluster that rejects this node differs from one that is unreachable", () => {
  const refusal = new OvlError("not_member", "node c1: no longer in the cluster")
  const status = statusView(facts({ info: null, refusal }))
  expect(status.health).toBe("degraded")
  expect(status.problems.map((each) => each.code)).toEqual(["not_member"])
})

test("kernel not in sync: degraded", () => {
  const message = "links: vxlan1 cannot be made"
  const since = "2026-01-01T00:00:00.000Z"
  const kernel = {
    ...facts({}).kernel,
    inSync: false,
    problems: [{ part: "links", since, reason: "vxlan1 cannot be made", message }],
  }
  const status = statusView(facts({ kernel }))
  expect(status.health).toBe("degraded")
  expect(status.problems).toEqual([
    { code: "kernel_not_in_sync", message, since, hint: expect.any(String), level: "error" },
  ])
})

test("a lost voter degrades, a failed client is only a problem", () => {
  const voterLost = statusView(facts({}, ["c1"]))
  expect(voterLost.health).toBe("degraded")
  expect(voterLost.problems).toMatchObject([{ code: "voter_lost", about: { nodes: ["s1"] } }])
  const clientLost = statusView(facts({}, ["s1"]))
  expect(clientLost.health).toBe("ok")
  expect(clientLost.problems).toMatchObject([{ code: "node_failed", about: { nodes: ["c1"] } }])
})

test("has `big` only where the server says that the cluster is", () => {
  const info = { ...facts().info!, big: true } as const
  expect([statusView(facts()).cluster.big, statusView(facts({ info })).cluster.big]).toEqual([undefined, true])
})
