/** What the rules mean for a workload's egress, and the warnings about rules and about closing. */
import { describe, expect, test } from "bun:test"
import { newRule } from "../../src/cluster/rules/rules.ts"
import { changeOf } from "../../src/model/cluster-state.ts"
import type { EndpointRecord } from "../../src/model/endpoints/endpoint.ts"
import type { NetworkRecord } from "../../src/model/networks/network.ts"
import { egressGapWarnings } from "../../src/model/rules/egress-gaps.ts"
import { refusalOfName } from "../../src/model/rules/egress-verdict.ts"
import { allowingEgressRule, egressPolicy, judgeName } from "../../src/model/rules/egress.ts"
import { ruleSettings } from "../../src/model/rules/settings.ts"
import { ruleWarnings } from "../../src/model/rules/view.ts"
import { clusterStateOf, endpointRecord, NODE_1, networkRecord, RED } from "../../src/overlay/fixture.ts"

const BLUE = "b".repeat(64)
const PUBLIC = "203.0.113.80"
const PRIVATE = "192.168.1.20"
const ON_LINK = "2001:db8:1::20"
const PREFIXES = ["2001:db8:1::/64"]
const CLOSED = { closedEgress: true } as const
type Settings = Partial<NetworkRecord>

/** Builds a cluster in which the workload `app` is on the networks red and blue. */
function setUp(red: Settings = CLOSED, blue: Settings = {}, app: Partial<EndpointRecord> = {}) {
  const endpoints = [RED, BLUE].map((id, at) =>
    endpointRecord(at, id, NODE_1, `10.65.10.${at + 2}/24`, { workload: "app", ...app }),
  )
  const networks = [networkRecord(RED, 1, { name: "red", ...red }), networkRecord(BLUE, 2, { name: "blue", ...blue })]
  const clusterState = clusterStateOf({ nodes: [], networks, endpoints })
  const add = (to: string, { from = "app", ports = [] as string[], networkId = RED } = {}) => {
    const rule = newRule(networkId, ruleSettings({ from, to, ports }), "")
    clusterState.applyUnversioned([changeOf("rules", rule.id, rule)])
    return rule
  }
  const policy = () => egressPolicy(clusterState, endpoints)
  const reached = (names: string[] = []) =>
    [PUBLIC, PRIVATE, ON_LINK, "10.65.10.9"].filter((address) =>
      allowingEgressRule(policy().rules, { address, names, protocol: "tcp", port: 443 }, PREFIXES),
    )
  const gaps = () => egressGapWarnings(clusterState, networks[0]!).map(({ message }) => message)
  return { clusterState, endpoints, add, policy, reached, gaps }
}

describe("the policy", () => {
  test.each([
    ["any", []],
    ["10.65.10.0/24", []],
    ["net:outside", [PUBLIC]],
    ["192.168.1.16/28", [PRIVATE]],
    ["::/0", [ON_LINK]],
    ["dns:a.b.example", [PUBLIC]],
    ["dns:*.example", [PUBLIC]],
    ["dns:b.example", []],
  ])("a rule to %s opens %j of the addresses of a.b.example", (to, addresses) => {
    const { add, reached } = setUp()
    add(to)
    expect(reached(["a.b.example"])).toEqual(addresses)
  })

  test("a rule for other clients or ports opens nothing", () => {
    const { add, reached } = setUp()
    for (const from of ["db", "net:outside", "10.65.10.3"]) add(PUBLIC, { from })
    add(PUBLIC, { ports: ["80", "443/udp"] })
    expect(reached()).toEqual([])
  })

  test.each([
    [CLOSED, [PUBLIC, PRIVATE]],
    [{ egressFlows: true } as const, [PUBLIC]],
  ])("with a second network that has %j, a workload reaches %j", (blue, addresses) => {
    const { add, reached } = setUp(CLOSED, blue)
    add(PUBLIC)
    add(PRIVATE, { networkId: BLUE })
    expect(reached()).toEqual(addresses)
  })

  test.each([
    [CLOSED, []],
    [{ ...CLOSED, labelRules: true } as const, [PUBLIC]],
  ])("beside a network with %j, a rule from labels of another network opens %j", (red, addresses) => {
    const { add, reached } = setUp(red, { ...CLOSED, labelRules: true })
    add(PUBLIC, { networkId: BLUE }).fromLabels = true
    expect(reached()).toEqual(addresses)
  })

  const NAMES = ["files.test", "A.eu.Files.test", "myfiles.test", null]
  test.each([
    ["dns:files.test", ["files.test"]],
    ["dns:*.files.test", ["A.eu.Files.test"]],
    ["0.0.0.0/1", []],
    ["0.0.0.0/0", NAMES],
    ["net:outside", NAMES],
  ])("a rule to %s lets the queries for %j out", (to, names) => {
    const { add, policy } = setUp()
    add(to)
    expect(NAMES.filter((name) => judgeName(policy(), name).isForwarded)).toEqual(names)
  })

  test("the router of a route is exempt", () => {
    const { policy } = setUp(CLOSED, {}, { origin: "attach", owner: { program: "route", id: "r", ifname: "eth0" } })
    expect(policy()).toEqual({ isClosed: false, isRecorded: false, rules: [] })
  })
})

