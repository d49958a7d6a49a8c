/** Tests the tables of closed networks, on a kernel in memory. */
import { afterEach, beforeEach, describe, expect, spyOn, test } from "bun:test"
import { silentLog } from "../../base/log.ts"
import { ManualClock } from "../../base/manual-clock.ts"
import { FakeKernel } from "../../kernel/fake/fake-kernel.ts"
import type { ClusterState, Change } from "../../model/cluster-state.ts"
import { hiddenNamespace } from "../../model/kernel/dataplane.ts"
import type { EndpointRecord } from "../../model/endpoints/endpoint.ts"
import { ServiceTracker } from "../../model/services/tracker.ts"
import {
  clusterStateOf,
  endpointRecord,
  NODE_1,
  NODE_2,
  networkRecord,
  nodeRecord,
  RED,
} from "../../overlay/fixture.ts"
import type { BatchSource } from "../components.ts"
import { DataPlane } from "./dataplane.ts"
import { SMALL_NETWORK_RECORDS_MAX } from "./rule-tables.ts"
import { WITHOUT_DAEMON } from "./fixture.ts"
import { nextTurn } from "../../../test/support/wait.ts"

const NS = hiddenNamespace(RED)
const LOCAL = endpointRecord(1, RED, NODE_1, "10.65.10.2/24", { workload: "web" })
const SECOND = endpointRecord(3, RED, NODE_1, "10.65.10.4/24", { workload: "web" })
const REMOTE = endpointRecord(2, RED, NODE_2, "10.65.10.3/24", { workload: "db" })
const RULE = { id: "0123456789abcdef", networkId: RED, from: "web", to: "db", ports: [], created: "" }

let clock: ManualClock
let kernel: FakeKernel
let clusterState: ClusterState
let dataplane: DataPlane

beforeEach(() => {
  clock = new ManualClock()
  kernel = new FakeKernel()
  for (const { netns } of [LOCAL, SECOND]) kernel.host.addNamespace(netns!)
  const nodes = [nodeRecord(NODE_1, "192.168.1.51"), nodeRecord(NODE_2, "192.168.1.52")]
  clusterState = clusterStateOf({ nodes, networks: [networkRecord(RED, 256, { closed: true })], endpoints: [REMOTE] })
  startDaemon()
  dataplane.reconciler.reconcile()
  apply({ type: "rule", id: RULE.id, value: RULE })
})
afterEach(() => dataplane.close())

function startDaemon(): void {
  const callbacks = { onRepair() {}, onReconciled() {}, onRenamed() {}, onAttached() {} }
  const serviceTracker = new ServiceTracker(clusterState)
  dataplane = new DataPlane({
    ...WITHOUT_DAEMON,
    kernel,
    clusterState,
    serviceTracker,
    nodeId: NODE_1,
    clock,
    log: silentLog,
    ...callbacks,
  })
}

function apply(change: Change, source: BatchSource = "cluster"): void {
  const batch = { revision: clusterState.revision + 1, snapshot: false, changes: [change] }
  clusterState.apply(batch)
  dataplane.applyBatch(batch, source)
}

const network = (closed?: true): Change => ({ type: "network", id: RED, value: networkRecord(RED, 256, { closed }) })

function attach(endpoint: EndpointRecord): Promise<void> {
  dataplane.presence.beginAttach([endpoint])
  apply({ type: "endpoint", id: endpoint.id, value: endpoint })
  return dataplane.attacher.attach([endpoint])
}

const hasGate = () => kernel.host.namespaces.get(NS)?.tables.gate !== undefined
const elements = () =>
  [...(kernel.host.namespaces.get(NS)?.tables.rules ?? [])].filter((line) => /^\w+ /.test(line)).sort()

/**
 * Records, at each later creation of a bridge port, whether the default-drop table (the gate) exists, and the elements
 * of the rules' sets.
 */
function watchPorts(): [boolean, string[]][] {
  const seen: [boolean, string[]][] = []
  const original = kernel.apply.bind(kernel)
  spyOn(kernel, "apply").mockImplementation((operations, mode) => {
    if (operations.some(({ op }) => op === "veth-add")) seen.push([hasGate(), elements()])
    original(operations, mode)
  })
  return seen
}

test("the gate and a member's elements exist before its port, also after a reboot", async () => {
  const seen = watchPorts()
  await attach(LOCAL)
  const write = spyOn(kernel.rules, "write")
  await attach(SECOND)
  expect(write).not.toHaveBeenCalled()
  kernel.apply([{ op: "netns-del", ns: NS }], "best-effort")
  dataplane.reconciler.reconcile()
  const first = ["db 10.65.10.3", "web 10.65.10.2"]
  const both = ["db 10.65.10.3", "web 10.65.10.2", "web 10.65.10.4"]
  expect(seen).toEqual([first, both, both].map((each) => [true, each]))
})

test.each(["gate", "rules"] as const)(
  "without the table of the %s an attach is refused, and leaves nothing",
  async (table) => {
    kernel.rules.refused.add(table)
    await expect(attach(LOCAL)).rejects.toMatchObject({ code: "rules_refused" })
    expect(kernel.host.namespaces.has(NS)).toBe(false)
  },
)

