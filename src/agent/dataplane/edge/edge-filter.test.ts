import { afterEach, describe, expect, spyOn, test } from "bun:test"
import { FakeKernel } from "../../../kernel/fake/fake-kernel.ts"
import type { Change } from "../../../model/cluster-state.ts"
import type { EndpointRecord } from "../../../model/endpoints/endpoint.ts"
import { parsePortMapping } from "../../../model/ports/port-mapping.ts"
import { serviceRecord } from "../../../model/services/fixture.ts"
import { closesWorkload } from "../../../overlay/edge-workloads.ts"
import { EgressRuleIndex } from "../../../overlay/egress-rule-index.ts"
import { endpointRecord, GREEN, NODE_1, networkRecord, RED } from "../../../overlay/fixture.ts"
import { FakeNode } from "../fixture.ts"
import { ANSWERS_PER_SLICE } from "./deferred-workloads.ts"

const egressAt = (last: number) => ({ ifname: "eth1", ip: `172.18.0.${last}/16`, gateway: "172.18.0.1" })
const APP = endpointRecord(1, RED, NODE_1, "10.65.10.2/24", { egress: egressAt(2) })
const FREE = endpointRecord(2, GREEN, NODE_1, "10.65.10.3/24", { egress: egressAt(3) })
const SECOND = endpointRecord(3, RED, NODE_1, "10.65.10.4/24", { egress: egressAt(4) })
const FREE_ON_RED = endpointRecord(4, RED, NODE_1, "10.65.10.5/24", {
  workload: FREE.workload,
  netns: FREE.netns,
  ifname: "eth2",
})
const RULE = { id: "0123456789abcdef", networkId: RED, from: "any", to: "dns:*.test", ports: [], created: "" }
const ANSWER = { selector: RULE.to, address: "203.0.113.80" }

const put = (value: EndpointRecord): Change => ({ type: "endpoint", id: value.id, value })
const removed = ({ id }: EndpointRecord): Change => ({ type: "endpoint", id, value: null })

let node: FakeNode<FakeKernel>
afterEach(() => node.dataplane.close())

/** Creates a node whose network RED has closed egress. */
function create(endpoints: EndpointRecord[], kernel = new FakeKernel({ facts: { routes: [] } })): void {
  const networks = [networkRecord(RED, 256, { closedEgress: true }), networkRecord(GREEN, 257)]
  node = new FakeNode(kernel, networks, endpoints, [{ type: "rule", id: RULE.id, value: RULE }])
}

async function reconcile(): Promise<void> {
  node.dataplane.reconciler.reconcile()
  await node.dataplane.settled()
}

function start(...endpoints: EndpointRecord[]): Promise<void> {
  create(endpoints)
  return reconcile()
}

async function change(...changes: Change[]): Promise<void> {
  node.apply(changes)
  await node.dataplane.settled()
}

const filtered = () => node.kernel.edge.installedAddresses().sort()
const withPort = () =>
  node.kernel
    .observeEgress()
    ?.ports.map(({ endpointId }) => endpointId)
    .sort()
const learn = ({ id }: EndpointRecord) => node.dataplane.edge.learn(node.dataplane.edge.workloadOf(id)!, [ANSWER])

/** Returns a list that gets the filtered addresses at each operation of this kind in the host's namespace. */
function filteredAt(kind: "veth-add" | "link-del"): string[][] {
  const seen: string[][] = []
  const apply = node.kernel.apply.bind(node.kernel)
  node.kernel.apply = (operations, mode) => {
    if (operations.some(({ op, ns }) => op === kind && ns === "")) seen.push(filtered())
    apply(operations, mode)
  }
  return seen
}

