/** Stores on a real etcd, each below a prefix of its own. */
import { mkdtempSync, rmSync } from "node:fs"
import { tmpdir } from "node:os"
import { join } from "node:path"
import { silentLog } from "../../src/base/log.ts"
import { openEtcdStore } from "../../src/store/etcd/open.ts"
import { claimPrefix } from "../../src/store/etcd/prefix.ts"
import type { TestEtcd } from "../support/etcd.ts"
import type { StoreHarness } from "./store-fixture.ts"

/** Longer than any stall of a busy machine. */
export const PATIENT_LEASE_SECONDS = 60

/** A single server. With `forgets`, it has an empty local store at each start. */
export function etcdHarness(etcd: TestEtcd, forgets = false): StoreHarness {
  const dir = mkdtempSync(join(tmpdir(), "ovl-store-"))
  const settings = etcd.settings(`/ovl/${crypto.randomUUID()}`)
  const server = { dir, log: silentLog, etcd: settings, clusterId: "c", self: "1".repeat(64) }
  return {
    async open(clock) {
      if (forgets) rmSync(join(dir, "store"), { recursive: true, force: true })
      await claimPrefix(settings, "c", "keep")
      const { store, ready } = await openEtcdStore({ ...server, clock, leaseSeconds: PATIENT_LEASE_SECONDS })
      await ready()
      return store
    },
    keeps: true,
    cleanUp: () => rmSync(dir, { recursive: true }),
  }
}