test("the repair of many rules writes the gate in the reconcile's turn, and the rules after it", async () => {
  for (let n = 0; n < SMALL_NETWORK_RECORDS_MAX; n++) {
    const value = { ...RULE, id: n.toString(16).padStart(16, "0"), to: `db${n}` }
    clusterState.applyUnversioned([{ type: "rule", id: value.id, value }])
  }
  await attach(LOCAL)
  await dataplane.settled()
  const { tables } = kernel.host.namespaces.get(NS)!
  const before = elements()
  delete tables.gate
  delete tables.rules
  dataplane.drift.checkNamespaces(new Set([NS]), false)
  const { inSync } = dataplane.health()
  expect({ hasGate: hasGate(), elements: elements(), inSync }).toEqual({ hasGate: true, elements: [], inSync: false })
  await dataplane.settled()
  expect({ elements: elements(), inSync: dataplane.health().inSync }).toEqual({ elements: before, inSync: true })
})

test("a reconcile creates no port without the gate", () => {
  kernel.rules.refused.add("gate")
  const seen = watchPorts()
  apply({ type: "endpoint", id: LOCAL.id, value: LOCAL })
  dataplane.reconciler.reconcile()
  expect([seen, dataplane.health().inSync]).toEqual([[], false])
})

test("without br_netfilter, closing writes the gate, is not in sync and refuses attaches", async () => {
  apply(network())
  await attach(LOCAL)
  kernel.services.hasBridgeFilter = false
  apply(network(true))
  expect([hasGate(), dataplane.health().inSync]).toEqual([true, false])
  await expect(attach(SECOND)).rejects.toMatchObject({ code: "bridge_filter_missing" })
})

test("a change that the kernel refuses is not in sync until it is repaired", async () => {
  await attach(LOCAL)
  kernel.rules.refused.add("rules")
  apply({ type: "rule", id: RULE.id, value: null })
  expect([dataplane.health().inSync, elements().length]).toEqual([false, 2])
  kernel.rules.refused.clear()
  clock.advance(1_000)
  expect([dataplane.health().inSync, elements()]).toEqual([true, []])
})

test("an address that passes to a member of the same name in one batch keeps its element, and loses its flows", async () => {
  await attach(LOCAL)
  const change = spyOn(kernel.rules, "change")
  const deleteFlows = spyOn(kernel.rules, "deleteFlows")
  const successor = { ...REMOTE, id: "5".repeat(64) }
  const changes: Change[] = [
    { type: "endpoint", id: REMOTE.id, value: null },
    { type: "endpoint", id: successor.id, value: successor },
  ]
  clusterState.applyUnversioned(changes)
  dataplane.applyBatch({ revision: clusterState.revision, snapshot: false, changes })
  expect([change.mock.calls.length, deleteFlows.mock.calls.length]).toEqual([0, 1])
})

test.each<[string, Change]>([
  ["opens no network", network()],
  ["brings back no rule", { type: "rule", id: "1".repeat(16), value: { ...RULE, id: "1".repeat(16), to: "web" } }],
])("the cluster state from the disk %s, and nothing is acknowledged before a server answers", async (_, older) => {
  await attach(LOCAL)
  const before = new Set(kernel.host.namespaceAt(NS).tables.rules)
  await dataplane.close()
  startDaemon()
  apply(older, "disk")
  expect([hasGate(), kernel.host.namespaceAt(NS).tables.rules, dataplane.hasCurrentRules]).toEqual([
    true,
    before,
    false,
  ])
  dataplane.clusterStateSynced()
  expect(kernel.host.namespaceAt(NS).tables.rules).not.toEqual(before)
  expect(dataplane.hasCurrentRules).toBe(true)
})

