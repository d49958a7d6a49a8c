import { expect, test } from "bun:test"
import { dryRun } from "../dry-run/dry-run.ts"
import { mistakesOf } from "./fixture.ts"
import { readLabFile } from "./read.ts"

/** Builds a lab file with one workload that has these keys. The workload is on line 5; `keys` begin at column 18. */
const fileWith = (keys: string) => `name: lab
nodes: { n1: }
networks: { lan: { subnet: 10.1.0.0/24 }, 20: { subnet: 10.2.0.0/24 }, 3: { subnet: none } }
workloads:
  r: { node: n1, ${keys} }
`
const workloadWith = (keys: string) => readLabFile("f", fileWith(keys)).workloads[0]!

test("a mapping of networks keeps the order of the file, also for names that look like numbers", () => {
  expect(workloadWith("networks: { lan: { ip: 10.1.0.9 }, 20: { ip: 10.2.0.9 }, 3: }")).toMatchObject({
    networks: ["lan", "20", "3"],
    address: "10.1.0.9",
    furtherInterfaces: [{ network: "20", address: "10.2.0.9", address6: null, mac: null }],
  })
})

test("a workload keeps the address on a network that becomes its first", () => {
  const foreign = [{ network: "20", address: "10.2.0.77", owner: "r.20" }]
  expect(readLabFile("f", fileWith("networks: { 20: , lan: }"), { foreign }).workloads[0]!.address).toBe("10.2.0.77")
})

test("routes, sysctls and commands as people write them", () => {
  const { routes, sysctls, exec } = workloadWith(`networks: [lan, "3"], exec: [true, [sleep, 010], "a | b"],
    routes: [0.0.0.0/0 via 10.1.0.9 dev eth0, 10.7.0.1=10.1.0.9, "::/0 via FE80::1 dev eth1", 10.8.0.0/16 via 10.9.0.1],
    sysctls: { net/ipv4/ip_forward: 1, net.ipv4.ping_group_range: 0 100, net.ipv4.tcp_sack: false }`)
  expect(routes).toEqual([
    { dst: "default", via: "10.1.0.9", dev: "eth0", afterExec: false },
    { dst: "10.7.0.1/32", via: "10.1.0.9", dev: "eth0", afterExec: false },
    { dst: "default", via: "fe80::1", dev: "eth1", afterExec: true },
    { dst: "10.8.0.0/16", via: "10.9.0.1", dev: null, afterExec: true },
  ])
  expect(sysctls).toEqual({
    "net.ipv4.ip_forward": "1",
    "net.ipv4.ping_group_range": "0 100",
    "net.ipv4.tcp_sack": "0",
  })
  expect(exec).toEqual([
    ["sh", "-c", "true"],
    ["sleep", "010"],
    ["sh", "-c", "a | b"],
  ])
})

test("the router of a network is a route of its other workloads, so that `lab up` sets it again", () => {
  const routesOf = (keys: string) =>
    readLabFile("f", fileWith(keys).replace("10.2.0.0/24", "10.2.0.0/24, router: 10.2.0.9")).workloads[0]!.routes
  expect(routesOf('networks: ["3", "20"]')).toMatchObject([{ dst: "default", via: "10.2.0.9", dev: "eth1" }])
  expect(routesOf('networks: [lan, "20"]')).toBeUndefined()
  expect(routesOf('network: "20", ip: 10.2.0.9')).toBeUndefined()
})

test("--dry-run has the commands, and then the routes that need them", async () => {
  const file = fileWith('networks: [lan, "3"], routes: [default via 10.9.0.1], exec: ip addr add 10.9.0.0/31 dev eth1')
  const { lines } = await dryRun(readLabFile("f", file), false)
  expect(lines.filter((line) => line.includes("ovl exec")).map((line) => line.split(" -- ")[1])).toEqual([
    "ovl exec r sh -c 'ip addr add 10.9.0.0/31 dev eth1'",
    "ovl exec r ip route replace default via 10.9.0.1",
  ])
})

test.each([
  ["networks: { lam: }", "5:30 workloads.r.networks.lam: unknown network lam: did you mean lan?"],
  ["networks: lan", "5:28 workloads.r.networks: must be a list or a mapping, not a string"],
  ["networks: {}", "5:3 workloads.r: network is missing"],
  [
    "networks: { lan: { macc: 02:00:00:00:00:01 } }",
    "5:37 workloads.r.networks.lan: unknown key macc: did you mean mac?",
  ],
  ["networks: { lan: , 20: { ip: 10.1.0.9 } }", "5:47 workloads.r.networks.20.ip: 10.1.0.9: outside the subnet"],
  [
    "networks: { 3: { ip: 10.9.0.0 } }",
    "5:39 workloads.r.networks.3.ip: 10.9.0.0: 3 has no subnet: write an address with its prefix length",
  ],
  ["ip: 10.1.0.8, networks: { lan: { ip: 10.1.0.9 } }", "5:18 workloads.r.ip: networks.lan has ip too"],
  ["network: lan, routes: [default]", '5:41 workloads.r.routes[0]: default: write "default via ADDRESS"'],
  ["network: lan, routes: [default via 10.2.0.9]", "5:41 workloads.r.routes[0]: 10.2.0.9 is in no subnet that"],
  ["network: lan, routes: [default via 10.1.0.1]", "is ovl's gateway, which forwards nothing"],
  ["network: lan, routes: [default=10.1.0.8, default=10.1.0.9]", "5:59 workloads.r.routes[1]: a second route to"],
  ["network: lan, ip: 10.1.0.9, routes: [default via 10.1.0.9]", "10.1.0.9 is the address of r itself"],
  [
    'network: lan, ports: ["80:80"], routes: [default via 10.1.0.9]',
    "5:32 workloads.r.ports: a workload whose default",
  ],
  ["network: lan, sysctls: { vm.swappiness: 1 }", 'sysctl "vm.swappiness": not a key below net'],
  ["network: lan, exec: [echo a: b]", "not a mapping: write `'echo a: b'`"],
])("mistake: %s", (keys, expected) => {
  expect(mistakesOf(fileWith(keys))).toEqual([expect.stringContaining(expected)])
})
