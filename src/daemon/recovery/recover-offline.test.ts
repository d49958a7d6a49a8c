/** Tests offline recovery on a real store, with a server that has no quorum because the only other voter never ran. */
import { afterEach, beforeEach, expect, test } from "bun:test"
import { mkdtempSync, rmSync } from "node:fs"
import { tmpdir } from "node:os"
import { join } from "node:path"
import { type Identity, loadIdentity, saveIdentity } from "../../agent/host/identity.ts"
import { silentLog } from "../../base/log.ts"
import { systemClock, systemRandom } from "../../linux/runtime/system-clock.ts"
import type { NodeRecord } from "../../model/nodes/node.ts"
import { createClusterIfNew } from "../../cluster/bootstrap.ts"
import { put } from "../../cluster/records.ts"
import { openEmbeddedStore } from "../../store/open.ts"
import { recoverOffline } from "./recover-offline.ts"
import { recordKey } from "../../model/resources.ts"

const SELF = "a".repeat(64)
const LOST = "b".repeat(64)
const where = { clock: systemClock, random: systemRandom, log: silentLog }

let dataDir: string
beforeEach(() => {
  dataDir = mkdtempSync(join(tmpdir(), `ovl-recover-${process.pid}-`))
})
afterEach(() => rmSync(dataDir, { recursive: true }))

function open(joined: boolean) {
  return openEmbeddedStore({ ...where, dir: dataDir, self: SELF, joined })
}

/** Creates a cluster of two voters whose second voter never answers, so that nothing can be committed any more. */
async function loseQuorum(): Promise<void> {
  const { store, replication } = await open(false)
  const self = { id: SELF, name: "s1", address: "192.168.1.51", peerAddress: "192.168.1.51:8300" }
  const facts = { version: "1", underlayMtu: 1500, bootId: "b" }
  await createClusterIfNew(store, { ...where, kvPrefix: "ovl", self: { ...self, ...facts } })
  const other: NodeRecord = {
    ...facts,
    id: LOST,
    name: "s2",
    address: "192.168.1.52",
    peerAddress: "192.168.1.52:8300",
    role: "server",
    voter: true,
    state: "member",
    joined: "2026-01-01T00:00:00Z",
  }
  await store.transact({
    operations: [put(recordKey("nodes", LOST), other), { op: "put", key: "kv/a", value: new Uint8Array([7]) }],
  })
  await replication.addLearner(LOST)
  await replication.promote(LOST)
  await store.close()
  const identity: Identity = {
    format: 1,
    nodeId: SELF,
    name: "s1",
    role: "server",
    clusterId: "c",
    recoveryEpoch: 0,
    kvPrefix: "ovl",
    address: "192.168.1.51",
    servers: [],
    certPem: "",
    keyPem: "",
    caPem: "",
  }
  saveIdentity(dataDir, identity)
}

test("recovery of a store without a majority: preview, then recover with all data", async () => {
  await loseQuorum()
  const preview = await recoverOffline({ dataDir, confirm: false })
  expect(preview).toMatchObject({ node: "s1", removed: ["s2"], recoveryEpoch: 0, recovered: false })
  expect(preview.lastIndex).toBeGreaterThan(2)
  expect(loadIdentity(dataDir)?.recoveryEpoch).toBe(0)

  expect(await recoverOffline({ dataDir, confirm: true })).toMatchObject({ removed: ["s2"], recovered: true })
  expect(loadIdentity(dataDir)?.recoveryEpoch).toBe(1)

  const { store, replication } = await open(true)
  const { role, members, term } = replication.status()
  expect([role, members.map(({ nodeId, voter }) => `${nodeId[0]} ${voter}`)]).toEqual(["leader", ["a true"]])
  expect(term).toBeGreaterThan(preview.lastTerm)
  expect(store.get("kv/a")?.value).toEqual(new Uint8Array([7]))
  expect(store.get(recordKey("nodes", LOST))).toBe(undefined)
  await store.transact({ operations: [{ op: "put", key: "kv/b", value: new Uint8Array([8]) }] })
  await store.close()
})

test("the data directory of a client is refused", async () => {
  await expect(recoverOffline({ dataDir, confirm: true })).rejects.toMatchObject({ code: "data_missing" })
})
