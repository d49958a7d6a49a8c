import { expect, test } from "bun:test"
import { ClusterState } from "../../model/cluster-state.ts"
import type { TraceHop } from "../../model/diagnostics/trace.ts"
import { EGRESS_BRIDGE_NAME } from "../../model/kernel/dataplane.ts"
import type { Topology } from "../topology.ts"
import { type Fault, newFault, SWITCH_NAME } from "./fault.ts"
import { lossByFault, withFaults } from "./trace-faults.ts"

const NODE_OF: Record<string, string> = { pc1: "n1", router: "n1", pc2: "n2" }
const CLUSTER_STATE = {
  nodes: new Map(["n1", "n2"].map((id) => [id, { id, name: id }])),
  findEndpoint: (workload: string) => ({ workload, nodeId: NODE_OF[workload] }),
} as unknown as ClusterState

/**
 * Adds a lab's fault to a trace from pc1 to pc2 that breaks behind the router. Returns the detail of the trace's last
 * hop, and the number of its warnings.
 */
function traced(fault: Partial<Fault>, code: string, problem: string | null = null): [string, number] {
  const hop = {
    at: "eth0",
    detail: "as diagnosed",
    hint: null,
    direction: "there",
    why: "",
    headers: [],
  } satisfies Partial<TraceHop>
  const hops = [
    { ...hop, node: "n1", ok: true, code: null, leg: "pc1 > router on west" },
    { ...hop, node: "n1", ok: false, code, leg: "router > pc2 on east" },
  ]
  const set = newFault({ kind: "link", of: "workloads", groups: [["pc2"], ["router"]], source: "command", ...fault })
  const view = withFaults(
    { from: "pc1", to: "pc2", ok: false, hops, warnings: [] },
    [{ ...set, inForce: problem === null, problem }],
    CLUSTER_STATE,
  )
  return [view.hops.at(-1)!.detail, view.warnings.length]
}

test("a fault on the broken leg replaces a guess", () => {
  expect(traced({ lossPercent: 30 }, "path_mtu")).toEqual([
    "probably lost by a fault of the lab: pc2 and router: loss 30%",
    1,
  ])
  expect(traced({ kind: "down", of: "nodes", groups: [["n1"], ["n2"]] }, "trace_dropped")).toEqual([
    "lost by a fault of the lab: n1 and n2: down",
    1,
  ])
})

test("a cause that was found stays, and so does a guess that no fault explains", () => {
  expect(traced({ lossPercent: 30 }, "trace_route")).toEqual(["as diagnosed", 1])
  expect(traced({ delayMs: 20 }, "trace_dropped")).toEqual(["as diagnosed", 1])
  expect(traced({ lossPercent: 30, groups: [["pc1"], ["router"]] }, "trace_dropped")).toEqual(["as diagnosed", 1])
  expect(traced({ kind: "down", groups: [["pc1"], ["pc2"]] }, "trace_dropped")).toEqual(["as diagnosed", 0])
})

test("a fault that is not in force explains no loss", () => {
  expect(traced({ kind: "down" }, "trace_dropped", "its rules are missing")).toEqual(["as diagnosed", 1])
})

const LOSS = newFault({ kind: "link", of: "workloads", groups: [["r1"], ["r2"]], source: "command", lossPercent: 1 })

test.each([
  ["the packet does not reach eth0", "lab_fault"],
  ["in r1, the policy of chain FORWARD in table ip filter drops icmp 10.1.0.2 > 10.2.0.2", "trace_dropped"],
  ["r2 does not have 10.2.0.2 and does not forward: net.ipv4.ip_forward is 0", "trace_dropped"],
  ["rp_filter of r2 drops packets from 10.1.0.2 at eth1: it has no route back", "trace_dropped"],
])("a lossy leg does not hide a router's own cause: %s", (detail, code) => {
  const hop = { node: "n1", at: "eth0", ok: false, code: "trace_dropped", detail, leg: "r1 > r2 on wire" } as TraceHop
  const view = withFaults(
    { from: "pc1", to: "pc2", ok: false, hops: [hop], warnings: [] },
    [{ ...LOSS, inForce: true, problem: null }],
    new ClusterState(),
  )
  expect([view.hops[0]!.code, view.warnings.length]).toEqual([code, 1])
})

const SITES = {
  hosts: [{ name: "a1", site: "a" }, { name: "a2", site: "a" }, { name: "b1", site: "b" }, { name: "s" }],
  sites: [
    { name: "a", address: "198.51.100.10/24", hosts: [{ name: "printer", address: "10.1.0.9/24" }] },
    { name: "b", address: "198.51.100.20/24" },
  ],
} as Topology

test.each([
  ["a b", "a1", "b1", true],
  ["a s", "s", "a2", true],
  ["a b1", "a1", "b1", true],
  ["a1 a", "a1", "s", true],
  [`b ${SWITCH_NAME}`, "a1", "b1", true],
  ["a outside", "a1", "203.0.113.1", true],
  ["a s", "s", "198.51.100.10", true],
  ["a1 printer", "a1", "10.1.0.9", true],
  ["a b", "a1", "s", false],
  ["a1 a", "a1", "a2", false],
  [`a ${SWITCH_NAME}`, "a1", "a2", false],
  ["a s", "s", "203.0.113.1", false],
  ["a outside", "a1", "10.1.0.9", false],
])("in a lab with sites, the cut `%s` explains a loss from %s to %s: %p", (ends, from, to, explains) => {
  const nodes = new Map(SITES.hosts.map(({ name }) => [name, { id: name, name }]))
  const clusterState = { nodes, findEndpoint: (nodeId: string) => ({ nodeId }) } as unknown as ClusterState
  const cut = newFault({ kind: "down", of: "nodes", groups: ends.split(" ").map((end) => [end]), source: "command" })
  const leg = { from, to, hops: [{ node: from, at: nodes.has(to) ? "eth0" : EGRESS_BRIDGE_NAME }] }
  const loss = lossByFault([{ ...cut, inForce: true, problem: null }], leg, clusterState, SITES)
  expect(loss !== undefined).toBe(explains)
})
