import { expect, test } from "bun:test"
import { Catalog } from "../../model/catalog.ts"
import type { TraceHop } from "../../model/diagnostics/trace.ts"
import { newFault } from "./fault.ts"
import { withFaults } from "./trace-faults.ts"

const LOSS = newFault({ kind: "link", of: "workloads", groups: [["r1"], ["r2"]], source: "command", lossPercent: 1 })

test.each([
  ["the packet does not reach eth0", "lab_fault"],
  ["in r1, the policy of chain FORWARD in table ip filter drops icmp 10.1.0.2 > 10.2.0.2", "trace_dropped"],
  ["r2 does not have 10.2.0.2 and does not forward: net.ipv4.ip_forward is 0", "trace_dropped"],
  ["rp_filter of r2 drops packets from 10.1.0.2 at eth1: it has no route back", "trace_dropped"],
])("a lossy leg does not hide a router's own cause: %s", (detail, code) => {
  const hop = { node: "n1", at: "eth0", ok: false, code: "trace_dropped", detail, leg: "r1 > r2 on wire" } as TraceHop
  const view = withFaults({ from: "pc1", to: "pc2", ok: false, hops: [hop], warnings: [] }, [LOSS], new Catalog())
  expect([view.hops[0]!.code, view.warnings.length]).toEqual([code, 1])
})
