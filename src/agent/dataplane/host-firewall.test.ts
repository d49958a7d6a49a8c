import { afterEach, beforeEach, describe, expect, spyOn, test } from "bun:test"
import { silentLog } from "../../base/log.ts"
import { ManualClock } from "../../base/manual-clock.ts"
import { runBlocking, slowCall } from "../../base/steps.ts"
import { FakeKernel } from "../../kernel/fake/fake-kernel.ts"
import type { ClusterState, Change } from "../../model/cluster-state.ts"
import type { EndpointRecord } from "../../model/endpoints/endpoint.ts"
import type { HostFacts } from "../../model/kernel/observed.ts"
import { parsePortMapping } from "../../model/ports/port-mapping.ts"
import {
  clusterStateOf,
  endpointRecord,
  NODE_1,
  NODE_2,
  networkRecord,
  nodeRecord,
  RED,
} from "../../overlay/fixture.ts"
import { ServiceTracker } from "../../model/services/tracker.ts"
import { DataPlane } from "./dataplane.ts"
import { firewallRepair, REPORTED_RULES_MAX } from "./host-firewall.ts"
import { NEW_TCP_PORTS_DELAY_MS } from "./stale-connections.ts"
import { WITHOUT_DAEMON } from "./fixture.ts"

test("lists the first few of many missing rules, and the number of the others", () => {
  const lines = Array.from({ length: REPORTED_RULES_MAX + 2 }, (_, n) => `-A r${n}`)
  expect(firewallRepair(lines.slice(0, 2)).findings).toEqual([
    { object: "iptables rules", expected: "as ovl made them", found: "not so: -A r0; -A r1" },
  ])
  expect(firewallRepair(lines).plan).toBe("iptables-restore --noflush: -A r0; -A r1; -A r2; -A r3; -A r4; and 2 more")
})

