/** A node with so many endpoints that the data plane divides its work into slices. */
import { describe, expect, spyOn, test } from "bun:test"
import { aligned } from "../../base/clock.ts"
import { FakeKernel } from "../../kernel/fake/fake-kernel.ts"
import type { Change } from "../../model/cluster-state.ts"
import type { EndpointRecord } from "../../model/endpoints/endpoint.ts"
import { egressDevice, hiddenNamespace, HOST_NAMESPACE } from "../../model/kernel/dataplane.ts"
import { endpointRecord, NODE_1, NODE_2, networkRecord, RED } from "../../overlay/fixture.ts"
import { SMALL_TABLE_PORTS_MAX } from "./anti-spoof-tables.ts"
import { FakeNode } from "./fixture.ts"
import { turnForSlice } from "./jobs.ts"
import { RECONCILE_INTERVAL_MS } from "./reconcile-timer.ts"
import { WORKLOADS_PER_SLICE } from "./reconciler.ts"
import { PORTS_PER_SLICE } from "./restoration.ts"
import { PAUSE_AFTER_LARGE_PASS_MS } from "./scheduler.ts"
import { nextTurn } from "../../../test/support/wait.ts"

const NS = hiddenNamespace(RED)

function workloads(count: number): EndpointRecord[] {
  return Array.from({ length: count }, (_, n) =>
    endpointRecord(n, RED, NODE_1, `10.65.10.${n + 2}/24`, {
      egress: { ifname: "eth1", ip: `172.18.0.${n + 2}/16`, gateway: "172.18.0.1" },
    }),
  )
}

function refuse(): never {
  throw new Error("refused")
}

async function start(endpoints: EndpointRecord[], settings: { secure?: boolean } = {}) {
  const node = new FakeNode(new FakeKernel(), [networkRecord(RED, 256, settings)], endpoints)
  const { kernel, dataplane } = node
  dataplane.reconciler.reconcile()
  await dataplane.settled()
  const before = dataplane.health().repairs
  return { node, kernel, dataplane, newRepairs: () => dataplane.health().repairs - before }
}

describe("a full pass", () => {
  const endpoints = workloads(2 * WORKLOADS_PER_SLICE)
  const last = endpoints.at(-1)!
  const damage = (kernel: FakeKernel) =>
    kernel.host.perform({ op: "addr-del", ns: last.netns!, name: last.ifname, address: last.ip! })

  test("repairs a workload with another namespace at once, as routers and guests expect", async () => {
    const { kernel, dataplane } = await start(endpoints)
    damage(kernel)
    dataplane.reconciler.reconcileMoved([last], true)
    expect(dataplane.interfaces.isInSync(last)).toBe(true)
  })

  test("for a change counts no repair in the slices that an earlier pass has left", async () => {
    const { kernel, dataplane, newRepairs } = await start(endpoints)
    dataplane.reconciler.reconcile()
    damage(kernel)
    dataplane.reconciler.reconcileMoved([], true)
    await dataplane.settled()
    expect({ isInSync: dataplane.interfaces.isInSync(last), repairs: newRepairs() }).toEqual({
      isInSync: true,
      repairs: 0,
    })
  })

  test("removes the egress interface of a changed endpoint at once", async () => {
    const { node, kernel, dataplane } = await start(endpoints)
    const changed = { ...last, egress: null }
    node.clusterState.applyUnversioned([{ type: "endpoint", id: last.id, value: changed }])
    dataplane.reconciler.reconcileMoved([changed], false)
    expect(kernel.observeEgress()?.ports).toHaveLength(endpoints.length - 1)
  })

  test("after a fault is not in sync until its slices have ended", async () => {
    const { kernel, dataplane } = await start(endpoints)
    spyOn(kernel, "apply").mockImplementationOnce(refuse)
    damage(kernel)
    dataplane.drift.checkNamespaces(new Set([last.netns!]), false)
    expect(dataplane.health().inSync).toBe(false)
    dataplane.reconciler.reconcile()
    expect(dataplane.health().inSync).toBe(false)
    await dataplane.settled()
    expect(dataplane.health().inSync).toBe(true)
  })

  test("for a snapshot blocks the secure subnets in a container's new namespace at once", async () => {
    const { node, kernel, dataplane } = await start(endpoints, { secure: true })
    const moved: EndpointRecord = { ...last, origin: "attach", netns: "/run/netns/new" }
    kernel.host.addNamespace(moved.netns!)
    const blocks = spyOn(kernel.tunnel, "containSubnets")
    const changes: Change[] = [{ type: "endpoint", id: last.id, value: moved }]
    node.clusterState.applyUnversioned(changes)
    dataplane.applyBatch({ revision: node.clusterState.revision, snapshot: true, changes }, "cluster")
    expect(blocks.mock.calls.map(([netns]) => netns)).toContain(moved.netns!)
  })

  test("after a restart reads the workloads in later turns", async () => {
    const { kernel } = await start(endpoints)
    damage(kernel)
    const reads = spyOn(kernel, "observeInterface")
    const { dataplane } = new FakeNode(kernel, [networkRecord(RED, 256)], endpoints)
    dataplane.reconciler.reconcile()
    expect(reads).not.toHaveBeenCalled()
    await dataplane.reconciler.fullPassEnded()
    expect(dataplane.interfaces.isInSync(last)).toBe(true)
  })
})

