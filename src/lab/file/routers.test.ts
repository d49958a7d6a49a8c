/** Tests `router: true` and the other defaults that keep a lab file short. */
import { expect, test } from "bun:test"
import { interfacesOf } from "../topology.ts"
import { mistakesOf } from "./fixture.ts"
import { readLabFile } from "./read.ts"

const fileOf = (networks: string, ...workloads: string[]) =>
  `name: lab\nnetworks: { ${networks} }\nworkloads:\n${workloads.map((each) => `  ${each}\n`).join("")}`
const labOf = (networks: string, ...workloads: string[]) => readLabFile("f", fileOf(networks, ...workloads))

const LAN = "lan: { subnet: 10.1.0.0/24 }"
const FORWARDING = { allowSpoof: true, multicast: true }

test("the only router of a network gets its last address, and is the default route", () => {
  const { networks, workloads } = labOf(
    'lan: { subnet: [10.1.0.0/24, "fd00:1::/64"] }',
    "pc: { network: lan }",
    "r: { network: lan, router: true }",
  )
  expect(networks[0]).toMatchObject({ ...FORWARDING, internal: true, routers: ["10.1.0.254", "fd00:1::fe"] })
  expect(workloads.map(({ address, routes }) => [address, routes?.map(({ via }) => via)])).toEqual([
    ["10.1.0.2", ["10.1.0.254", "fd00:1::fe"]],
    ["10.1.0.254", undefined],
  ])
  expect(workloads[1]!.sysctls).toEqual({ "net.ipv4.ip_forward": "1", "net.ipv6.conf.all.forwarding": "1" })
})

test.each([
  ["link:", "{ link: 10.0.12.1/30 }", "{ link: { ip: 10.0.12.2/30 } }"],
  ["link: { subnet: 10.0.12.0/30 }", "[link]", "[link]"],
])("two routers have .1 and .2 of a /30: %s", (network, first, second) => {
  const lab = labOf(network, `a: { router: true, networks: ${first} }`, `b: { router: true, networks: ${second} }`)
  expect(lab.networks[0]).toMatchObject({ ...FORWARDING, subnets: [{ subnet: "10.0.12.0/30" }], noGateway: true })
  expect(lab.workloads.flatMap(interfacesOf).map(({ address }) => address)).toEqual(["10.0.12.1", "10.0.12.2"])
})

test("without the key, and with its own keys, a network means what it says", () => {
  const plain = { name: "lan", subnets: [{ subnet: "10.1.0.0/24" }] }
  expect(labOf(LAN, "r: { network: lan, sysctls: { net.ipv4.ip_forward: 1 } }").networks).toEqual([plain])
  const own = "lan: { subnet: 10.1.0.0/24, internal: false, multicast: false }"
  expect(labOf(own, "r: { network: lan, router: true }").networks).toEqual([{ ...plain, allowSpoof: true }])
})

test("a network with a published port keeps its egress", () => {
  const { networks } = labOf(LAN, "r: { network: lan, router: true }", "web: { network: lan, ports: [8080:80] }")
  expect([networks[0]!.internal, networks[0]!.routers]).toEqual([undefined, undefined])
})

test("addresses on networks without a subnet and on lo lead to routers", () => {
  const keys = 'networks: { w: 10.0.0.1/30 }, loopback: [10.255.0.1, "fd00:0::1/64"], routes: [default via 10.0.0.2]'
  expect(labOf("w: { subnet: none }", `r: { ${keys} }`).workloads[0]!.ownAddresses).toEqual([
    { dev: "eth0", address: "10.0.0.1/30" },
    { dev: "lo", address: "10.255.0.1/32" },
    { dev: "lo", address: "fd00::1/64" },
  ])
})

test.each([
  ["lan:", "network: lan, router: true", "pc needs the address of its router: give the network a subnet"],
  [LAN, "network: lan, loopback: 127.0.0.2", "not a unicast address"],
  [LAN, "network: lan, restart: always", "nothing to restart: add a command or an image"],
  [LAN, "network: lan, restart: often, command: date", "often is not one of no, on-failure"],
  [LAN, "network: lan, files: [a.conf]", "write SOURCE:/PATH"],
  [LAN, "network: lan, files: [a:/etc/a:ro]", "leave out :ro"],
  [LAN, "network: lan, files: [a:/etc/hosts]", "/etc/hosts cannot be replaced"],
  [LAN, "network: lan, files: [a:/a, b:/a/]", "/a is named twice"],
  [LAN, "network: lan, image: --privileged", "not the name of an image"],
  [LAN, "network: lan, sysctls: { net.ipv4.conf.eth5.forwarding: 1 }", "the workload has no interface eth5"],
  [LAN, "network: lan, ports: [8300:80]", "the daemon of n1 has this port"],
  [LAN, "network: lan, ports: [10.9.9.9:80:80]", "not an address of n1: use 192.168.1.1"],
  [LAN, 'network: lan, ports: ["[::]:80:80"]', "no network with an IPv6 subnet"],
  ["lan: { mtu: 1500 }", "network: lan", "set underlay.mtu to 1550"],
  ["lan: { subnet: 10.1.0.0/31 }", "network: lan, ports: [80:80]", "needs a network with ovl's gateway"],
  ["a: , lan: { subnet: 10.1.0.0/30 }", "networks: [a, lan]", "no free address: choose a larger subnet"],
])("mistake with %s and %s", (networks, keys, expected) => {
  const file = fileOf(networks, "pc: { network: lan }", `r: { ${keys} }`)
  expect(mistakesOf(file)).toEqual([expect.stringContaining(expected)])
})

