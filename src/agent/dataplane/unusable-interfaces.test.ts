/** Which changes inside a workload are warnings, and how a port returns to its bridge, on the fake kernel. */
import { afterEach, expect, test } from "bun:test"
import { FakeKernel } from "../../kernel/fake/fake-kernel.ts"
import type { EndpointRecord } from "../../model/endpoints/endpoint.ts"
import { EGRESS_BRIDGE_NAME, egressDevice, HOST_NAMESPACE } from "../../model/kernel/dataplane.ts"
import type { Operation } from "../../model/kernel/operation.ts"
import { endpointRecord, NODE_1, networkRecord, RED } from "../../overlay/fixture.ts"
import { disableIpv6 } from "../../overlay/operations.ts"
import { FakeNode } from "./fixture.ts"
import { UNUSABLE_AFTER_MS } from "./unusable-interfaces.ts"

const NS = "/run/netns/w1"
const ETH0 = { ns: NS, name: "eth0" }
const EGRESS = { ifname: "eth1", ip: "172.18.0.2/16", gateway: "172.18.0.1" }
const SUBNETS = [
  { subnet: "10.65.10.0/24", gateway: "10.65.10.1" },
  { subnet: "fd00:65::/64", gateway: "fd00:65::1" },
]
const DOWN: Operation = { op: "link-set", ...ETH0, up: false }
const NO_ADDRESS: Operation = { op: "addr-del", ...ETH0, address: "10.65.10.2/24" }

let node: FakeNode<FakeKernel>
afterEach(() => node.dataplane.close())

async function start(fields: Partial<EndpointRecord> = {}, allowSpoof = false): Promise<EndpointRecord> {
  const kernel = new FakeKernel({ facts: { routes: [{ dst: "default", via: "192.168.1.1", device: "up0" }] } })
  const endpoint = endpointRecord(1, RED, NODE_1, "10.65.10.2/24", { ip6: "fd00:65::2/64", egress: EGRESS, ...fields })
  node = new FakeNode(kernel, [networkRecord(RED, 256, { name: "red", subnets: SUBNETS, allowSpoof })], [endpoint])
  node.dataplane.reconciler.reconcile()
  await node.dataplane.settled()
  return endpoint
}

function change(...operations: Operation[]): void {
  node.kernel.apply(operations, "all-or-nothing")
  node.dataplane.drift.checkNamespaces(new Set([NS]), false)
}

async function warningsAfter(ms: number, isRunning = true): Promise<string[]> {
  await node.clock.advance(ms)
  return node.dataplane.unusable.warnings(() => isRunning).map(({ message }) => message)
}

test.each<[string, Operation[]]>([
  ["eth0 is down", [DOWN]],
  ["eth1 is down", [{ op: "link-set", ns: NS, name: "eth1", up: false }]],
  ["eth0 lacks the address 10.65.10.2/24", [NO_ADDRESS, { op: "addr-add", ...ETH0, address: "10.9.0.2/24" }]],
  [
    "eth0 lacks the address fd00:65::2/64, because disable_ipv6 is set",
    [{ op: "addr-del", ...ETH0, address: "fd00:65::2/64" }, disableIpv6(NS, "eth0")],
  ],
])("a warning says after a while that %s", async (text, operations) => {
  await start()
  change(...operations)
  expect({ early: await warningsAfter(UNUSABLE_AFTER_MS - 1), late: await warningsAfter(1) }).toEqual({
    early: [],
    late: [`endpoint w1 of network red: its interface ${text}`],
  })
})

test.each<[string, Operation[]]>([
  ["an address that ovl restores", [NO_ADDRESS]],
  ["an address on another interface", [NO_ADDRESS, { op: "addr-add", ns: NS, name: "lo", address: "10.65.10.2/32" }]],
  ["another MTU", [{ op: "link-set", ...ETH0, mtu: 1300 }]],
])("%s is no warning", async (_, operations) => {
  await start()
  change(...operations)
  expect(await warningsAfter(UNUSABLE_AFTER_MS)).toEqual([])
})

test("the warning is for a running workload only, and ends with the cure", async () => {
  await start()
  change(DOWN, { op: "addr-del", ...ETH0, address: "fd00:65::2/64" })
  const paused = await warningsAfter(UNUSABLE_AFTER_MS, false)
  const running = await warningsAfter(0)
  // A link that goes down loses its IPv6 address, which the reconcile after the cure restores.
  change({ ...DOWN, up: true })
  expect({ paused, running: running.length, cured: await warningsAfter(0) }).toEqual({
    paused: [],
    running: 1,
    cured: [],
  })
})

test("a router on a network that allows spoofing may replace its address", async () => {
  await start({}, true)
  change(NO_ADDRESS, { op: "addr-add", ...ETH0, address: "10.9.0.2/24" })
  expect(await warningsAfter(UNUSABLE_AFTER_MS)).toEqual([])
})

test("a Docker container is reported if it loses its default route together with Docker's address", async () => {
  await start({ origin: "attach", egress: null, owner: { program: "docker", id: "c0ffee", ifname: "eth0" } })
  const address = { ns: NS, name: "lo", address: "172.19.0.2/16" }
  const route = { ns: NS, name: "lo", dst: "default", via: "172.19.0.1" }
  change({ op: "addr-add", ...address }, { op: "route-replace", ...route })
  change({ op: "route-del", ...route })
  const withoutRoute = await warningsAfter(UNUSABLE_AFTER_MS)
  change({ op: "addr-del", ...address })
  expect({ withoutRoute, withoutAddress: await warningsAfter(UNUSABLE_AFTER_MS) }).toEqual({
    withoutRoute: [],
    withoutAddress: [expect.stringContaining("the address 172.19.0.2/16 of another interface is missing")],
  })
})

test("a port that has left the egress bridge returns to it", async () => {
  const { id } = await start()
  const port = () => node.kernel.host.link(HOST_NAMESPACE, egressDevice(id))
  port().master = null
  node.dataplane.drift.checkNamespaces(new Set([HOST_NAMESPACE]), false)
  expect({ master: port().master, faults: node.dataplane.health().problems }).toEqual({
    master: EGRESS_BRIDGE_NAME,
    faults: [],
  })
})
