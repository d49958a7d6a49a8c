import { expect, test } from "bun:test"
import { ManualClock } from "../../base/manual-clock.ts"
import { PING_AT_ONCE_MAX } from "./pinger.ts"
import { ClusterState, type Change } from "../../model/cluster-state.ts"
import type { EndpointRecord } from "../../model/endpoints/endpoint.ts"
import type { NetworkRecord } from "../../model/networks/network.ts"
import type { NodeRecord } from "../../model/nodes/node.ts"
import type { PingReply } from "../../model/diagnostics/ping.ts"
import { RequestBroker } from "../../cluster/requests/adapter.ts"
import type { Params } from "../../cluster/rpc/methods.ts"
import { NodeRequests } from "../requests/node-requests.ts"
import type { EchoOptions } from "./icmp-echo.ts"
import { Pinger } from "./pinger.ts"
import { nextTurn } from "../../../test/support/wait.ts"

const log = { debug() {}, info() {}, warn() {}, error() {} }
const RED = "r".repeat(64)
const BLUE = "b".repeat(64)
const idOf = (name: string) => name.padEnd(64, "_")

function network(id: string, name: string, subnet: string): Change {
  return {
    type: "network",
    id,
    value: { id, name, tenant: "default", vni: 256, subnets: [{ subnet }] } as NetworkRecord,
  }
}

function node(id: string): Change[] {
  const value = { id, name: id, address: "192.168.1.1", state: "member" } as NodeRecord
  return [
    { type: "node", id, value },
    { type: "alive", id, value: true },
  ]
}

function endpoint(name: string, nodeId: string, ip: string, more: Partial<EndpointRecord> = {}): Change {
  const id = idOf(name)
  const value = { id, name, workload: name, nodeId, networkId: RED, ip, netns: `/run/netns/${name}`, state: "up" }
  return { type: "endpoint", id, value: { ifname: "eth0", ...value, ...more } as EndpointRecord }
}

const answered: PingReply[] = [{ seq: 1, ms: 1, why: null }]

function setUp(changes: Change[], self = "n1") {
  const clusterState = new ClusterState()
  clusterState.apply({ revision: 1, snapshot: true, changes })
  const asked: EchoOptions[] = []
  const rounds: Params<"pingRound">[] = []
  const reports: Params<"reportPing">[] = []
  const world = {
    most: 0,
    now: 0,
    reports: [] as Params<"reportPing">[],
    echo: async (): Promise<PingReply[]> => answered,
  }
  const random = { bytes: (length: number) => new Uint8Array(length).fill(7) }
  const common = { nodeId: self, clock: new ManualClock(), random, log }
  const requests = new NodeRequests({
    ...common,
    clusterState,
    cluster: {
      ...new RequestBroker(common.clock).calls,
      pingRound: async (round) => {
        rounds.push(round)
        return { reports: world.reports }
      },
      reportPing: async (report) => void reports.push(report),
    },
  })
  const pinger = new Pinger({
    ...common,
    requests,
    replica: { clusterState, completeClusterState: async () => clusterState },
    echo: async (options) => {
      asked.push(options)
      world.most = Math.max(world.most, ++world.now)
      try {
        return await world.echo()
      } finally {
        world.now--
      }
    },
  })
  return { pinger, requests, asked, rounds, reports, world, clusterState }
}

const base = [...node("n1"), ...node("n2"), network(RED, "red", "10.0.0.0/24")]
const pace = { count: 1, intervalMs: 10 }

test("pings from the endpoint's own interface and address; outside addresses follow the routes", async () => {
  const { pinger, asked, rounds } = setUp([
    ...base,
    endpoint("a", "n1", "10.0.0.2/24"),
    endpoint("b", "n2", "10.0.0.3/24"),
  ])
  const view = await pinger.ping({ from: "a", to: "b", ...pace })
  expect(view).toMatchObject({ network: "red", from: { node: "n1" }, to: { name: "b", node: "n2" }, received: 1 })
  await pinger.ping({ from: "a", to: "203.0.113.1", ...pace })
  expect(asked.map(({ namespace, from, to, device }) => ({ namespace, from, to, device }))).toEqual([
    { namespace: "/run/netns/a", from: "10.0.0.2", to: "10.0.0.3", device: "eth0" },
    { namespace: "/run/netns/a", from: null, to: "203.0.113.1", device: null },
  ])
  expect(rounds).toEqual([])
})

