import { afterEach, beforeEach, expect, test } from "bun:test"
import { silentLog } from "../../base/log.ts"
import { ManualClock } from "../../base/manual-clock.ts"
import { systemRandom as random } from "../../linux/runtime/system-clock.ts"
import { openMemoryStore } from "../../store/open-memory.ts"
import type { Store } from "../../store/store.ts"
import { createClusterIfNew } from "../bootstrap.ts"
import { type LocalCluster, openCluster } from "../local-cluster.ts"
import { FakeReplication } from "../servers/replication-fake.ts"

const SELF = "a".repeat(64)
const HOUR_MS = 3_600_000

let time: ManualClock
let jumpMs: number
let store: Store
let cluster: LocalCluster
beforeEach(async () => {
  time = new ManualClock()
  jumpMs = 0
  const clock = { now: () => time.now() + jumpMs, monotonic: () => time.monotonic(), after: time.after.bind(time) }
  store = openMemoryStore({ clock })
  const facts = { address: "192.168.1.51", peerAddress: "192.168.1.51:8300", version: "1", underlayMtu: 1500 }
  await createClusterIfNew(store, {
    clock,
    random,
    kvPrefix: "ovl",
    self: { id: SELF, name: "s1", bootId: "b", ...facts },
  })
  cluster = openCluster({ store, replication: new FakeReplication(SELF), clock, random, log: silentLog, self: SELF })
})
afterEach(() => {
  cluster.close()
  return store.close()
})

test("a token is valid again after the clock has jumped ahead and back", async () => {
  const { token } = await cluster.createToken({ ttlMs: HOUR_MS })
  jumpMs = 1_000 * HOUR_MS
  await cluster.createToken({})
  await expect(cluster.checkToken({ token })).rejects.toMatchObject({ code: "token_expired" })
  jumpMs = 0
  expect(await cluster.checkToken({ token })).toMatchObject({ role: "client" })
})

test("a token whose time has really passed is deleted, and a clock that goes back does not revive it", async () => {
  const { token } = await cluster.createToken({ ttlMs: 1_000 })
  time.advance(1_000)
  await cluster.createToken({})
  jumpMs = -HOUR_MS
  await expect(cluster.checkToken({ token })).rejects.toMatchObject({ code: "token_unknown" })
})