test.each<[Settings, string, string[]]>([
  [CLOSED, "net:outside", []],
  [CLOSED, PRIVATE, []],
  [CLOSED, "dns:a.example", []],
  [CLOSED, "any", ["network_open"]],
  [{ ...CLOSED, closed: true }, "a.example", ["rule_selects_nothing"]],
  [{ egressFlows: true }, PRIVATE, ["egress_open"]],
  [{ closed: true }, "dns:a.example", ["egress_open"]],
  [{ closed: true }, PRIVATE, ["rule_selects_nothing"]],
  [{ closed: true, egressFlows: true, routers: ["10.65.10.254"] }, "net:outside", []],
])("on a network with %j, a rule to %s gets the warnings %j", (red, to, codes) => {
  const { clusterState, add } = setUp(red)
  expect<string[]>(ruleWarnings(clusterState, add(to)).map(({ code }) => code)).toEqual(codes)
})

test.each<[Settings, string, string]>([
  [{}, "net:outside", "ovl network update red --closed-egress"],
  [CLOSED, "internet", "--to takes net:outside"],
])("on a network with %j, the last hint for a rule to %s has %j", (red, to, words) => {
  const { clusterState, add } = setUp(red)
  expect(ruleWarnings(clusterState, add(to)).at(-1)?.hint).toContain(words)
})

describe("closing warns", () => {
  const routers = ["10.65.10.254"]
  test.each<[string, Settings, Settings, Partial<EndpointRecord>]>([
    ["the router 10.65.10.254", { routers }, {}, {}],
    ["the router 10.65.10.254 of blue", {}, { routers }, {}],
    ["a forged address on blue", {}, { allowSpoof: true }, {}],
    ["attached hosts: app", {}, {}, { host: { expose: [] } }],
    ["from other programs: app", {}, {}, { origin: "attach" }],
    ["red is internal", { internal: true }, {}, {}],
  ])("with the words %j", (words, red, blue, app) => {
    expect(setUp({ ...CLOSED, ...red }, blue, app).gaps()).toEqual([expect.stringContaining(words)])
  })

  test("of the router of a closed network only if a rule to any reaches through it", () => {
    const { add, gaps } = setUp({ ...CLOSED, closed: true, routers })
    expect(gaps()).toEqual([])
    add("any")
    expect(gaps()).toHaveLength(1)
  })
})

test.each<[Settings, string]>([
  [{ internal: true }, "connect the workload to a network that is not internal, then: "],
  [{ internal: false }, ""],
])("beside an internal network, one with %j begins the hint for a refused name with %j", (blue, start) => {
  const hint = `${start}ovl rule add red --from app --to dns:a.example --port 80/tcp`
  const { clusterState, endpoints } = setUp({ ...CLOSED, internal: true }, blue, { origin: "run" })
  expect(refusalOfName(clusterState, endpoints, "a.example", { protocol: "tcp", port: 80 })?.hint).toBe(hint)
})
