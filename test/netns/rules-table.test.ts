/** The table of a closed network's rules on the real kernel: its objects, its slices, and what other programs do to it. */
import { afterEach, beforeEach, expect, spyOn, test } from "bun:test"
import { runBlocking, type Steps } from "../../src/base/steps.ts"
import { baseTable } from "../../src/kernel/rules/connection-chains.ts"
import { groupNames, MLD_CHECKED_RULES_MAX, usedGroups } from "../../src/kernel/rules/rules.ts"
import { changeRules, removeRules, rulesDifference, writeRules } from "../../src/kernel/rules/rules-table.ts"
import { OwnedTable } from "../../src/kernel/tables/owned-table.ts"
import { newRule } from "../../src/cluster/rules/rules.ts"
import type { ClusterState, Change } from "../../src/model/cluster-state.ts"
import type { RuleRecord } from "../../src/model/rules/rule.ts"
import { ruleSettings } from "../../src/model/rules/settings.ts"
import { NetfilterSocket } from "../../src/netlink/nfnetlink.ts"
import { clusterStateOf, endpointRecord, NODE_1, networkRecord, nodeRecord, RED } from "../../src/overlay/fixture.ts"
import { NetworkRules } from "../../src/overlay/network-rules.ts"
import { TestHost } from "../support/host.ts"
import { describeUnless, NOT_ROOT, notInstalled } from "../support/needs.ts"
import { encodeAttributes } from "../../src/netlink/nf-attributes.ts"

/** 64 ranges, with a gap of one port and with wider ones. */
const RANGES = ["80", "82", ...Array.from({ length: 62 }, (_, at) => `${1_000 + 10 * at}-${1_003 + 10 * at}`)]
const ruleOf = (n: number, ports = ["80"]) => newRule(RED, ruleSettings({ from: `a${n}`, to: `b${n}`, ports }), "")
const rulesOf = (count: number, ports?: string[]) => Array.from({ length: count }, (_, n) => ruleOf(n, ports))
const added = (value: RuleRecord): Change => ({ type: "rule", id: value.id, value })
const removed = ({ id }: RuleRecord): Change => ({ type: "rule", id, value: null })

