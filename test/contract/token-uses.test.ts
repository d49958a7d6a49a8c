/** How often, and when, the use of a token is written to the store. */
import { afterEach, beforeEach, expect, test } from "bun:test"
import { TOKEN_USE_INTERVAL_MS } from "../../src/cluster/nodes/token-uses.ts"
import { readRecord } from "../../src/cluster/records.ts"
import type { TokenCreated } from "../../src/model/nodes/node.ts"
import { openMemoryStore } from "../../src/store/open-memory.ts"
import { type Harness, localHarness, SERVER_ID } from "./cluster-harness.ts"

let h: Harness
let created: TokenCreated

beforeEach(async () => {
  h = await localHarness(async (clock) => openMemoryStore({ clock }))
  created = await h.local.createToken({})
})
afterEach(() => h.close())

const use = () => h.local.checkToken({ token: created.token })
const stored = () => readRecord(h.store, "tokens", created.id)
const now = () => new Date(h.clock.now()).toISOString()

test("a use is written once an hour", async () => {
  const first = now()
  const revision = h.store.revision
  for (let minute = 0; minute < 60; minute++) {
    await Promise.all([use(), use()])
    await h.clock.pass(TOKEN_USE_INTERVAL_MS / 60)
  }
  expect([stored()?.lastUsed, h.store.revision]).toEqual([first, revision + 1])
  await use()
  await h.clock.pass(0)
  expect([stored()?.lastUsed, h.store.revision]).toEqual([now(), revision + 2])
})

test("a wrong secret is no use", async () => {
  await expect(h.local.checkToken({ token: created.token.slice(0, -32) + "A".repeat(32) })).rejects.toThrow("unknown")
  await h.clock.pass(0)
  expect(stored()).not.toHaveProperty("lastUsed")
})

test("a use without a leader is written when there is one again", async () => {
  const time = now()
  h.replication.leader = null
  await use()
  await h.clock.pass(60_000)
  expect(stored()).not.toHaveProperty("lastUsed")
  h.replication.leader = SERVER_ID
  await h.clock.pass(60_000)
  expect(stored()?.lastUsed).toBe(time)
})

test("the write does not bring back a token that another server revokes meanwhile", async () => {
  const transact = h.store.transact.bind(h.store)
  h.store.transact = async (transaction) => {
    await transact({ operations: [{ op: "deletePrefix", prefix: "ovl/tokens/" }] })
    return transact(transaction)
  }
  await use()
  await h.clock.pass(0)
  expect(stored()).toBeUndefined()
})