describe("while iptables runs in the background", () => {
  let clock: ManualClock
  let kernel: FakeKernel
  let clusterState: ClusterState
  let dataplane: DataPlane
  let iptables: PromiseWithResolvers<void>
  let routes: HostFacts["routes"][number][]

  beforeEach(() => {
    clock = new ManualClock()
    routes = [{ dst: "default", via: "192.168.1.1", device: "up0" }]
    kernel = new FakeKernel({ facts: { routes } })
    clusterState = clusterStateOf({
      nodes: [nodeRecord(NODE_1, "192.168.1.51")],
      networks: [networkRecord(RED, 256)],
      endpoints: [],
    })
    const callbacks = { onRepair() {}, onReconciled() {}, onRenamed() {}, onAttached() {} }
    dataplane = new DataPlane({
      ...WITHOUT_DAEMON,
      serviceTracker: new ServiceTracker(clusterState),
      kernel,
      clusterState,
      nodeId: NODE_1,
      clock,
      log: silentLog,
      ...callbacks,
    })
    dataplane.reconciler.reconcile()
    iptables = Promise.withResolvers()
    kernel.iptablesRun = () => iptables.promise
  })
  afterEach(() => {
    // After a failed test, closing would wait for iptables for ever.
    iptables.resolve()
    return dataplane.close()
  })

  const change = (...changes: Change[]) => {
    const batch = { revision: clusterState.revision + 1, snapshot: false, changes }
    clusterState.apply(batch)
    dataplane.applyBatch(batch)
  }
  const record = (n: number, port?: string): EndpointRecord => {
    const egress = { ifname: "eth1", ip: `172.18.0.${n + 1}/16`, gateway: "172.18.0.1" }
    const netns = `/run/netns/w${n}`
    kernel.host.addNamespace(netns)
    const ports = port ? { egress, ports: [parsePortMapping(port)] } : {}
    return endpointRecord(n, RED, NODE_1, `10.65.10.${n + 1}/24`, { netns, ...ports })
  }
  const attach = (value: EndpointRecord) => {
    const attaching = dataplane.presence.beginAttach([value])
    change({ type: "endpoint", id: value.id, value })
    return dataplane.attacher.attach([value]).finally(() => attaching.settle())
  }
  const join = () => change({ type: "node", id: NODE_2, value: nodeRecord(NODE_2, "192.168.1.52") })
  const hasNetwork = () => kernel.inventory().namespaces.length > 0

  test("an attach creates nothing before its rules, and a change meanwhile does not take them back", async () => {
    const writes = spyOn(kernel, "applyFirewall")
    const attached = attach(record(1))
    join()
    expect(hasNetwork()).toBe(false)
    iptables.resolve()
    await attached
    await dataplane.settled()
    expect(hasNetwork()).toBe(true)
    expect(writes.mock.calls.map(([{ vxlan }]) => vxlan?.members.length)).toEqual([1, 2])
  })

  describe("the list of --publish-from", () => {
    const publishFrom = ["192.0.2.0/24"]
    const LISTS = [{ target: "172.18.0.2", sources: publishFrom }]
    const limited = () => ({ ...record(1, "8080:80"), ports: [{ ...parsePortMapping("8080:80"), publishFrom }] })
    const state = () => ({
      lists: kernel.edge.installedSources(),
      ports: kernel.inventory().firewall.filter((rules) => rules.includes("8080")).length,
    })

    test("is written before its port", async () => {
      const attached = attach(limited())
      expect(state()).toEqual({ lists: LISTS, ports: 0 })
      iptables.resolve()
      await attached
      expect(state()).toEqual({ lists: LISTS, ports: 1 })
    })

    test("stays as long as its port does", async () => {
      iptables.resolve()
      const endpoint = limited()
      await attach(endpoint)
      const write = spyOn(kernel, "applyFirewall").mockImplementation(() => {
        throw new Error("no memory")
      })
      change({ type: "endpoint", id: endpoint.id, value: null })
      await dataplane.settled()
      expect(state()).toEqual({ lists: LISTS, ports: 1 })
      write.mockRestore()
      join()
      await dataplane.settled()
      expect(state()).toEqual({ lists: [], ports: 0 })
    })

    test("keeps its port closed if the kernel refuses it, and that is a problem", async () => {
      iptables.resolve()
      kernel.edge.isRefused = true
      await expect(attach(limited())).rejects.toThrow("ovl-edge")
      dataplane.reconciler.reconcile()
      await dataplane.settled()
      expect(state()).toEqual({ lists: [], ports: 0 })
      expect(JSON.stringify(dataplane.health().problems)).toContain("ovl-edge")
    })
  })

  test("the answer about a published service waits for the running write", async () => {
    const attached = attach(record(1))
    let isWritten = false
    const written = dataplane.publishedPorts.servicePortsWritten().then(() => {
      isWritten = true
    })
    clock.advance(1)
    await new Promise(setImmediate)
    expect(isWritten).toBe(false)
    iptables.resolve()
    await Promise.all([written, attached])
  })

  test("a removal fails if its port stays published, and a later one without ports does not", async () => {
    iptables.resolve()
    const endpoints = [record(1, "8080:80"), record(2), record(3, "8081:80"), record(4, "8082:80")]
    for (const each of endpoints) await attach(each)
    const remove = (at: number) =>
      dataplane.publishedPorts.closingPorts(async () => {
        change({ type: "endpoint", id: endpoints[at]!.id, value: null })
        await dataplane.settled()
      })
    await remove(2)
    for (const write of ["changePublishedPorts", "applyFirewall"] as const)
      spyOn(kernel, write).mockImplementation(() => {
        throw new Error("no memory")
      })
    await expect(remove(0)).rejects.toThrow("still published: 0.0.0.0:8080->80/tcp: firewall: no memory")
    await remove(1)
  })

  test("an attach fails if its endpoint is removed meanwhile, and leaves no rules", async () => {
    const endpoint = record(1)
    const attached = attach(endpoint)
    change({ type: "endpoint", id: endpoint.id, value: null })
    iptables.resolve()
    await expect(attached).rejects.toMatchObject({ code: "endpoint_not_found" })
    expect(kernel.inventory()).toMatchObject({ namespaces: [], firewall: [] })
  })

  test("a failed write fails the attach; otherwise it is a problem until a retry succeeds", async () => {
    iptables.reject(new Error("no lock"))
    await expect(attach(record(1))).rejects.toThrow("no lock")
    kernel.iptablesRun = null
    dataplane.reconciler.reconcile()
    kernel.iptablesRun = () => iptables.promise
    join()
    await dataplane.settled()
    clock.advance(1_000)
    expect(dataplane.health()).toMatchObject({
      inSync: false,
      problems: [{ message: expect.stringContaining("no lock") }],
    })
    await dataplane.settled()
    kernel.iptablesRun = null
    clock.advance(1_000)
    expect(dataplane.health().inSync).toBe(true)
  })

  test("a reconcile that needs further rules creates its bridge after them", async () => {
    const attached = attach(record(1))
    const restored = record(2, "80:80")
    clusterState.apply({
      revision: 9,
      snapshot: false,
      changes: [{ type: "endpoint", id: restored.id, value: restored }],
    })
    dataplane.reconciler.reconcile()
    expect(kernel.observeEgress()).toBeNull()
    iptables.resolve()
    await Promise.all([attached, dataplane.settled()])
    expect(kernel.observeEgress()?.ports).toHaveLength(1)
    expect([dataplane.firewall.difference(), dataplane.health().repairs]).toEqual([[], 0])
  })

  test("settled waits for each kind of work in turn, and is null without any", async () => {
    iptables.resolve()
    const endpoint = record(1, "53:53/udp")
    await attach(endpoint)
    await dataplane.settled()
    expect(dataplane.settled()).toBeNull()

    const [links, rules, connections] = Array.from({ length: 3 }, () => Promise.withResolvers<void>())
    spyOn(kernel, "deleteInBackground").mockImplementation(() => links!.promise)
    kernel.iptablesRun = () => rules!.promise
    spyOn(kernel, "deleteStaleConnections").mockImplementation(() =>
      slowCall({ blocking: () => 0, background: () => connections!.promise.then(() => 0) }),
    )
    change({ type: "endpoint", id: endpoint.id, value: null })
    const settled = dataplane.settled()!
    for (const work of [links, rules, connections]) {
      await new Promise(setImmediate)
      expect(Bun.peek.status(settled)).toBe("pending")
      work!.resolve()
    }
    await settled
    expect([dataplane.settled(), kernel.inventory().firewall]).toEqual([null, []])
  })

  test("rules that follow a new device of the host are no repair, and rules that are missing are one", async () => {
    iptables.resolve()
    await attach(record(1, "80:80"))
    const written = spyOn(kernel, "applyFirewall")
    const repairsAfterCheck = async () => {
      dataplane.drift.checkNamespaces(new Set(), true)
      await new Promise(setImmediate)
      return dataplane.health().repairs
    }
    routes.push({ dst: "172.30.1.0/24", via: null, device: "br1" })
    expect(await repairsAfterCheck()).toBe(0)
    const [rules] = written.mock.lastCall!
    expect(rules.egress?.guarded).toEqual(["br1", "up0"])
    runBlocking(kernel.applyFirewall({ ...rules, egress: null }))
    expect(await repairsAfterCheck()).toBe(1)
  })

  test("a further port is one change, and only UDP waits for the tracked connections", async () => {
    iptables.resolve()
    await attach(record(1, "80:80"))
    clock.advance(NEW_TCP_PORTS_DELAY_MS)
    const calls = (["applyFirewall", "changePublishedPorts", "deleteStaleConnections"] as const).map((name) =>
      spyOn(kernel, name),
    )
    const counts = () => calls.map(({ mock }) => mock.calls.length)
    await attach(record(2, "81:80"))
    await attach(record(3, "82:80"))
    expect(counts()).toEqual([0, 2, 0])
    clock.advance(NEW_TCP_PORTS_DELAY_MS)
    expect(counts()).toEqual([0, 2, 1])
    await attach(record(4, "53:53/udp"))
    expect(counts()).toEqual([0, 3, 2])
    expect(calls[1]).toHaveBeenLastCalledWith(expect.anything(), [], [expect.objectContaining({ hostPort: 53 })])
  })
})
