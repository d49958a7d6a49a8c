/** Tests which changes inside a workload are repaired and which are left, on the fake kernel. */
import { expect, test } from "bun:test"
import { FakeKernel } from "../../kernel/fake/fake-kernel.ts"
import { EGRESS_BRIDGE_NAME, type PortState } from "../../model/kernel/dataplane.ts"
import type { Egress } from "../../model/endpoints/endpoint.ts"
import { type Operation, renderOperation } from "../../model/kernel/operation.ts"
import { ClusterState } from "../../model/cluster-state.ts"
import { egressPort } from "../../overlay/desired-egress.ts"
import { endpointRecord, NODE_1, RED } from "../../overlay/fixture.ts"
import { addEgress, addEgressPort, disableIpv6 } from "../../overlay/operations.ts"
import { planInterface } from "../../overlay/plan-interface.ts"

const NS = "/run/netns/w1"
const ETH1 = { ns: NS, name: "eth1" }
const EGRESS = { ifname: "eth1", ip: "172.18.0.2/16", gateway: "172.18.0.1" }
const DUAL = { ...EGRESS, ip6: "fd6f:766c:6777:12::2/64", gateway6: "fd6f:766c:6777:12::1" }
const MOVED = { ...EGRESS, ip: "172.19.0.2/16", gateway: "172.19.0.1" }

const portOf = (egress: Egress, mtu = 1500) =>
  egressPort(new ClusterState(), endpointRecord(1, RED, NODE_1, "10.65.10.2/24", { egress }), mtu, false)!

/** Returns the plan for `wanted` after `before` was attached and another program has made `changes`. */
function planAfter(before: PortState, changes: Operation[], wanted = before) {
  const kernel = new FakeKernel()
  const bridge = addEgress({ address: "172.18.0.1/16", mac: "02:42:ac:12:00:01", mtu: 1500 })
  kernel.apply([{ op: "netns-add", ns: NS }, ...bridge, ...addEgressPort(before), ...changes], "all-or-nothing")
  const port = kernel.observePort("", EGRESS_BRIDGE_NAME, before.device, before.workload.mac)!
  const { repairs, withheld } = planInterface(wanted, port, kernel.observeInterface(NS, "eth1")!)
  const text = (operations: Operation[]) => operations.map((each) => renderOperation({ ...each, ns: "" }))
  return { repairs: text(repairs), withheld: text(withheld) }
}

const set = (change: object): Operation => ({ op: "link-set", ...ETH1, ...change })
const NO_ADDRESS: Operation = { op: "addr-del", ...ETH1, address: EGRESS.ip }
const NO_ROUTE: Operation = { op: "route-del", ...ETH1, dst: "default", via: EGRESS.gateway }
const OTHER_DEFAULT: Operation = { op: "route-replace", ns: NS, name: "lo", dst: "default", via: "10.9.0.1" }
const ADD_ADDRESS = "ip addr add 172.18.0.2/16 dev eth1"
const ADD_ROUTE = "ip route replace default via 172.18.0.1 dev eth1"

test.each<[string, Operation[], string[]]>([
  ["an MTU", [set({ mtu: 1300 })], ["ip link set eth1 mtu 1500"]],
  ["a MAC", [set({ mac: "06:00:00:00:00:77" })], ["ip link set eth1 address 02:42:ac:12:00:02"]],
  ["a link that is down", [set({ up: false }), NO_ROUTE], ["ip link set eth1 up"]],
  ["an alias", [set({ alias: "uplink" })], []],
  ["disable_ipv6", [disableIpv6(NS, "eth1")], ["sysctl -w net.ipv6.conf.eth1.disable_ipv6=0"]],
  ["another default route", [NO_ROUTE, OTHER_DEFAULT], [ADD_ROUTE]],
  ["another address", [NO_ADDRESS, NO_ROUTE, { op: "addr-add", ...ETH1, address: "10.9.0.2/24" }], [ADD_ADDRESS]],
  ["a moved address", [NO_ADDRESS, { op: "addr-add", ns: NS, name: "lo", address: "172.18.0.2/32" }], [ADD_ADDRESS]],
])("%s stays", (_what, changes, withheld) => {
  expect(planAfter(portOf(DUAL), changes)).toEqual({ repairs: [], withheld })
})

test("an address and a route that nothing of their family replaced are restored", () => {
  const linkLocal: Operation = { op: "addr-add", ...ETH1, address: "169.254.1.1/16" }
  expect(planAfter(portOf(DUAL), [NO_ADDRESS, NO_ROUTE, linkLocal]).repairs).toEqual([ADD_ADDRESS, ADD_ROUTE])
})

test("a new MTU reaches an interface only if it has the former one", () => {
  const before = portOf(EGRESS)
  const wanted = portOf(EGRESS, 9000)
  expect(planAfter(before, [], wanted).repairs).toEqual(["ip link set eth1 mtu 9000"])
  expect(planAfter(before, [set({ mtu: 1300 })], wanted).repairs).toEqual([])
})

test("a new egress subnet replaces ovl's MAC, addresses and routes, and no others", () => {
  const removals = ["ip route del default via 172.18.0.1 dev eth1", "ip addr del 172.18.0.2/16 dev eth1"]
  const address = "ip addr add 172.19.0.2/16 dev eth1"
  expect(planAfter(portOf(EGRESS), [], portOf(MOVED)).repairs).toEqual([
    "ip link set eth1 address 02:42:ac:13:00:02",
    ...removals,
    address,
    "ip route replace default via 172.19.0.1 dev eth1",
  ])
  const changes = [set({ mac: "06:00:00:00:00:77" }), NO_ROUTE, OTHER_DEFAULT]
  expect(planAfter(portOf(EGRESS), changes, portOf(MOVED)).repairs).toEqual([removals[1]!, address])
  const further: Operation = { op: "addr-add", ...ETH1, address: "10.9.0.2/24" }
  expect(planAfter(portOf(EGRESS), [further], portOf(MOVED)).repairs).toContain(address)
})
