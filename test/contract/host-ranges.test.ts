/** When a node reports the addresses that its host uses. */
import { expect, mock, test } from "bun:test"
import { silentLog } from "../../src/base/log.ts"
import { rangeOf } from "../../src/model/addresses/address-ranges.ts"
import type { ChangeBatch, ClusterState } from "../../src/model/cluster-state.ts"
import { HostRanges } from "../../src/agent/underlay/host-ranges.ts"
import { PassingClock } from "./cluster-harness.ts"

/** Starts the reporter of a server in a cluster of `size` nodes, on a host with the route 10.1.0.0/16. */
async function started({ version = "0.6.0", size = 1 } = {}) {
  const clock = new PassingClock()
  const routes = ["10.1.0.0/16", "0.0.0.0/1", "fd00::/8"]
  const server = { role: "server", state: "member", version, tenants: null as string[] | null }
  const nodes = new Map(Array.from({ length: size }, (_, n) => [`n${n}`, server]))
  const reportRanges = mock(async (_: { ranges: unknown }) => ({ revision: 1 }))
  const call = mock(async (_: readonly string[], ..._rest: unknown[]) => new Map())
  const routedPrefixes = mock(() => routes)
  const reporter = new HostRanges({
    nodeId: "n0",
    clusterState: { nodes } as unknown as ClusterState,
    clock,
    log: silentLog,
    cluster: { reportRanges },
    kernel: { routedPrefixes },
    requests: { call, handle: () => {} },
    reservedSubnets: async () => [],
  })
  reporter.start()
  await clock.pass(5_000)
  const reports = () => reportRanges.mock.calls.map(([{ ranges }]) => ranges)
  return { reporter, clock, routes, nodes, server, reportRanges, reports, call, routedPrefixes }
}

const FIRST = [rangeOf("10.1.0.0/16")]

test("a node reports at its start and after a change, and never the same twice", async () => {
  const { reporter, clock, routes, reports } = await started()
  routes.push("fd7a:115c:a1e0::/48")
  reporter.mayHaveChanged()
  await clock.pass(5_000)
  const soon = reports()
  await clock.pass(180_000)
  expect(soon).toEqual([FIRST, [...FIRST, rangeOf("fd7a:115c:a1e0::/48")]])
  expect(reports()).toEqual(soon)
})

test("a report is repeated after a snapshot, and until it has succeeded", async () => {
  const { reporter, clock, reportRanges, reports } = await started()
  reportRanges.mockRejectedValueOnce(new Error("no leader"))
  reporter.applyBatch({ snapshot: true, changes: [] } as unknown as ChangeBatch)
  await clock.pass(5_000)
  await clock.pass(60_000)
  expect(reports()).toEqual([FIRST, FIRST, FIRST])
})

test("a large routing table is read seldom, and a change of it is reported as soon as it may be read", async () => {
  const { reporter, clock, reports, routedPrefixes } = await started()
  const table = Array.from({ length: 30_000 }, (_, n) => `11.${n >> 8}.${n & 255}.0/24`)
  routedPrefixes.mockImplementation(() => {
    clock.advance(500)
    return table
  })
  reporter.mayHaveChanged()
  await clock.pass(2_000)
  table.push("10.2.0.0/16")
  reporter.mayHaveChanged()
  await clock.pass(10_000)
  const early = routedPrefixes.mock.calls.length
  await clock.pass(10_000)
  expect({ early, last: reports().at(-1) }).toEqual({ early: 2, last: [rangeOf("10.2.0.0/16")] })
})

test("the routes of an idle host are read once", async () => {
  const { clock, routedPrefixes } = await started()
  await clock.pass(180_000)
  expect(routedPrefixes).toHaveBeenCalledTimes(1)
})

test.each([
  [32, 32],
  [1_000, 1],
])("in a cluster of %d nodes, a creation asks %d", async (size, asked) => {
  const { reporter, call } = await started({ size })
  await reporter.refresh()
  expect(call.mock.calls[0]![0]).toHaveLength(asked)
})

test("a tenant's creation asks only the nodes that may run the tenant, within the tenant's share", async () => {
  const { reporter, nodes, server, call } = await started()
  for (const tenant of ["acme", "beta"]) nodes.set(`of-${tenant}`, { ...server, role: "client", tenants: [tenant] })
  await reporter.refresh({ tenant: "acme", share: "acme" })
  expect(call).toHaveBeenCalledWith(["n0", "of-acme"], "reportRanges", null, expect.objectContaining({ share: "acme" }))
})
