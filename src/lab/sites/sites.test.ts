import { describe, expect, test } from "bun:test"
import { readFileSync } from "node:fs"
import { join } from "node:path"
import { planNodes } from "../cluster/plan.ts"
import { nodeArguments } from "../cluster/steps.ts"
import { mistakesOf } from "../file/fixture.ts"
import { readLabFile } from "../file/read.ts"
import { labStateSchema, savedNodes } from "../saved-state.ts"
import { areConnected, cutBy, faultsOfFile, type Topology } from "../topology.ts"
import { desiredUnderlay } from "../underlay/desired.ts"
import { NO_UNDERLAY, planUnderlay, renderStep } from "../underlay/plan.ts"

const SAMPLE = readFileSync(join(import.meta.dir, "../../../labs/sites.yaml"), "utf8")
const SMALL = `name: lab
sites:
  a:
  b:
nodes:
  s:
  a1: { site: a }
  a2: { site: a }
  b1: { site: b }
`

function edited(text: string, ...changes: [string, string][]): string {
  for (const [old, next] of changes) {
    expect(text).toContain(old)
    text = text.replace(old, next)
  }
  return text
}

const read = (text: string, before: Topology | null = null) => readLabFile("f", text, { known: () => before })
const addresses = ({ hosts, sites = [] }: Topology) =>
  [...hosts, ...sites].map((each) => `${each.name} ${each.address}`)
const withFaults = (faults: string) => `${SMALL}underlay: { ${faults} }\n`

test("by default all sites have one private subnet, and the underlay a public one", () => {
  expect(addresses(read(SMALL))).toEqual([
    "s 198.51.100.1/24",
    "a1 192.168.1.1/24",
    "a2 192.168.1.2/24",
    "b1 192.168.1.1/24",
    "a 198.51.100.2/24",
    "b 198.51.100.3/24",
  ])
})

test("a node that moves takes no address from those that stay, and routers keep theirs", () => {
  const before = read(SMALL)
  const after = read(edited(SMALL, ["a1: { site: a }", "new:\n  a1: { site: b, public-address: auto }"]), before)
  const added = addresses(after).filter((line) => !addresses(before).includes(line))
  expect(added).toEqual(["new 198.51.100.4/24", "a1 192.168.1.2/24"])
  expect(after.hosts.find(({ name }) => name === "a1")?.publicAddress).toBe("198.51.100.5")
})

describe("mistakes", () => {
  const cases: [string, string, string][] = [
    ["b1: { site: b }", "b1: { site: bb }", "9:15 nodes.b1.site: unknown site bb: did you mean b?"],
    ["  b:", "  b: { blok: udp }", "4:8 sites.b: unknown key blok: did you mean block?"],
    ["  b:", "  b: { allow: [443] }", "4:16 sites.b.allow[0]: 443: not a protocol, or one with ports"],
    ["  b:", "  b: { block: udp 9-8 }", "4:15 sites.b.block"],
    ["  b:", "  b: { subnet: 198.51.0.0/16 }", "4:16 sites.b.subnet: 198.51.0.0/16 overlaps the underlay subnet"],
    ["  b:", "  b: { subnet: 203.0.113.0/24 }", "4:16 sites.b.subnet: 203.0.113.0/24 contains the address of the"],
    ["  b:", "  b: { public-address: 10.0.0.1 }", "4:24 sites.b.public-address: 10.0.0.1: outside the underlay"],
    ["  b:", "  b:\n  s:", "7:3 nodes.s: the name is used by site s"],
    ["  b:", "  b: { allow: tcp 443 }", "9:3 nodes.b1: cannot connect to a server: site b does not let tcp 8300 out"],
    ["site: b }", "site: b, address: 192.168.1.254 }", "9:27 nodes.b1.address: 192.168.1.254 is used by site b"],
    ["site: b }", "site: b, port: 443 }", "9:18 nodes.b1.port: only a server has a port"],
    ["  s:", "  s: { forward: tcp }", "6:8 nodes.s.forward: needs a site"],
    ["  s:", "  s: { site: a }", "9:3 nodes.b1: cannot connect to a server: s has neither public-address nor forward"],
    [
      "a }\n  a2: { site: a }",
      "a, forward: udp }\n  a2: { site: a, forward: udp 53 }",
      "8:27 nodes.a2.forward: site a forwards one of these ports to a1",
    ],
    ["name: lab", "name: lab\nexpect: [a1 reaches b1 by tsl]", "2:10 expect[0]: unknown path tsl"],
    ["name: lab", "name: lab\nexpect: [a1 reaches b1 by tls]", "2:10 expect[0]: a1 and b1 have no path"],
  ]
  for (const [old, next, mistake] of cases)
    test(mistake, () => expect(mistakesOf(edited(SMALL, [old, next]))).toEqual([expect.stringContaining(mistake)]))
})

