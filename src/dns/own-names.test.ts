import { expect, test } from "bun:test"
import type { NameSettings } from "../model/dns/name.ts"
import { endpoint, GREEN, network, RED, World } from "./fixture.ts"

const APP = "10.1.0.2"
const DB = "10.1.0.3"
const HOST = "10.1.0.4"
const PHONE = "10.1.0.5"
const FORWARD = ["192.168.1.2"]

function worldWith(...names: (NameSettings & { networkId?: string })[]): World {
  const world = new World(
    [network(RED, "red", "10.1.0.0/24"), network(GREEN, "green", "10.2.0.0/24")],
    [
      endpoint(RED, "app", `${APP}/24`),
      endpoint(RED, "db", `${DB}/24`),
      endpoint(GREEN, "db", "10.2.0.3/24"),
      endpoint(GREEN, "wiki", "10.2.0.5/24"),
      endpoint(RED, "phone", `${PHONE}/24`, { owner: { program: "wireguard", id: "key" } }),
      endpoint(RED, "n1", `${HOST}/24`, { host: { expose: [] } }),
    ],
    [RED],
  )
  for (const each of names)
    world.change({ type: "name", id: each.name, value: { id: each.name, networkId: RED, created: "", ...each } })
  return world
}

test.each([
  ["db", DB],
  ["db.red", DB],
  ["other.red", "192.0.2.2"],
  ["tv.red", "192.0.2.3"],
  ["NAS.lan", "192.0.2.4"],
  ["a.nas.lan", "zone lan"],
  ["lan", "zone lan"],
  ["my printer._ipp._tcp.lan", "zone lan"],
  ["apps.lan", "zone lan"],
  ["a.b.apps.lan", DB],
  ["a.dev.apps.lan", "zone dev.apps.lan"],
  ["a.plan", "forwarded"],
])("the most specific name answers %s with %s", (name, expected) => {
  const world = worldWith(
    { name: "db", to: ["192.0.2.1"] },
    { name: "*.red", to: ["192.0.2.2"] },
    { name: "red", forward: FORWARD },
    { name: "tv", to: ["192.0.2.3"] },
    { name: "nas.lan", to: ["192.0.2.4"] },
    { name: "lan", forward: FORWARD },
    { name: "*.apps.lan", to: ["db"] },
    { name: "dev.apps.lan", forward: FORWARD },
  )
  expect(world.ask(APP, name)).toContain(expected)
})

test("a record's missing type gets an empty answer, and is not forwarded", () => {
  const world = worldWith({ name: "nas.lan", to: ["192.0.2.4"] }, { name: "lan", forward: FORWARD })
  expect(world.ask(APP, "nas.lan", "AAAA")).toBe("NOERROR qr aa rd ra; nas.lan AAAA?; nas.lan 1 SOA ns.ovl.invalid")
})

test("records and their targets stay within their network", () => {
  const world = worldWith({ name: "a.lan", to: ["wiki"], networkId: GREEN }, { name: "b.lan", to: ["wiki"] })
  expect(world.ask(DB, "a.lan")).toContain("10.2.0.5")
  expect(world.ask(APP, "a.lan")).toBe("forwarded")
  expect(world.ask(DB, "b.lan")).toContain("NXDOMAIN")
})

test.each([
  ["3.0.1.10", "db.red"],
  ["9.0.1.10", "NXDOMAIN"],
  ["1.0.9.10", "nas.lan"],
  ["2.0.9.10", "zone 10.in-addr.arpa"],
])("a reverse zone gets only the addresses that the network does not know: %s", (octets, expected) => {
  const world = worldWith({ name: "nas.lan", to: ["10.9.0.1", DB] }, { name: "10.in-addr.arpa", forward: FORWARD })
  expect(world.ask(APP, `${octets}.in-addr.arpa`, "PTR")).toContain(expected)
})

test("a wildcard in a search domain gives a workload's name no further address", () => {
  const world = worldWith({ name: "*.corp.example", to: ["fd00::1"] })
  world.ask(APP, "db", "AAAA")
  expect(world.ask(APP, "db.corp.example", "AAAA")).toContain("NXDOMAIN")
})

test("an attached host gets records and zones", () => {
  const world = worldWith({ name: "nas.lan", to: ["192.0.2.4"] }, { name: "lan", forward: FORWARD })
  expect(world.ask(HOST, "nas.lan")).toContain("192.0.2.4")
  expect(world.ask(HOST, "tv.lan")).toBe("zone lan")
})

test("a wildcard in a search domain leaves a workload its name, for the clients that have that domain", () => {
  const world = worldWith({ name: "*.corp.example", to: ["192.0.2.1"] })
  expect(world.ask(APP, "db.corp.example")).toContain(DB)
  expect(world.ask(APP, "tv.corp.example")).toContain("192.0.2.1")
  expect(world.ask(PHONE, "db.corp.example")).toContain("192.0.2.1")
})

test("the name of an ended workload goes to a record of that name, but not to a wildcard", () => {
  const answerBeside = (name: string) => {
    const world = worldWith({ name, to: ["192.0.2.1"] })
    world.change({ type: "endpoint", id: world.clusterState.get("endpoints", "db.red").id, value: null })
    return world.ask(APP, "db.red")
  }
  expect(answerBeside("db")).toContain("192.0.2.1")
  expect(answerBeside("*.red")).toContain("NXDOMAIN")
})
