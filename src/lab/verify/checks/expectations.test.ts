import { expect, test } from "bun:test"
import { parseExpectation, type ReachExpectation } from "../../expectation.ts"
import type { VerifyContext } from "../context.ts"
import { padToPacketSize } from "./expectations.ts"
import { listenersFor, targetsOf } from "./targets.ts"

/** Builds a fake workload. The keys of `addresses` are its networks, or the interfaces `lo` and `egress`. */
function workload(name: string, addresses: Record<string, string>) {
  const networks = Object.keys(addresses).filter((key) => key !== "lo" && key !== "egress")
  const links = Object.entries(addresses).map(([name, address], index) => {
    return { name, index, up: true, addresses: [address] }
  })
  const endpoints = networks.map((name) => ({ network: { name }, endpoint: { ifname: name, ip: null } }))
  return {
    name,
    netns: `/ns/${name}`,
    wanted: { networks },
    inside: { links },
    endpoints,
    egress: { ifname: "egress" },
  }
}

const LAB = {
  topology: { outside: { underlay: "192.168.1.254/24" }, hosts: [], networks: [], workloads: [] },
  plainHosts: [],
  outside: { name: "outside", netns: "/ns/outside" },
  hosts: [],
  workloads: [
    workload("pc", { west: "10.1.0.2/24" }),
    workload("router", { lo: "10.255.0.1/32", east: "fd00::1/64", west: "10.1.0.9/24", egress: "172.18.0.2/16" }),
    workload("six", { far: "fd00:6::2/64" }),
    workload("home", { far: "192.168.1.254/24" }),
    workload("twin", { other: "10.1.0.9/24" }),
  ],
} as unknown as VerifyContext

const reach = (text: string) => parseExpectation(text) as ReachExpectation
const targets = (text: string) =>
  targetsOf(LAB, reach(text)).map(({ address, owners, isShadowed }) =>
    [address, ...owners.map(({ name }) => name), ...(isShadowed ? ["shadowed"] : [])].join(" "),
  )

test("a name stands for all addresses but the egress one, that on a shared network first", () => {
  expect(targets("pc does not reach router")).toEqual(["10.1.0.9 router", "10.255.0.1 router", "fd00::1 router"])
  expect(targets("pc does not reach twin")).toEqual(["10.1.0.9 twin shadowed"])
})

test("IPv6 does not stand in for IPv4 between workloads that have both", () => {
  expect(targets("pc reaches router")).toEqual(["10.1.0.9 router", "10.255.0.1 router"])
  expect(targets("six reaches router")).toContain("fd00::1 router")
})

test("an address belongs to the workload on the source's network, else to all that have it", () => {
  expect(targets("pc reaches 10.1.0.9")).toEqual(["10.1.0.9 router"])
  expect(targets("outside reaches 10.1.0.9")).toEqual(["10.1.0.9 router twin"])
  expect(targets("pc reaches 192.168.1.254")).toEqual(["192.168.1.254 outside home"])
  expect(targets("pc reaches FD00:0::1")).toEqual(["fd00::1 router"])
})

test("a port that must not be reached has a listener too", () => {
  expect(listenersFor(LAB, reach("pc does not reach fd00::1 tcp 22"))).toEqual([
    { netns: "/ns/router", name: "router", protocol: "tcp", address: "fd00::1", port: 22 },
  ])
})

test("the marker is padded for the headers of IPv4 and IPv6", () => {
  expect(padToPacketSize("m", 1450, "10.0.0.2")).toHaveLength(1422)
  expect(padToPacketSize("m", 1450, "fd00::2")).toHaveLength(1402)
})
