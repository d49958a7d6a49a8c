import { afterEach, expect, spyOn, test } from "bun:test"
import { mkdtempSync, rmSync } from "node:fs"
import { tmpdir } from "node:os"
import { join } from "node:path"
import { StateFiles } from "../../../agent/host/state-file.ts"
import { silentLog } from "../../../base/log.ts"
import { ManualClock } from "../../../base/manual-clock.ts"
import { OwnedTable } from "../../../kernel/tables/owned-table.ts"
import { ClusterState } from "../../../model/cluster-state.ts"
import { NODE_1 } from "../../../overlay/fixture.ts"
import { DnsRedirects } from "./dns-redirects.ts"
import { listenerTables } from "./dns-tables.ts"

let cleanup = new DisposableStack()
afterEach(() => {
  cleanup.dispose()
  cleanup = new DisposableStack()
})

/** Sets up a `DnsRedirects` with one container that has one `ovl_dns` table, and spies on its reads and writes. */
function redirected(rulesVersion: number | null) {
  const clock = new ManualClock()
  const dataDir = mkdtempSync(join(tmpdir(), "ovl-redirects-"))
  cleanup.defer(() => rmSync(dataDir, { recursive: true }))
  const state = { rulesVersion }
  const reads = cleanup.use(spyOn(OwnedTable.prototype, "matches").mockReturnValue(true))
  const writes = cleanup.use(spyOn(OwnedTable.prototype, "ensure").mockReturnValue(true))
  const redirects = new DnsRedirects({
    nodeId: NODE_1,
    clusterState: new ClusterState(),
    clock,
    log: silentLog,
    stateFiles: new StateFiles(dataDir, clock, silentLog),
    kernel: { identify: () => "4:1", rulesVersion: () => state.rulesVersion },
  })
  redirects.toListener("/run/netns/c1", { tables: () => listenerTables(["127.0.0.11"]).slice(0, 1), onWritten() {} })
  writes.mockClear()
  const readsWithin = (ms: number) => {
    reads.mockClear()
    clock.advance(ms)
    return reads.mock.calls.length
  }
  return { redirects, state, reads, writes, readsWithin }
}

test("a container's tables are read again only after a notification or a change of the cluster state", () => {
  const { redirects, state, readsWithin } = redirected(1)
  expect(readsWithin(60_000)).toBe(1)
  state.rulesVersion = 2
  expect([readsWithin(1_000), readsWithin(60_000)]).toEqual([1, 0])
  redirects.applyBatch({ revision: 1, snapshot: true, changes: [] })
  expect([readsWithin(1_000), readsWithin(60_000)]).toEqual([1, 0])
})

test("a flushed table is written again at the second check", () => {
  const { state, reads, writes, readsWithin } = redirected(1)
  readsWithin(60_000)
  state.rulesVersion = 2
  reads.mockReturnValue(false)
  readsWithin(2_000)
  expect(writes).toHaveBeenCalledTimes(1)
})

test("without notifications they are read every second", () => {
  expect(redirected(null).readsWithin(60_000)).toBe(60)
})
