import { expect, test } from "bun:test"
import type { ProbeView } from "../../model/diagnostics/probe.ts"
import type { NodeView, StatusView } from "../../model/nodes/node.ts"
import { assessNode } from "./health.ts"

interface Case {
  node?: Partial<NodeView>
  peer?: Partial<NodeView>
  probe?: Partial<ProbeView>
  status?: Partial<StatusView>
}

const OPEN = { small: true, full: true }
const BLOCKED = { there: { small: false, full: false } }

function findings({ node, peer, probe, status }: Case): string {
  const nodes = [
    { id: "1", name: "new", state: "alive", version: "1.0.0", ...node },
    { id: "2", name: "peer", state: "alive", ...peer },
  ] as NodeView[]
  const report = {
    status: { node: nodes[0], health: "ok", problems: [], ...status } as StatusView,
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
  ["a failed node is a fault", { node: { state: "failed" } }, /^fault: .*alive/],
  ["the former version is a fault", { node: { version: "0.9.0" } }, /^fault: it runs version 0.9.0/],
  ["a server without a vote is a fault", { node: { role: "server", voter: false } }, /^fault: .*no vote/],
  ["degraded health is a fault", { status: { health: "degraded" } }, /^fault: .*degraded/],
])("%s", (_claim, situation, expected) => expect(findings(situation)).toMatch(expected))
