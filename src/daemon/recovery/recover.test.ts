import { afterEach, beforeEach, expect, spyOn, test } from "bun:test"
import { mkdtempSync, rmSync } from "node:fs"
import { tmpdir } from "node:os"
import { join } from "node:path"
import { type Identity, loadIdentity, saveIdentity } from "../../agent/host/identity.ts"
import { OvlError } from "../../base/errors.ts"
import { silentLog } from "../../base/log.ts"
import { dataDisk, writeNow } from "../../linux/files/disk-thread.ts"
import { systemClock, systemRandom } from "../../linux/runtime/system-clock.ts"
import { createClusterIfNew } from "../../cluster/bootstrap.ts"
import { type LocalCluster, openCluster } from "../../cluster/local-cluster.ts"
import { FakeReplication } from "../../cluster/servers/replication-fake.ts"
import { openMemoryStore } from "../../store/open-memory.ts"
import { finishRecovery, recoverAlone } from "./recover.ts"

const SELF = "a".repeat(64)

let dataDir: string
let cluster: LocalCluster
let replication: FakeReplication
let identity: Identity
let reportedEpochs: number[]

beforeEach(async () => {
  dataDir = mkdtempSync(join(tmpdir(), `ovl-recover-${process.pid}-`))
  const where = { clock: systemClock, random: systemRandom }
  const store = openMemoryStore({ clock: systemClock })
  const self = { id: SELF, name: "s1", address: "192.168.1.51", peerAddress: "192.168.1.51:8300" }
  const facts = { version: "1", underlayMtu: 1500, bootId: "b" }
  await createClusterIfNew(store, { ...where, kvPrefix: "ovl", self: { ...self, ...facts } })
  replication = new FakeReplication(SELF)
  cluster = openCluster({ store, replication, ...where, log: silentLog, self: SELF })
  const pem = { certPem: "", keyPem: "", caPem: "" }
  const known = { nodeId: SELF, name: "s1", role: "server", address: self.address, servers: [] } as const
  identity = { format: 1, ...known, servers: [], clusterId: "c", recoveryEpoch: 0, kvPrefix: "ovl", ...pem }
  saveIdentity(dataDir, identity)
  reportedEpochs = []
  replication.members.set("b".repeat(64), {
    voter: true,
    progress: { match: 0, lag: 0, state: "probe", lastContactMs: null },
  })
})
afterEach(() => {
  cluster.close()
  rmSync(dataDir, { recursive: true })
})

const recover = () =>
  recoverAlone({ identity, dataDir, cluster, replication, onEpoch: (to) => void reportedEpochs.push(to) })
const epochs = () => [loadIdentity(dataDir)?.recoveryEpoch, cluster.recoveryPreview().recoveryEpoch]

test("recovery increments both epochs and leaves a single member", async () => {
  replication.leader = null
  expect(await recover()).toMatchObject({ recovered: true, recoveryEpoch: 0 })
  expect([epochs(), reportedEpochs, [...replication.members.keys()]]).toEqual([[1, 1], [1], [SELF]])
})

test("recovery is refused while a leader is known", async () => {
  await expect(recover()).rejects.toMatchObject({ code: "quorum_not_lost", kind: "conflict" })
  expect([epochs(), reportedEpochs, replication.asked]).toEqual([[0, 0], [], []])
})

test("a failed recovery restores the node's epoch", async () => {
  replication.leader = null
  replication.recoverAlone = () => Promise.reject(new OvlError("store_failed", "cannot write: no"))
  await expect(recover()).rejects.toMatchObject({ code: "store_failed" })
  expect([epochs(), reportedEpochs]).toEqual([
    [0, 0],
    [1, 0],
  ])
})

test("a write that fails after its rename leaves the former epoch on disk", async () => {
  replication.leader = null
  using _ = spyOn(dataDisk, "write").mockImplementationOnce((write) => {
    writeNow(write)
    throw new Error("EIO")
  })
  await expect(recover()).rejects.toThrow("cannot use")
  expect(epochs()).toEqual([0, 0])
})

test("an interrupted recovery is completed by the next start or by repeating it", async () => {
  identity.recoveryEpoch = 1
  saveIdentity(dataDir, identity)
  // Another server is still in the Raft configuration, so the recovery has not made this server the only voter yet, and
  // must not be completed.
  await finishRecovery({ identity, cluster, replication })
  expect(epochs()).toEqual([1, 0])
  replication.members.delete("b".repeat(64))
  await finishRecovery({ identity, cluster, replication })
  expect(epochs()).toEqual([1, 1])
})
