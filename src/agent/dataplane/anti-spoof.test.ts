import { expect, spyOn, test } from "bun:test"
import { ManualClock } from "../../base/manual-clock.ts"
import { FakeKernel } from "../../kernel/fake/fake-kernel.ts"
import { HOST_NAMESPACE, hiddenNamespace } from "../../model/kernel/dataplane.ts"
import type { AntiSpoofState } from "../../model/kernel/firewall.ts"
import { endpointRecord, NODE_1, networkRecord, RED } from "../../overlay/fixture.ts"
import { AntiSpoofTables } from "./anti-spoof-tables.ts"
import { FakeNode } from "./fixture.ts"

const endpoint = (n: number) => endpointRecord(n, RED, NODE_1, `10.65.10.${n + 1}/24`)
const refuse = () => {
  throw new Error("no memory")
}

test("a port is allowed, beside the others, although another program has just removed the rules", () => {
  const port = (n: number) => ({ device: `port${n}`, mac: `02:00:00:00:00:0${n}`, addresses: [`10.0.0.${n}`] })
  const state: AntiSpoofState = { place: "overlay", gateways: [], allowSpoof: false, ports: [port(1)] }
  const kernel = new FakeKernel({})
  const rules = new AntiSpoofTables({ kernel, clock: new ManualClock() })
  rules.install(HOST_NAMESPACE, state)
  kernel.applyAntiSpoof(HOST_NAMESPACE, null)
  rules.allowPorts(HOST_NAMESPACE, [port(2)])
  expect(kernel.antiSpoofMatches(HOST_NAMESPACE, { ...state, ports: [port(1), port(2)] })).toBe(true)
})

test("a trace's comparison ignores the rules of a port that was just removed, but finds missing rules", () => {
  const port = (n: number) => ({ device: `port${n}`, mac: `02:00:00:00:00:0${n}`, addresses: [`10.0.0.${n}`] })
  const state: AntiSpoofState = { place: "overlay", gateways: [], allowSpoof: false, ports: [port(1)] }
  const kernel = new FakeKernel({})
  const rules = new AntiSpoofTables({ kernel, clock: new ManualClock() })
  rules.install(HOST_NAMESPACE, { ...state, ports: [port(1), port(2)] })
  rules.removePort(HOST_NAMESPACE, "port2")
  const isExact = kernel.antiSpoofMatches(HOST_NAMESPACE, state)
  const afterRemoval = rules.matches(HOST_NAMESPACE, state)
  kernel.changeAntiSpoofPorts(HOST_NAMESPACE, [port(1)], [])
  const afterDamage = rules.matches(HOST_NAMESPACE, state)
  expect({ isExact, afterRemoval, afterDamage }).toEqual({ isExact: false, afterRemoval: true, afterDamage: false })
})

test("a failed removal of anti-spoofing rules is reported and retried, and does not stop the reconcile", () => {
  const value = { ...endpoint(1), egress: { ifname: "eth1", ip: "172.18.0.2/16", gateway: "172.18.0.1" } }
  const { kernel, clusterState, dataplane, clock } = new FakeNode(new FakeKernel(), [networkRecord(RED, 256)], [value])
  dataplane.reconciler.reconcile()
  const write = spyOn(kernel, "applyAntiSpoof").mockImplementationOnce(refuse)
  clusterState.applyUnversioned([{ type: "endpoint", id: value.id, value: null }])
  dataplane.reconciler.reconcile()
  expect(dataplane.health().problems).toMatchObject([{ part: "anti-spoofing rules" }])
  expect(kernel.inventory().firewall).toEqual([])
  clock.advance(1_000)
  expect(dataplane.health().problems).toEqual([])
  expect(write.mock.calls).toEqual([
    [HOST_NAMESPACE, null],
    [HOST_NAMESPACE, null],
  ])
})

test("an attach counts a rewritten table as a repair, and fails on any other refusal", async () => {
  const node = new FakeNode(new FakeKernel(), [networkRecord(RED, 256)])
  const repairs = () => node.dataplane.health().repairs
  node.dataplane.reconciler.reconcile()
  await node.attach(endpoint(1))
  await node.attach(endpoint(2))
  expect(repairs()).toBe(0)
  node.kernel.applyAntiSpoof(hiddenNamespace(RED), null)
  await node.attach(endpoint(3))
  expect(repairs()).toBe(1)
  node.kernel.changeAntiSpoofPorts = refuse
  await expect(node.attach(endpoint(4))).rejects.toThrow("no memory")
  expect(repairs()).toBe(1)
})

const WITH_EGRESS = { ...endpoint(1), egress: { ifname: "eth1", ip: "172.18.0.2/16", gateway: "172.18.0.1" } }

test("after a reboot without a server, the ports that the cached state creates have their rules", () => {
  const node = new FakeNode(new FakeKernel(), [networkRecord(RED, 256)], [WITH_EGRESS])
  const write = spyOn(node.kernel, "applyAntiSpoof")
  node.apply([], "disk")
  const ports = Object.fromEntries(write.mock.calls.map(([ns, state]) => [ns, state?.ports.length]))
  expect(ports).toEqual({ [hiddenNamespace(RED)]: 1, [HOST_NAMESPACE]: 1 })
})

test("after a restart without a server, a cached state that lacks a port leaves its rules", () => {
  const before = new FakeNode(new FakeKernel(), [networkRecord(RED, 256)], [WITH_EGRESS, endpoint(2)])
  before.dataplane.reconciler.reconcile()
  const write = spyOn(before.kernel, "applyAntiSpoof")
  new FakeNode(before.kernel, [networkRecord(RED, 256)], [WITH_EGRESS]).apply([], "disk")
  expect(write.mock.calls).toEqual([])
})

test("after a restart without a server, an attach adds its port to the table that the former process has left", async () => {
  const before = new FakeNode(new FakeKernel(), [networkRecord(RED, 256)], [endpoint(1)])
  before.dataplane.reconciler.reconcile()
  const node = new FakeNode(before.kernel, [networkRecord(RED, 256)], [endpoint(1)])
  node.apply([], "disk")
  await node.attach(endpoint(2))
  const write = spyOn(node.kernel, "applyAntiSpoof")
  node.dataplane.clusterStateSynced()
  expect(write.mock.calls).toEqual([])
})