describe("a workload's filter", () => {
  test("precedes its port after a reboot without a server", () => {
    create([APP])
    const seen = filteredAt("veth-add")
    node.apply([], "disk")
    expect(seen).toEqual([["172.18.0.2"]])
  })

  test("precedes its port in an attach, which writes no other workload", async () => {
    await start(APP)
    const seen = filteredAt("veth-add")
    const write = spyOn(node.kernel.edge, "change")
    await node.attach(SECOND)
    expect(seen).toEqual([["172.18.0.2", "172.18.0.4"]])
    expect(write.mock.calls.map(([{ clients }]) => clients.size)).toEqual([1])
  })

  test("precedes NAT that is written after an unnoticed flush", async () => {
    await start(APP)
    node.kernel.edge.flush()
    const seen: string[][] = []
    const write = node.kernel.applyFirewall.bind(node.kernel)
    node.kernel.applyFirewall = (rules) => {
      seen.push(filtered())
      return write(rules)
    }
    node.dataplane.ipv6Egress.expect(true)
    expect(seen).toEqual([["172.18.0.2"]])
  })

  test("outlasts its port, and the table ends with the last filter", async () => {
    await start(APP, FREE)
    const seen = filteredAt("link-del")
    await change(removed(APP))
    expect({ seen, table: node.kernel.edge.installed }).toEqual({ seen: [["172.18.0.2"]], table: null })
  })

  test("outlasts its port if the workload was removed while no daemon ran", async () => {
    await start(APP, FREE)
    await node.dataplane.close()
    create([FREE], node.kernel)
    const seen = filteredAt("link-del")
    await reconcile()
    expect({ seen, table: node.kernel.edge.installed }).toEqual({ seen: [["172.18.0.2"]], table: null })
  })

  test.each([
    ["its own name", FREE_ON_RED],
    ["another name", { ...FREE_ON_RED, workload: "other" }],
  ])("lasts while its namespace is also on a closed network under %s", async (_, endpoint) => {
    await start(FREE)
    await node.attach(endpoint)
    expect(filtered()).toEqual(["172.18.0.3"])
    await change(removed(endpoint))
    expect(filtered()).toEqual([])
  })

  test("keeps its learnt addresses through a rename", async () => {
    await start(APP)
    learn(APP)
    await change(put({ ...APP, workload: "renamed" }))
    expect([...node.kernel.edge.learnt.keys()]).toEqual(["172.18.0.2 dns:*.test 203.0.113.80"])
  })

  test("moves with its egress address, and gets the answers that its rules match", async () => {
    await start(APP)
    node.dataplane.edge.answered = () => [
      { name: "api.test", address: "203.0.113.80", leftMs: 5_000 },
      { name: "api.example", address: "203.0.113.81", leftMs: 5_000 },
    ]
    await change(put({ ...APP, egress: egressAt(9) }))
    expect(filtered()).toEqual(["172.18.0.2", "172.18.0.9"])
    await reconcile()
    expect(filtered()).toEqual(["172.18.0.9"])
    expect([...node.kernel.edge.learnt]).toEqual([["172.18.0.9 dns:*.test 203.0.113.80", 5_000]])
  })
})

test("an address is no longer outside when a route of the network covers it", async () => {
  await start(APP)
  const { edge } = node.dataplane
  const outside = () =>
    [ANSWER.address, "192.168.1.20"].filter((each) => edge.isOutside(edge.workloadOf(APP.id)!, each))
  expect(outside()).toEqual([ANSWER.address])
  const route = { id: "0123456789ab", networkId: RED, to: "203.0.113.0/24", from: "any", via: "w9", created: "" }
  await change({ type: "route", id: route.id, value: route })
  expect(outside()).toEqual([])
})

test("the router of a route has no filter", async () => {
  await start({ ...APP, origin: "attach", owner: { program: "route", id: APP.name, ifname: "eth0" } })
  expect(node.kernel.edge.installed).toBeNull()
})

test("a container's address belongs to the last closed container that still claims it", async () => {
  const all = [APP, SECOND, FREE]
  await start(...all.map((each) => ({ ...each, egress: null })))
  await change({ type: "network", id: GREEN, value: networkRecord(GREEN, 257, { egressFlows: true }) })
  const { edge } = node.dataplane
  const addresses = [{ bridge: "docker_gwbridge", address: "172.19.0.2" }]
  const owners = () => all.filter(({ id }) => edge.workloadOf(id)?.sources.length).map(({ name }) => name)
  for (const { id } of all) edge.setContainer(id, { endpointIds: [id], addresses })
  expect(owners()).toEqual([SECOND.name])
  edge.setContainer(SECOND.id, null)
  expect(owners()).toEqual([APP.name])
})

test("a rule has only its own clients computed again, and follows a service of its name", async () => {
  await start(APP, SECOND)
  const rule = { ...RULE, id: "fedcba9876543210", from: APP.workload, to: "net:outside" }
  const ruleCounts = () => [APP, SECOND].map(({ id }) => node.dataplane.edge.workloadOf(id)?.policy.rules.length)
  using computed = spyOn(EgressRuleIndex.prototype, "candidates")
  node.apply([
    { type: "rule", id: rule.id, value: rule },
    { type: "rule", id: "of-another-network", value: null },
  ])
  expect({ computed: computed.mock.calls.flat(2), rules: ruleCounts() }).toEqual({ computed: [APP], rules: [2, 1] })
  const service = serviceRecord(1, RED, { name: APP.workload, select: SECOND.workload })
  node.apply([{ type: "service", id: service.id, value: service }])
  expect(ruleCounts()).toEqual([1, 2])
})