describe("a reconcile over many ports", () => {
  const endpoints = workloads(WORKLOADS_PER_SLICE + 1)

  test("postpones the timer's comparison that was due in its turn", async () => {
    const { node, kernel, dataplane } = await start(endpoints)
    node.clock.advance(aligned(node.clock, RECONCILE_INTERVAL_MS) - 1)
    dataplane.drift.checkNamespaces(new Set([NS]), false)
    const reads = spyOn(kernel, "listHiddenNamespaces")
    node.clock.advance(PAUSE_AFTER_LARGE_PASS_MS - 1)
    expect(reads).not.toHaveBeenCalled()
    node.clock.advance(PAUSE_AFTER_LARGE_PASS_MS)
    expect(reads).toHaveBeenCalled()
  })

  test("keeps a waiting slice out of its turn", async () => {
    const { dataplane } = await start(endpoints)
    await turnForSlice()
    const order: string[] = []
    const slice = turnForSlice().then(() => order.push("slice"))
    await nextTurn()
    dataplane.drift.checkNamespaces(new Set([NS]), false)
    await nextTurn().then(() => nextTurn())
    order.push("sockets")
    await slice
    expect(order).toEqual(["sockets", "slice"])
  })
})

describe("a restart from the cluster state on the disk", () => {
  const endpoints = workloads(2 * WORKLOADS_PER_SLICE)

  /** Returns after the batch from the disk, and so many slices of the start. */
  async function restartAndPause(slices: number) {
    const { kernel, dataplane: former } = await start(endpoints)
    await former.close()
    kernel.performed.length = 0
    const reads = spyOn(kernel, "observeEgress")
    const firewallWrites = spyOn(kernel, "applyFirewall")
    const node = new FakeNode(kernel, [networkRecord(RED, 256)], endpoints)
    const { dataplane } = node
    node.apply([], "disk")
    if (slices === 1) await turnForSlice()
    if (slices === 2) await dataplane.reconciler.pendingStart
    expect(dataplane.reconciler.isDeferred).toBe(slices < 2)
    expect(reads.mock.calls.filter(([scope]) => scope !== "without-ports")).toEqual([])
    return { node, kernel, dataplane, firewallWrites }
  }

  /** Returns after the first reconcile, which has left the egress bridge to a later slice. */
  const restart = () => restartAndPause(2)

  describe.each([0, 1])("after %d slices before the first reconcile", (slices) => {
    test("the node is not in sync, and a stop writes nothing", async () => {
      const { kernel, dataplane, firewallWrites } = await restartAndPause(slices)
      const { inSync } = dataplane.health()
      await dataplane.close()
      await dataplane.settled()
      const writes = [...kernel.performed, ...firewallWrites.mock.calls]
      expect({ inSync, writes }).toEqual({ inSync: false, writes: [] })
    })

    test("a batch leaves the firewall's rules, and reaches the kernel", async () => {
      const { node, kernel, dataplane, firewallWrites } = await restartAndPause(slices)
      const value = endpointRecord(999, RED, NODE_2, "10.65.10.250/24")
      node.apply([{ type: "endpoint", id: value.id, value }])
      expect(kernel.observeNetwork(NS)?.neighbours).toMatchObject([{ ip: "10.65.10.250" }])
      await dataplane.settled()
      expect(firewallWrites).not.toHaveBeenCalled()
    })
  })

  test("has closed a network when it has settled, if that came between a server's answer and its reconcile", async () => {
    const { node, kernel, dataplane } = await restart()
    dataplane.clusterStateSynced()
    node.apply([{ type: "network", id: RED, value: networkRecord(RED, 256, { closed: true }) }])
    await dataplane.settled()
    const hasGate = kernel.host.namespaces.get(NS)?.tables.gate !== undefined
    expect({ hasGate, isCurrent: dataplane.hasCurrentRules }).toEqual({ hasGate: true, isCurrent: true })
  })

  test("writes nothing if a server answers before the egress bridge is compared", async () => {
    const { kernel, dataplane, firewallWrites } = await restart()
    dataplane.clusterStateSynced()
    await dataplane.settled()
    expect({ operations: kernel.performed, firewall: firewallWrites.mock.calls }).toEqual({
      operations: [],
      firewall: [],
    })
  })

  test("keeps the firewall's rules if the daemon stops before the egress bridge is compared", async () => {
    const { kernel, dataplane, firewallWrites } = await restart()
    await dataplane.close()
    await dataplane.settled()
    expect({ operations: kernel.performed, firewall: firewallWrites.mock.calls }).toEqual({
      operations: [],
      firewall: [],
    })
  })

  test("removes the egress port of an endpoint that goes before the egress bridge is compared", async () => {
    const { node, kernel, dataplane } = await restart()
    node.apply([{ type: "endpoint", id: endpoints[0]!.id, value: null }])
    await dataplane.settled()
    dataplane.clusterStateSynced()
    await dataplane.settled()
    expect(kernel.observeEgress()?.ports).toHaveLength(endpoints.length - 1)
  })

  test("repairs the egress bridge without a server", async () => {
    const { kernel, dataplane } = await restart()
    kernel.host.perform({ op: "link-del", ns: HOST_NAMESPACE, name: egressDevice(endpoints[0]!.id) })
    await dataplane.settled()
    expect(kernel.observeEgress()?.ports).toHaveLength(endpoints.length)
  })
})

