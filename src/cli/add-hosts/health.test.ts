import { expect, test } from "bun:test"
import type { ProbeView } from "../../model/diagnostics/probe.ts"
import type { NodeView, StatusView } from "../../model/nodes/node.ts"
import { assessNode } from "./health.ts"
import type { Problem } from "../../model/problem.ts"

interface Case {
  node?: Partial<NodeView>
  peer?: Partial<NodeView>
  probe?: Partial<ProbeView>
  status?: Partial<StatusView>
}

const OPEN = { small: true, full: true }
const BLOCKED = { there: { small: false, full: false } }

function withError(code: Problem["code"]): Case {
  return { status: { problems: [{ code, message: code, hint: "", level: "error" }] } }
}

function findings({ node, peer, probe, status }: Case): string {
  const nodes = [
    { id: "1", name: "new", state: "alive", version: "1.0.0", ...node },
    { id: "2", name: "peer", state: "alive", ...peer },
  ] as NodeView[]
  const report = {
    status: {
      node: nodes[0],
      cluster: { leader: "peer" },
      kernel: { inSync: true },
      problems: [],
      ...status,
    } as StatusView,
    probes: [{ node: "peer", there: OPEN, back: OPEN, refused: null, ...probe } as ProbeView],
  }
  const { faults, warnings } = assessNode(report, nodes, "1.0.0")
  return [
    ...faults.map(({ message }) => `fault: ${message}`),
    ...warnings.map(({ message }) => `warning: ${message}`),
  ].join()
}

test.each<[string, Case, RegExp]>([
  ["a working node has no finding", {}, /^$/],
  ["a blocked path is a fault with its port", { probe: BLOCKED }, /^fault: .*new to peer \(UDP port 4789\)/],
  ["a path that WireGuard replaces is a warning", { probe: { ...BLOCKED, workaround: "tunnel" } }, /^warning: .*4789/],
  ["the path to a failed node does not count", { probe: BLOCKED, peer: { state: "failed" } }, /^$/],
  [
    "an unused path through NAT is called untested",
    { probe: { ...BLOCKED, acrossNat: true } },
    /^warning: .*not tested/,
  ],
  [
    "a closed port of WireGuard is a fault",
    { probe: { tunnel: { isDirect: false, missingOn: null } } },
    /^fault: WireGuard between new and peer \(UDP port 4794\) is blocked$/,
  ],
  [
    "a public host without WireGuard is a fault",
    { probe: { tunnel: { isDirect: false, missingOn: "peer" } } },
    /^fault: .*needs WireGuard, and peer has no tunnel$/,
  ],
  ["a node behind NAT without a tunnel is a fault", { node: { nat: true } }, /^fault: .*no tunnel/],
  ["a failed node is a fault", { node: { state: "failed" } }, /^fault: .*alive/],
  ["the former version is a fault", { node: { version: "0.9.0" } }, /^fault: it runs version 0.9.0/],
  ["a server without a vote is a fault", { node: { role: "server", voter: false } }, /^fault: .*no vote/],
  ["a kernel that is not in sync is a fault", { status: { kernel: { inSync: false } } } as Case, /^fault: .*degraded/],
  ["an error of the node is a fault", withError("egress_failing"), /^fault: egress_failing$/],
  ["the loss of another server is a warning", withError("voter_lost"), /^warning: voter_lost$/],
])("%s", (_claim, situation, expected) => expect(findings(situation)).toMatch(expected))
