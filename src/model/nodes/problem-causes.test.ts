import { expect, test } from "bun:test"
import { attributeCauses, faultsOf, withPeerCause } from "./problem-causes.ts"
import type { Problem } from "../problem.ts"

function problem(code: Problem["code"], more: Partial<Problem> = {}): Problem {
  return { code, message: code, hint: `mend ${code}`, level: "warning", ...more }
}

/** Returns a problem whose search has found a rule. */
function dropped(code: Problem["code"], more: Partial<Problem> = {}): Problem {
  return problem(code, {
    message: `${code}: rule 7 drops`,
    symptom: code,
    cause: { id: "rule 7", text: "rule 7 drops" },
    ...more,
  })
}

function entries(...problems: Problem[]): string[] {
  return faultsOf(attributeCauses(problems)).map(
    ({ level, head, effects, hint }) => `${level} ${[head, ...effects].map(({ code }) => code)}: ${hint}`,
  )
}

test("a shortage stands for its effects, and for theirs, with their level and its own remedy", () => {
  const effects = [problem("no_leader", { level: "error" }), problem("tokens_outdated"), problem("path_blocked")]
  expect(entries(problem("single_server"), problem("clock_skew"), ...effects, problem("conntrack_full"))).toEqual([
    "error conntrack_full,no_leader,tokens_outdated,path_blocked: mend conntrack_full",
    "warning clock_skew: mend clock_skew",
    "warning single_server: mend single_server",
  ])
})

test("the full table of one network explains nothing else", () => {
  expect(entries(problem("conntrack_full", { tenant: "acme" }), problem("path_blocked"))).toHaveLength(2)
})

test("one rule is one fault with the remedies of all its problems, also beside a shortage", () => {
  expect(entries(problem("memory_low"), dropped("path_blocked"), dropped("egress_failing"))).toEqual([
    "warning path_blocked,egress_failing: mend path_blocked; mend egress_failing",
    "warning memory_low: mend memory_low",
  ])
})

test("a node that is too old stands for its own loss, and for that of no other node", () => {
  const about = (code: Problem["code"], node: string) => problem(code, { about: { nodes: [node] } })
  expect(entries(about("node_failed", "c1"), about("no_leader", "s1"), about("nodes_too_old", "c1"))).toEqual([
    "warning nodes_too_old,node_failed: mend nodes_too_old",
    "warning no_leader: mend no_leader",
  ])
})

test("a lost node stands for the problems that name it, and for no others", () => {
  const about = (code: Problem["code"], node: string) => problem(code, { about: { nodes: [node] } })
  const lost = [about("node_failed", "n1"), about("node_failed", "n2")]
  expect(
    entries(...lost, about("route_down", "n2"), about("service_host_silent", "n1"), about("route_down", "n3")),
  ).toEqual([
    "warning node_failed,service_host_silent: mend node_failed",
    "warning node_failed,route_down: mend node_failed",
    "warning route_down: mend route_down",
  ])
})

test("an MTU that is too small for IPv6 stands for the problems of that network alone", () => {
  const red = { about: { networkId: "red" }, tenant: "acme" }
  const narrow = problem("network_too_narrow", red)
  const effects = [
    dropped("names_not_served", { ...red, level: "error" }),
    problem("kernel_not_in_sync", { about: red.about }),
  ]
  const others = [problem("interface_unusable", { about: { networkId: "blue" } }), problem("consul_not_served")]
  expect(entries(...effects, ...others, narrow)).toEqual([
    "error network_too_narrow,names_not_served,kernel_not_in_sync: mend network_too_narrow",
    "warning interface_unusable: mend interface_unusable",
    "warning consul_not_served: mend consul_not_served",
  ])
})

test("a disk that hangs stands for the failing writes, and not for a blocked path", () => {
  const effects = [problem("store_not_writable"), problem("voter_stalled"), problem("no_leader")]
  expect(entries(...effects, problem("path_blocked"), problem("disk_not_responding", { level: "error" }))).toEqual([
    "error disk_not_responding,store_not_writable,voter_stalled,no_leader: mend disk_not_responding",
    "warning path_blocked: mend path_blocked",
  ])
})

const BLOCKED = problem("path_blocked", { peer: "b" })

test.each([
  ["a finding", dropped("path_blocked", { peer: "a", hint: "nft insert" })],
  [
    "a shortage",
    problem("conntrack_full", { message: "rule 7 drops", hint: "nft insert", cause: { id: "conntrack_full" } }),
  ],
])("%s on the other node explains a path", (_, theirs) => {
  expect(withPeerCause(BLOCKED, "a", [theirs])).toMatchObject({
    message: "path_blocked: on b, rule 7 drops",
    hint: "on b: nft insert",
    cause: { node: "b" },
  })
})

test("the other node's symptom, or its finding about another path or the tunnel, explains nothing", () => {
  const theirs = [
    problem("path_blocked", { peer: "a" }),
    dropped("path_blocked", { peer: "c" }),
    dropped("handshake_failed", { peer: "a" }),
  ]
  expect(withPeerCause(BLOCKED, "a", theirs)).toEqual(BLOCKED)
})