describe("the fast path of a closed network with many ports", () => {
  /** Returns after a repair of the VXLAN device, which has removed the fast path. */
  async function repair() {
    const node = new FakeNode(new FakeKernel(), [networkRecord(RED, 256, { closed: true })], workloads(200))
    const { kernel, dataplane } = node
    dataplane.reconciler.reconcile()
    await dataplane.settled()
    const writes = spyOn(kernel.fastPath, "create")
    kernel.host.perform({ op: "link-del", ns: NS, name: "vxlan1" })
    dataplane.drift.checkNamespaces(new Set([NS]), false)
    expect(writes).not.toHaveBeenCalled()
    return { node, dataplane, writes }
  }

  test("is written again after the reconcile's turn", async () => {
    const { dataplane, writes } = await repair()
    await dataplane.settled()
    expect(writes.mock.calls).toMatchObject([[NS, { isClosed: true }]])
  })

  test("is not written if the daemon stops first", async () => {
    const { dataplane, writes } = await repair()
    await dataplane.close()
    await dataplane.settled()
    expect(writes).not.toHaveBeenCalled()
  })

  test("is not written if the network is opened first", async () => {
    const { node, dataplane, writes } = await repair()
    node.apply([{ type: "network", id: RED, value: networkRecord(RED, 256) }])
    await dataplane.settled()
    expect(writes).not.toHaveBeenCalled()
  })
})