test("pings from another node's workload are requested there; a node that fails or does not report is named", async () => {
  const far = endpoint("b", "n2", "10.0.0.3/24")
  const { pinger, asked, rounds, world, clusterState } = setUp([...base, endpoint("a", "n1", "10.0.0.2/24"), far])
  world.reports = [{ nodeId: "n2", round: "07".repeat(8), results: [{ task: 0, replies: answered, problem: null }] }]
  expect((await pinger.ping({ from: "b", to: "a", ...pace })).received).toBe(1)
  expect(asked).toEqual([])
  expect(rounds.map(({ asker, tasks }) => ({ asker, tasks }))).toEqual([
    {
      asker: "n1",
      tasks: [{ nodeId: "n2", task: 0, endpointId: idOf("b"), to: "10.0.0.2", onLink: true, ...pace }],
    },
  ])
  world.reports = []
  expect(await pinger.ping({ from: "b", to: "a", ...pace })).toMatchObject({
    sent: 0,
    problem: "node n2 does not answer",
  })
  clusterState.apply({ revision: 2, snapshot: false, changes: [{ type: "alive", id: "n2", value: null }] })
  expect((await pinger.ping({ from: "b", to: "a", ...pace })).problem).toBe("node n2 does not answer")
  expect(rounds).toHaveLength(2)
})

test("a node's report counts only for its own workloads", async () => {
  const others = [endpoint("b", "n2", "10.0.0.3/24"), endpoint("c", "n3", "10.0.0.4/24")]
  const { pinger, world } = setUp([...base, ...node("n3"), endpoint("a", "n1", "10.0.0.2/24"), ...others])
  // Pairs in order: a-b, a-c, b-a, b-c, c-a, c-b. The last two belong to n3, but n2 reports results for all.
  const results = [0, 1, 2, 3, 4, 5].map((task) => ({ task, replies: answered, problem: null }))
  world.reports = [{ nodeId: "n2", round: "07".repeat(8), results }]
  world.echo = async () => [{ seq: 1, ms: null, why: null }]
  const { pairs } = await pinger.pingNetwork("red", pace)
  expect(pairs.map(({ from, to, received, problem }) => `${from.name}-${to.name} ${received} ${problem}`)).toEqual([
    "a-b 0 null",
    "a-c 0 null",
    "b-a 1 null",
    "b-c 1 null",
    "c-a 0 node n3 does not answer",
    "c-b 0 node n3 does not answer",
  ])
})

test("a request is carried out once, only for endpoints of this node, and reported", async () => {
  const changes = [
    ...base,
    endpoint("a", "n1", "10.0.0.2/24", { state: "pending" }),
    endpoint("b", "n2", "10.0.0.3/24"),
  ]
  const { requests, asked, reports } = setUp(changes, "n2")
  const task = { to: "10.0.0.2", onLink: true, ...pace }
  const round = "0011223344556677"
  const tasks = ["b", "a", "gone"].map((name, at) => ({ ...task, task: at, endpointId: idOf(name) }))
  requests.receive({ probes: [], captures: [], queries: [], pings: [{ asker: "n1", round, tasks }] })
  requests.receive({ probes: [], captures: [], queries: [], pings: [{ asker: "n1", round, tasks }] })
  for (let n = 0; n < 50; n++) await Promise.resolve()
  expect(asked).toHaveLength(1)
  expect(reports).toEqual([
    {
      nodeId: "n2",
      round,
      results: [
        { task: 0, replies: answered, problem: null },
        { task: 1, replies: [], problem: "the source endpoint is gone" },
        { task: 2, replies: [], problem: "the source endpoint is gone" },
      ],
    },
  ])
})