test("a connect that closes a workload counts as a restriction, unlike a new workload", () => {
  create([APP, FREE, FREE_ON_RED])
  const closes = (endpoint: EndpointRecord) => closesWorkload([put(endpoint)], node.clusterState, NODE_1)
  expect({ connect: closes(FREE_ON_RED), run: closes(APP) }).toEqual({ connect: true, run: false })
})

describe("workloads with many answers", () => {
  const THIRD = endpointRecord(5, RED, NODE_1, "10.65.10.6/24", { egress: egressAt(6) })
  const red = (closedEgress: boolean): Change => ({
    type: "network",
    id: RED,
    value: networkRecord(RED, 256, { egressFlows: true, ...(closedEgress && { closedEgress }) }),
  })
  const modes = () =>
    Array.from(node.kernel.edge.installed!.clients.values(), ({ rules }) => (Array.isArray(rules) ? "closed" : rules))
  const CLOSED = ["closed", "closed", "closed"]

  async function startWithAnswers(): Promise<void> {
    await start(APP, SECOND, THIRD)
    const answer = { name: "api.test", address: ANSWER.address, leftMs: 5_000 }
    node.dataplane.edge.answered = () => Array.from({ length: ANSWERS_PER_SLICE }, () => answer)
  }

  test("are closed one after the other, and at once when they learn", async () => {
    await startWithAnswers()
    await change(red(false))
    node.apply([red(true)])
    expect<unknown>(modes()).toEqual(["closed", "record", "record"])
    expect(node.dataplane.hasCurrentRules).toBeFalse()
    learn(THIRD)
    expect(modes()[2]).toBe("closed")
  })

  test("send nothing after a flush until they have their addresses again", async () => {
    await startWithAnswers()
    node.kernel.edge.flush()
    node.dataplane.drift.checkNamespaces(new Set([""]), false)
    expect(modes()[2]).toBe("drop")
    await node.dataplane.settled()
    expect<unknown>({ modes: modes(), learnt: node.kernel.edge.learnt.size }).toEqual({ modes: CLOSED, learnt: 3 })
  })
})

describe("while the kernel refuses the table", () => {
  test("only the attach of a closed workload fails, and written workloads keep their ports", async () => {
    await start(APP)
    node.kernel.edge.isRefused = true
    await expect(node.attach(SECOND)).rejects.toMatchObject({ code: "rules_refused" })
    await node.attach(FREE)
    await reconcile()
    expect(withPort()).toEqual([APP.id, FREE.id].sort())
  })

  test("an open workload gets its published port beside a list of --publish-from that is written", async () => {
    await start({ ...APP, ports: [{ ...parsePortMapping("8080:80"), publishFrom: ["192.0.2.0/24"] }] })
    node.kernel.edge.isRefused = true
    await change(put(SECOND))
    await node.attach({ ...FREE, ports: [parsePortMapping("8081:80")] })
    expect(node.dataplane.health().problems.map(({ part }) => part)).toEqual(["egress filter"])
  })

  test("a closed workload without its filter has no port, and the node is out of step", async () => {
    const state = () => ({
      ports: withPort(),
      faults: node.dataplane.health().problems.map(({ part }) => part),
      mayAcknowledge: node.dataplane.hasCurrentRules,
    })
    await start(APP, FREE)
    node.kernel.edge.flush()
    node.kernel.edge.isRefused = true
    await reconcile()
    expect(state()).toEqual({ ports: [FREE.id], faults: ["egress filter"], mayAcknowledge: false })
    node.kernel.edge.isRefused = false
    await reconcile()
    expect(state()).toEqual({ ports: [APP.id, FREE.id].sort(), faults: [], mayAcknowledge: true })
  })
})

test("a table that differs from the saved cluster state stays, and refuses attaches, until a server answers", async () => {
  await start(APP, FREE, FREE_ON_RED)
  await node.dataplane.close()
  create([APP, FREE], node.kernel)
  node.apply([], "disk")
  await expect(node.attach(SECOND)).rejects.toMatchObject({ code: "rules_refused", kind: "unavailable" })
  expect(filtered()).toEqual(["172.18.0.2", "172.18.0.3"])
  node.dataplane.clusterStateSynced()
  expect(filtered()).toEqual(["172.18.0.2", "172.18.0.4"])
})

test("`inspect --kernel` shows a missing table for the networks that use it", async () => {
  await start(APP, FREE)
  node.kernel.edge.flush()
  const statesOf = async (id: string) =>
    (await node.dataplane.networks.kernelView(id))?.rows.flatMap(({ expected, state }) =>
      expected?.includes("ovl-edge") ? state : [],
    )
  expect({ red: await statesOf(RED), green: await statesOf(GREEN) }).toEqual({ red: ["missing"], green: [] })
})
