import { expect, test } from "bun:test"
import type { ListeningPort } from "../../linux/net/listening-sockets.ts"
import { parsePortMapping } from "../../model/ports/port-mapping.ts"
import { endpointRecord, NODE_1, RED } from "../../overlay/fixture.ts"
import { PortReservations } from "./port-reservations.ts"

const LISTENERS: ListeningPort[] = [
  { protocol: "tcp", address: "127.0.0.1", port: 8500 },
  { protocol: "tcp", address: null, port: 22 },
  { protocol: "tcp", address: "::1", port: 7000 },
  { protocol: "tcp", address: "::1", port: 7001 },
]
const WEB = endpointRecord(1, RED, NODE_1, "10.65.10.2/24", { ports: [parsePortMapping("8080:80")] })

function ports(endpoints = [WEB], listeners = LISTENERS) {
  return new PortReservations({
    endpoints: () => endpoints,
    servicePorts: () => [parsePortMapping("7000:80")],
    listeners: () => listeners,
    addresses: () => [{ device: "eth0", address: "192.168.1.51/24" }],
  })
}

test.each([
  ["8080:80", "workload w1"],
  ["192.168.1.51:8000-8100:1000-1100", "workload w1"],
  ["7001:80", "a program of this host"],
  ["8500:80", "a program of this host"],
  ["127.0.0.1:8500:80", "a program of this host"],
  ["192.168.1.51:22:22", "a program of this host"],
])("%s is taken by %s", (text, owner) => {
  expect(() => ports().reserve({ name: "db" }, [parsePortMapping(text)])).toThrow(`taken by ${owner}`)
})

test.each(["8080:80/udp", "8081:80", "192.168.1.51:8500:8500", "127.0.0.9:8500:80"])("%s is free", (text) => {
  expect(() => ports().reserve({ name: "db" }, [parsePortMapping(text)])).not.toThrow()
})

test("the daemon's listener on ::1 for a service's port is no program of this host", () => {
  expect(() => ports().reserve({ name: "db" }, [parsePortMapping("7000:80")])).not.toThrow()
})

test.each([
  { address: "::1", ip6: "fd00::2/64", isFree: true },
  { address: "::1", ip6: undefined, isFree: false },
  { address: "127.0.0.1", ip6: "fd00::2/64", isFree: false },
  { address: null, ip6: "fd00::2/64", isFree: false },
])("of the listeners on a replaced workload's port, only the daemon's own ends: %j", ({ address, ip6, isFree }) => {
  const former = { ...WEB, egress: { ifname: "eth1", ip: "172.31.0.2/16", gateway: "172.31.0.1", ip6 } }
  const all = ports([former], [{ protocol: "tcp", address, port: 8080 }])
  const replace = () => all.reserve({ name: "w1" }, [parsePortMapping("8080:80")], false, [former])
  if (isFree) expect(replace).not.toThrow()
  else expect(replace).toThrow("taken by a program of this host")
})

test("the workload of another tenant is not named", () => {
  expect(() => ports().reserve({ name: "w1", tenant: "acme" }, [parsePortMapping("8080:80")])).toThrow(
    "by another tenant",
  )
})

test("rejects an address that is not this node's", () => {
  expect(() => ports().reserve({ name: "db" }, [parsePortMapping("192.168.1.52:80:80")])).toThrow(
    "not an address of this node",
  )
})

test("a reserved port is taken until it is released; a refused call reserves nothing", () => {
  const all = ports()
  const wanted = () => [parsePortMapping("90:90")]
  const { release } = all.reserve({ name: "a" }, wanted())
  expect(() => all.reserve({ name: "b" }, [parsePortMapping("91:91"), ...wanted()])).toThrow("taken by workload a")
  release()
  all.reserve({ name: "b" }, [parsePortMapping("91:91"), ...wanted()])
  expect(() => all.reserve({ name: "c" }, [parsePortMapping("95:1"), parsePortMapping("95:2")])).toThrow(
    "taken by another -p of the same call",
  )
})