test("a refusal by the kernel, or an endpoint that is not up, is a problem of that pair", async () => {
  const pending = endpoint("c", "n1", "10.0.0.4/24", { state: "pending" })
  const { pinger, world } = setUp([...base, endpoint("a", "n1", "10.0.0.2/24"), pending])
  world.echo = () => Promise.reject(new Error("setns: no such file"))
  expect((await pinger.ping({ from: "a", to: "c", ...pace })).problem).toContain("no such file")
  expect((await pinger.ping({ from: "c", to: "a", ...pace })).problem).toBe("the source endpoint is pending, not up")
})

test("an unknown name gets a suggestion", async () => {
  const { pinger } = setUp([...base, endpoint("web-server", "n1", "10.0.0.2/24")])
  const hintOf = (to: string) => pinger.ping({ from: "web-server", to, ...pace }).catch(({ hint }) => hint)
  expect(await hintOf("web-sever")).toBe("did you mean web-server? ovl endpoint ls shows all")
  expect(await hintOf("database")).toBe("see ovl endpoint ls")
})

test("pings all pairs in both directions, a limited number at a time, and rejects too many", async () => {
  const of = (count: number) =>
    Array.from({ length: count }, (_, at) => endpoint(`w${at}`, "n1", `10.0.0.${at + 2}/24`))
  const { pinger, world, asked } = setUp([...base, ...of(10)])
  world.echo = async () => {
    const isLast = asked.length === 90
    await nextTurn()
    return isLast ? [{ seq: 1, ms: null, why: null }] : answered
  }
  const view = await pinger.pingNetwork("red", pace)
  expect([view.pairs.length, view.failed, world.most]).toEqual([90, 1, PING_AT_ONCE_MAX])
  expect(view.pairs.find(({ received }) => received === 0)).toMatchObject({ from: { name: "w9" }, to: { name: "w8" } })
  const many = setUp([...base, ...of(34)]).pinger.pingNetwork("red", pace)
  await expect(many).rejects.toMatchObject({ code: "pairs_too_many", kind: "invalid" })
})

test("uses the shared network, or the named one", async () => {
  const second = (name: string, ip: string) => {
    const { value } = endpoint(name, "n1", ip) as { value: EndpointRecord }
    const id = idOf(`${name}2`)
    return {
      type: "endpoint",
      id,
      value: { ...value, id, name: `${name}.blue`, networkId: BLUE, ifname: "eth1" },
    } as Change
  }
  const { pinger, asked } = setUp([
    ...base,
    network(BLUE, "blue", "10.1.0.0/24"),
    endpoint("a", "n1", "10.0.0.2/24"),
    second("a", "10.1.0.2/24"),
    endpoint("b", "n1", "10.0.0.3/24"),
    second("b", "10.1.0.3/24"),
  ])
  await pinger.ping({ from: "a", to: "b", ...pace })
  await pinger.ping({ from: "a", to: "b", network: "blue", ...pace })
  await pinger.ping({ from: "a", to: "b.blue", ...pace })
  await pinger.ping({ from: "a", to: "10.1.0.3", ...pace })
  expect(asked.map(({ to, device }) => `${to} ${device}`)).toEqual([
    "10.0.0.3 eth0",
    "10.1.0.3 eth1",
    "10.1.0.3 eth1",
    "10.1.0.3 eth1",
  ])
  await expect(pinger.ping({ from: "a.blue", to: "b", network: "red", ...pace })).rejects.toMatchObject({
    code: "endpoint_not_found",
    message: "endpoint a.blue: not on network red",
  })
})

test("a tenant's long pings do not make another one wait", async () => {
  const { pinger, world, asked } = setUp([
    ...base,
    endpoint("a", "n1", "10.0.0.2/24"),
    endpoint("b", "n1", "10.0.0.3/24"),
  ])
  const ping = (share: string) => pinger.ping({ from: "a", to: "b", ...pace }, "default", share)
  world.echo = () => new Promise(() => {})
  for (let n = 0; n <= PING_AT_ONCE_MAX; n++) void ping("acme")
  await nextTurn()
  expect(asked).toHaveLength(PING_AT_ONCE_MAX)
  world.echo = async () => answered
  expect((await ping("blue")).received).toBe(1)
})