test("what exceeds a tenant's quota is a mistake", () => {
  const file = `tenants: { t: { max-networks: 1, max-endpoints: 1 } }\n${fileOf("a.t: , b.t:", "w.t: { networks: [a.t, b.t] }")}`
  expect(mistakesOf(file)).toEqual([
    "1:31 tenants.t.max-networks: the file has 2 networks of this tenant",
    "1:49 tenants.t.max-endpoints: the file has 2 endpoints of this tenant",
  ])
})

test("a first attempt gets all its mistakes at once, each with its remedy", () => {
  const attempt = `networks: { lan: { subnt: 10.1.0.0/24 } }
workloads:
  r1: { kind: router, networks: { lan: 10.1.0.1, p2p: }, sysctl: { vm.swappiness: 1 }, binds: [a:/a] }
  pc: { network: lan, ip: 10.2.0.9, restart: true }
`
  expect(mistakesOf(attempt).map((line) => line.replace(/^\S+ /, ""))).toEqual([
    ": name is missing; example: `name: mine`",
    "networks.lan: unknown key subnt: did you mean subnet?",
    "workloads.r1: unknown key kind: write `router: true`",
    "workloads.r1.networks.lan.ip: 10.1.0.1 is used by the gateway on lan: choose another address, or give the network `gateway: none`",
    "workloads.r1.networks.p2p: unknown network p2p: known are lan (a new one needs an entry in the file's `networks`)",
    "workloads.r1: unknown key sysctl: did you mean sysctls?",
    'workloads.r1.sysctls.vm.swappiness: sysctl "vm.swappiness": not a key below net',
    "workloads.r1: unknown key binds: use `files`",
    "workloads.pc.ip: 10.2.0.9: outside the subnet 10.1.0.0/24",
    "workloads.pc.restart: true is not one of no, on-failure, on-failure:N, always, unless-stopped",
  ])
})

test.each([
  ["{ internal: true }", "sysctls: { net.ipv4.conf.eth1.rp_filter: 0 }", "the workload has no interface eth1"],
  [
    "{ subnet: 10.1.0.0/24 }",
    "routes: [default via 10.1.0.9], sysctls: { net.ipv4.conf.eth1.rp_filter: 0 }",
    "the workload has no interface eth1",
  ],
  ["{ subnet: 10.1.0.0/24, gateway: none }", "ports: [8080:80]", "needs a network with ovl's gateway"],
  [
    "",
    "router: true, ip: 10.1.0.1/24, ports: [8080:80]",
    "choose another address, since published ports need the gateway",
  ],
])("on the network %s, a workload cannot have %s", (network, keys, reason) => {
  const text = `name: lab\nnetworks: { lan: ${network} }\nworkloads: { a: { network: lan, ${keys} } }\n`
  expect(mistakesOf(text)).toEqual([expect.stringContaining(reason)])
})

test.each(["127.0.0.1", "[::1]", "[::]"])("a port can be published at %s", (address) => {
  const networks = 'networks: { lan: { subnet: [10.1.0.0/24, "fd00:1::/64"] } }'
  expect(mistakesOf(`name: lab\n${networks}\nworkloads: { a: { network: lan, ports: ["${address}:81:80"] } }`)).toEqual(
    [],
  )
})

test("a new lab may have the usual subnet of the egress bridge, which then takes another", () => {
  expect(mistakesOf("name: lab\nnetworks: { lan: { subnet: 172.18.5.0/24 } }")).toEqual([])
})

test("a workload takes a stop signal and a stop timeout", () => {
  const { workloads } = labOf(LAN, "db: { network: lan, command: postgres, stop-signal: int, stop-timeout: 1m }")
  expect(workloads[0]).toMatchObject({ stopSignal: "SIGINT", stopTimeoutMs: 60_000 })
})

test.each([
  ["stop-signal: NOPE", 'signal "NOPE": unknown'],
  ["stop-timeout: 30", "30 is not a duration"],
  ["stop-timeout: 2h", "of at most 1h"],
])("%s is a mistake", (setting, message) => {
  expect(mistakesOf(fileOf(LAN, `db: { network: lan, ${setting} }`)).join()).toContain(message)
})