test("a large anti-spoofing table is written at once if it is missing, and otherwise compared in a later turn", async () => {
  const { kernel, dataplane, newRepairs } = await start(workloads(SMALL_TABLE_PORTS_MAX + 1))
  kernel.applyAntiSpoof(NS, null)
  dataplane.drift.checkNamespaces(new Set([NS]), false)
  expect(kernel.hasAntiSpoof(NS)).toBe(true)
  kernel.applyAntiSpoof(NS, { place: "overlay", gateways: [], allowSpoof: true, ports: [] })
  dataplane.drift.checkNamespaces(new Set([NS]), false)
  expect(newRepairs()).toBe(1)
  await dataplane.settled()
  expect(newRepairs()).toBe(2)
})

test("a large anti-spoofing table is repaired while the links of its network have a fault", async () => {
  const { kernel, dataplane } = await start(workloads(SMALL_TABLE_PORTS_MAX + 1))
  kernel.host.perform({ op: "link-del", ns: NS, name: "vxlan1" })
  spyOn(kernel, "apply").mockImplementation(refuse)
  kernel.applyAntiSpoof(NS, { place: "overlay", gateways: [], allowSpoof: true, ports: [] })
  const writes = spyOn(kernel, "applyAntiSpoof")
  dataplane.reconciler.reconcile()
  await dataplane.settled()
  const written = writes.mock.calls.findLast(([netns]) => netns === NS)?.[1]
  expect(written?.ports).toHaveLength(SMALL_TABLE_PORTS_MAX + 1)
})

describe("after a reboot without a server", () => {
  const endpoints = workloads(3 * PORTS_PER_SLICE)

  /** Takes the daemon's steps: a reconcile while no workload has its namespace, and another one when all have. */
  function reboot() {
    const node = new FakeNode(new FakeKernel(), [networkRecord(RED, 256, { closed: true })], endpoints)
    const { kernel, dataplane } = node
    for (const { netns } of endpoints) kernel.host.deleteNamespace(netns!)
    node.apply([], "disk")
    for (const { netns } of endpoints) kernel.host.addNamespace(netns!)
    dataplane.reconciler.reconcileMoved(endpoints, true)
    const lacking = () => endpoints.filter((endpoint) => !dataplane.interfaces.isInSync(endpoint))
    return { node, kernel, dataplane, lacking }
  }

  test("the ports come in slices and behind the gate, and the node is not in sync until then", async () => {
    const { kernel, dataplane, lacking } = reboot()
    const slices: { ports: number; hasGate: boolean; inSync: boolean }[] = []
    const apply = kernel.apply.bind(kernel)
    kernel.apply = (operations, mode) => {
      const ports = operations.filter(({ op, ns }) => op === "veth-add" && ns === NS).length
      const hasGate = kernel.host.namespaces.get(NS)?.tables.gate !== undefined
      if (ports > 0) slices.push({ ports, hasGate, inSync: dataplane.health().inSync })
      apply(operations, mode)
    }
    await dataplane.settled()
    expect(slices).toEqual(Array(3).fill({ ports: PORTS_PER_SLICE, hasGate: true, inSync: false }))
    expect({ lacking: lacking(), ...dataplane.health() }).toMatchObject({ lacking: [], inSync: true, repairs: 0 })
  })

  test("a server's answer and a removal between two slices leave the other ports, and are no repairs", async () => {
    const { node, dataplane, lacking } = reboot()
    const last = endpoints.at(-1)!
    await turnForSlice()
    dataplane.clusterStateSynced()
    node.apply([{ type: "endpoint", id: last.id, value: null }])
    await dataplane.settled()
    expect({ lacking: lacking(), ...dataplane.health() }).toMatchObject({ lacking: [last], inSync: true, repairs: 0 })
  })

  test("a port that the kernel refuses holds up no other, and is a fault", async () => {
    const { kernel, dataplane } = reboot()
    kernel.host.addLink(endpoints[0]!.netns!, { name: "eth1" })
    await dataplane.settled()
    expect(kernel.observeEgress()?.ports).toHaveLength(endpoints.length - 1)
    expect(dataplane.health().problems).toMatchObject([{ part: "egress bridge" }])
  })
})
