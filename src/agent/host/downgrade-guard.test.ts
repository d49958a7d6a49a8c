import { afterAll, expect, test } from "bun:test"
import { mkdtempSync, rmSync } from "node:fs"
import { tmpdir } from "node:os"
import { join } from "node:path"
import { silentLog } from "../../base/log.ts"
import { ManualClock } from "../../base/manual-clock.ts"
import { ClusterState, type Change } from "../../model/cluster-state.ts"
import { serviceRecord } from "../../model/services/fixture.ts"
import { NODE_1, nodeRecord, RED } from "../../overlay/fixture.ts"
import { downgradeGuard } from "./downgrade-guard.ts"
import { hasMark, type Identity } from "./identity.ts"

const dataDir = mkdtempSync(join(tmpdir(), "ovl-guard-"))
afterAll(() => rmSync(dataDir, { recursive: true }))

const tenant = { id: "acme", name: "acme", maxNetworks: 1, maxEndpoints: null, created: "" }
const service = serviceRecord(1, RED)
const node = nodeRecord(NODE_1, "192.0.2.1")

test.each([
  ["a quota of services", "tenant", tenant, { ...tenant, maxServices: 1 }],
  ["a quota of keys", "tenant", tenant, { ...tenant, maxKvBytes: 1 }],
  ["a service with affinity", "service", service, { ...service, affinity: "client-ip" }],
  ["a drained node", "node", node, { ...node, drained: true }],
  ["a rotation", "rotation", null, { id: "authority" }],
])("version 0.3 is kept off the data directory while there is %s", (_what, type, known, newer) => {
  const clusterState = new ClusterState()
  const identity = { format: 1 } as Identity
  const options = { dataDir, identity, clusterState, store: null, clock: new ManualClock(), log: silentLog }
  const guard = downgradeGuard({ ...options, hasRegistrations: () => false })
  const marked = [known, newer, known, newer, null].map((value, at) => {
    const batch = { revision: at + 1, snapshot: at === 0, changes: [{ type, id: newer.id, value } as Change] }
    clusterState.apply(batch)
    guard.applyBatch!(batch, "cluster")
    const isListed = guard.newerUses().some(({ needs }) => needs === "0.4.0")
    expect(isListed).toBe(hasMark(identity, "newerRecords"))
    return isListed
  })
  expect(marked).toEqual([false, true, false, true, false])
})