test("a fault names a node across a router only together with all others of its site", () => {
  for (const ends of ["a1, a2", "a1, a", "b1, s", "a, b1"])
    expect(mistakesOf(withFaults(`links: [{ between: [${ends}], delay: 1ms }]`))).toEqual([])
  expect(mistakesOf(withFaults("partitions: [{ groups: [[a1, a2], [s, b1]] }]"))).toEqual([])
  expect(mistakesOf(withFaults("links: [{ between: [a1, b1], state: down }]"))).toEqual([
    expect.stringContaining("behind NAT, a1 cannot be told from the other nodes of its site: name a instead"),
  ])
})

test("a cut between sites separates their nodes, and no others", () => {
  const file = read(withFaults("links: [{ between: [a, b], state: down }]"))
  const lab = cutBy(file, faultsOfFile(file))
  expect(["a2", "s", "b1"].map((other) => areConnected(lab, "a1", other))).toEqual([true, true, false])
})

test("a node joins a server that its firewall lets it reach, in its own site by the private address", () => {
  const lab = read(
    edited(
      SMALL,
      ["  b:", "  b: { allow: [tcp 443] }"],
      ["  s:", "  s: { role: server, site: a, forward: tcp 8300 }\n  t: { role: server, port: 443 }"],
    ),
  )
  expect(lab.hosts.slice(1).map((host) => nodeArguments(lab, host, lab.hosts[0]!).join(" "))).toEqual([
    "join 198.51.100.2:8300 --server --name t --bind 0.0.0.0:443",
    "join 192.168.1.1:8300 --name a1",
    "join 192.168.1.1:8300 --name a2",
    "join 198.51.100.1:443 --name b1",
  ])
})

test("no change of sites replaces a node; all daemons restart if the only server moves", () => {
  const topology = read(SAMPLE)
  const plan = (...change: [string, string]) => {
    const saved = labStateSchema.parse({ topology, nodes: savedNodes(topology), networks: [], workloads: [] })
    const { removed, restarted } = planNodes(saved, read(edited(SAMPLE, change), topology))
    return [removed, restarted]
  }
  expect(plan("laptop: { site: home }", "laptop: { site: cloud }")).toEqual([[], []])
  expect(plan("198.51.100.11", "198.51.100.12")).toEqual([[], ["hub", "laptop", "nas", "desk"]])
})

test("the plan of a router has its translations and its firewall", () => {
  const lines = planUnderlay(desiredUnderlay(read(SAMPLE)), NO_UNDERLAY).flatMap((step) => renderStep("lab", step))
  const rule = (site: string, text: string) => `ip netns exec lab.${site} nft add rule ip ovl-lab ${text}`
  expect(lines).toContain(rule("cloud", "outbound oifname eth0 ip saddr 10.1.0.1 snat to 198.51.100.11"))
  expect(lines).toContain(rule("office", "forward iifname lan tcp dport 443 accept"))
  expect(lines).toContain("ip -n lab.underlay link set desk master s+office up")
})