describeUnless(NOT_ROOT, notInstalled("nft"))("the table of rules", () => {
  let host: TestHost
  let table: OwnedTable
  let clusterState: ClusterState
  let rules: NetworkRules
  beforeEach(async () => {
    host = await TestHost.start("host")
    table = new OwnedTable(host.netns, baseTable())
    const endpoints = ["a0", "b0"].map((workload, n) =>
      endpointRecord(n, RED, NODE_1, `10.65.10.${n + 2}/24`, { workload }),
    )
    clusterState = clusterStateOf({
      nodes: [nodeRecord(NODE_1, "192.168.1.51")],
      networks: [networkRecord(RED, 256)],
      endpoints,
    })
    rules = new NetworkRules(clusterState, RED)
  })
  afterEach(() => host.close())

  function follow(changes: Change[]) {
    clusterState.applyUnversioned(changes)
    return rules.apply({ snapshot: false, changes }).change!
  }

  function write(records: RuleRecord[]): void {
    follow(records.map(added))
    runBlocking(writeRules(table, rules.state))
  }

  const difference = (state = rules.state) => runBlocking(rulesDifference(table, state))
  const listing = () => host.run("nft list table inet ovl_rules")

  /** The requests of some work: how many dumps, and the bytes of each transaction. */
  function requestsOf(steps: Steps<unknown>) {
    using dumps = spyOn(NetfilterSocket.prototype, "dump")
    using commits = spyOn(NetfilterSocket.prototype, "commit")
    runBlocking(steps)
    const transactions = commits.mock.calls.map(
      ([changes]) => encodeAttributes(changes.flatMap((each) => each.attributes)).length,
    )
    return { dumps: dumps.mock.calls.length, transactions }
  }

  test("has two sets for 2,000 rules, and a comparison needs a dump for each chain", () => {
    write(rulesOf(2_000))
    expect(difference()).toEqual([])
    expect(requestsOf(rulesDifference(table, rules.state)).dumps).toBeLessThan(150)
    expect(host.run("nft -t list sets").match(/set \w+/g)).toEqual(["set selected4", "set selected6"])
  })

  test("has two lines in each direction for 64 ranges, which nft can load again", () => {
    write([ruleOf(0, RANGES)])
    expect(listing().match(/comment "a0 to b0"/g)).toHaveLength(4)
    const before = listing()
    const tag = `0x${rules.state.addresses[0]!.tag.toString(16).padStart(8, "0")}`
    host.run("nft -f -", { input: `delete table inet ovl_rules\n${before}` })
    expect(listing()).toBe(before)
    expect(before).toContain(`meta mark & ${tag} | ${tag} . ip saddr @selected4`)
  })

  test("checks an MLD report only against the groups with a rule that may allow it", () => {
    const subnets = [...networkRecord(RED, 256).subnets, { subnet: "fd00:65::/64", gateway: "fd00:65::1" }]
    clusterState.applyUnversioned([{ type: "network", id: RED, value: networkRecord(RED, 256, { subnets }) }])
    rules = new NetworkRules(clusterState, RED)
    const ruleTo = (to: string, ports: string[]) => newRule(RED, ruleSettings({ from: "a0", to, ports }), "")
    const groupsBeforeReturn = () => {
      const [before, after] = host.run("nft list chain inet ovl_rules requests").split("ip6 daddr ff02::16 return")
      const groups = after === undefined ? null : (before!.match(/(?<=\tjump )\S+/g) ?? [])
      return groups?.map((name) => host.run(`nft list chain inet ovl_rules ${name}`))
    }
    write([...rulesOf(MLD_CHECKED_RULES_MAX, []), ruleTo("any", ["53/udp"]), ruleTo("fd00:65::/64", [])])
    expect(groupsBeforeReturn()).toEqual([])
    for (const [to, ports] of [
      ["any", []],
      ["any", ["icmp"]],
      ["::/0", []],
    ] as const) {
      const allowing = ruleTo(to, [...ports])
      runBlocking(changeRules(table, follow([added(allowing)])))
      expect({ checked: groupsBeforeReturn(), difference: difference() }).toEqual({
        checked: [expect.stringContaining(`"a0 to ${to}"`)],
        difference: [],
      })
      runBlocking(changeRules(table, follow([removed(allowing)])))
    }
  })

  test("loses the elements of a selector with its last rule", () => {
    const first = ruleOf(0)
    const second = ruleOf(0, ["443"])
    write([first, second])
    const addresses = () =>
      listing()
        .match(/10\.65\.10\.\d/g)
        ?.sort() ?? []
    runBlocking(changeRules(table, follow([removed(first)])))
    expect(addresses()).toEqual(["10.65.10.2", "10.65.10.3"])
    runBlocking(changeRules(table, follow([removed(second)])))
    expect([addresses(), difference()]).toEqual([[], []])
  })

  test("is written, changed and removed in transactions of a bounded size", () => {
    const records = rulesOf(600, RANGES)
    follow(records.slice(0, 300).map(added))
    const written = requestsOf(writeRules(table, rules.state)).transactions
    const changed = requestsOf(changeRules(table, follow(records.slice(300).map(added)))).transactions
    expect(difference()).toEqual([])
    expect(Math.max(...written, ...changed)).toBeLessThan(1_000_000)
    expect(requestsOf(removeRules(table)).transactions.length).toBeGreaterThan(4)
    expect(host.run("nft list tables")).toBe("")
  })

  test.each(["change", "write"])("has the former rules or the new ones after each slice of a %s", (kind) => {
    const records = rulesOf(1_200)
    write(records.slice(0, 600))
    const before = rules.state
    const change = follow([...records.slice(0, 600).map(removed), ...records.slice(600).map(added)])
    const steps = kind === "change" ? changeRules(table, change) : writeRules(table, rules.state)
    // Chains that nothing jumps to are surplus for both.
    const isInForce = (state: typeof before) =>
      difference(state)!.every((name) => /^chain \w+-\d+-/.test(name) && !listed(state).has(name))
    const listed = (state: typeof before) =>
      new Set(usedGroups(state).flatMap((at) => groupNames(state, at).map((name) => `chain ${name}`)))
    const seen: string[] = []
    while (!steps.next().done) seen.push(isInForce(before) ? "former" : isInForce(rules.state) ? "new" : "neither")
    expect([[...new Set(seen)], difference()]).toEqual([["former", "new"], []])
  })

  test("counts as missing if its first write has ended before the rules were in force, and is still found to be removed", () => {
    follow(rulesOf(600).map(added))
    writeRules(table, rules.state).next()
    expect(difference()).toBeNull()
    expect(difference({ families: [], groups: [], addresses: [] })).not.toBeNull()
  })

  test.each([
    ["an element", "add element inet ovl_rules selected4 { 7 . 10.65.10.9 }", "kept"],
    ["a set", "add set inet ovl_rules other { type ipv4_addr; }", "kept"],
    ["a rule with a set of its own", "insert rule inet ovl_rules requests tcp dport { 1, 2 } accept", "kept"],
    ["a chain with a hook", "add chain inet ovl_rules other { type filter hook forward priority 5; }", "kept"],
    [
      "chains that jump",
      "add chain inet ovl_rules x; add chain inet ovl_rules y; add rule inet ovl_rules y jump x",
      "replaced",
    ],
  ])("is repaired after another program has added %s", (_, command, fate) => {
    write([ruleOf(0)])
    const handle = () => /# handle \d+/.exec(host.run("nft -a list table inet ovl_rules"))![0]
    const before = handle()
    host.run(["nft", command])
    expect(difference()).not.toEqual([])
    runBlocking(writeRules(table, rules.state))
    expect([difference(), handle() === before ? "kept" : "replaced"]).toEqual([[], fate])
  })
})