describe("with rules that take several slices", () => {
  const ELEMENTS = ["db 10.65.10.3", "web 10.65.10.2"]
  const slowDown = () => {
    kernel.rules.pause = nextTurn
  }

  test("a first attach gets its port behind the gate, and is complete when the rules are", async () => {
    slowDown()
    const seen = watchPorts()
    await attach(LOCAL)
    expect([seen, dataplane.hasCurrentRules]).toEqual([[[true, []]], false])
    expect(dataplane.health().fastPaths.get(RED)).not.toBeNull()
    await dataplane.attacher.awaitRules([LOCAL])
    expect([elements(), dataplane.health().fastPaths.get(RED)]).toEqual([ELEMENTS, null])
  })

  test("a refusal fails the attach, and is a problem until a later write has ended", async () => {
    slowDown()
    kernel.rules.refused.add("rules")
    await attach(LOCAL)
    await expect(dataplane.attacher.awaitRules([LOCAL])).rejects.toMatchObject({ code: "rules_refused" })
    kernel.rules.refused.clear()
    dataplane.reconciler.reconcile()
    expect(dataplane.health().inSync).toBe(false)
    await dataplane.settled()
    expect([dataplane.health().inSync, elements()]).toEqual([true, ELEMENTS])
  })

  test("closing writes the gate after the rules, and keeps the network programmed", async () => {
    apply(network())
    await attach(LOCAL)
    slowDown()
    apply(network(true))
    dataplane.reconciler.reconcile()
    expect([hasGate(), [...dataplane.networks.ids()], dataplane.hasCurrentRules]).toEqual([false, [RED], false])
    await dataplane.settled()
    expect([hasGate(), elements()]).toEqual([true, ELEMENTS])
  })

  test("a deleted gate is back at once", async () => {
    await attach(LOCAL)
    slowDown()
    kernel.host.namespaceAt(NS).tables.gate = undefined
    dataplane.reconciler.reconcile()
    expect([hasGate(), dataplane.health().repairs]).toEqual([true, 1])
  })

  test("changes during a write follow it, before the data plane has settled", async () => {
    await attach(LOCAL)
    slowDown()
    apply({ type: "endpoint", id: REMOTE.id, value: null })
    apply({ type: "rule", id: RULE.id, value: null })
    await dataplane.settled()
    expect(kernel.host.namespaceAt(NS).tables.rules).toEqual(new Set())
  })

  test("opening ends a closing that is under way", async () => {
    apply(network())
    await attach(LOCAL)
    slowDown()
    const writeFixed = spyOn(kernel.rules, "writeFixed")
    apply(network(true))
    apply(network())
    await dataplane.settled()
    expect([writeFixed.mock.calls, kernel.host.namespaceAt(NS).tables.rules]).toEqual([[], undefined])
  })

  test("opening writes no removal of rules first, which would end connections", async () => {
    await attach(LOCAL)
    slowDown()
    const change = spyOn(kernel.rules, "change")
    const changes: Change[] = [{ type: "rule", id: RULE.id, value: null }, network()]
    clusterState.applyUnversioned(changes)
    dataplane.applyBatch({ revision: clusterState.revision, snapshot: false, changes })
    expect(hasGate()).toBe(false)
    await dataplane.settled()
    expect([change.mock.calls, kernel.host.namespaceAt(NS).tables.rules]).toEqual([[], undefined])
  })

  test("a repair is not in sync until it has ended, unlike a comparison and a change", async () => {
    await attach(LOCAL)
    const seen: boolean[] = []
    kernel.rules.pause = async () => void seen.push(dataplane.health().inSync)
    const during = async (start: () => void) => {
      start()
      await dataplane.settled()
      return [...seen.splice(0), dataplane.health().inSync]
    }
    expect(await during(() => apply({ type: "endpoint", id: REMOTE.id, value: null }))).toEqual([true, true])
    kernel.host.namespaceAt(NS).tables.rules!.clear()
    expect(await during(() => dataplane.reconciler.reconcile())).toEqual([true, false, true])
  })

  test("after a reboot without a server the ports follow the rules, with what has changed meanwhile", async () => {
    await attach(LOCAL)
    await dataplane.close()
    kernel.apply([{ op: "netns-del", ns: NS }], "best-effort")
    startDaemon()
    slowDown()
    const seen = watchPorts()
    apply(network(true), "disk")
    apply({ type: "endpoint", id: REMOTE.id, value: null }, "here")
    dataplane.reconciler.reconcile()
    expect([seen, dataplane.health().inSync]).toEqual([[], false])
    await dataplane.settled()
    expect([seen, dataplane.health().inSync]).toEqual([[[true, ["web 10.65.10.2"]]], true])
  })

  test("after a reboot, rules that the kernel refuses hold up no port", async () => {
    slowDown()
    kernel.rules.refused.add("rules")
    apply({ type: "endpoint", id: LOCAL.id, value: LOCAL })
    dataplane.reconciler.reconcile()
    await dataplane.settled()
    expect([[...dataplane.networks.ids()], hasGate(), dataplane.health().inSync]).toEqual([[RED], true, false])
  })

  test("an attach is refused while the rules differ from the cluster state on the disk", async () => {
    await attach(LOCAL)
    await dataplane.close()
    startDaemon()
    slowDown()
    apply({ type: "rule", id: RULE.id, value: null }, "disk")
    await expect(dataplane.attacher.awaitRules([LOCAL])).rejects.toMatchObject({ code: "rules_refused" })
    const seen = watchPorts()
    await expect(attach(SECOND)).rejects.toMatchObject({ code: "rules_refused" })
    expect(seen).toEqual([])
  })

  test("a comparison with the cluster state from the disk brings back no rule if a server answers meanwhile", async () => {
    await attach(LOCAL)
    await dataplane.close()
    startDaemon()
    slowDown()
    const write = spyOn(kernel.rules, "write")
    const older = { ...RULE, id: "1".repeat(16), to: "web" }
    apply({ type: "rule", id: older.id, value: older }, "disk")
    apply({ type: "rule", id: older.id, value: null })
    dataplane.clusterStateSynced()
    await dataplane.settled()
    expect([write.mock.calls.length, dataplane.hasCurrentRules]).toEqual([0, true])
  })
})
