/** How often, and when, the use of a token is written to the store. */
import { afterEach, beforeEach, expect, test } from "bun:test"
import { TOKEN_USE_INTERVAL_MS } from "../../src/cluster/nodes/token-uses.ts"
import { silentLog } from "../../src/base/log.ts"
import { openCluster } from "../../src/cluster/local-cluster.ts"
import { systemRandom } from "../../src/linux/runtime/system-clock.ts"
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
  expect(stored()).toMatchObject({ lastUsed: null })
})

test("a use without a leader is written when there is one again", async () => {
  const time = now()
  h.replication.leader = null
  await use()
  await h.clock.pass(60_000)
  expect(stored()).toMatchObject({ lastUsed: null })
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

/** Uses the token on a server without a leader, and stops that server. Returns a function that starts it again. */
async function useAndStop(...pausesMs: number[]) {
  let saved: Record<string, string> | null = null
  const start = () =>
    openCluster({
      ...h,
      random: systemRandom,
      log: silentLog,
      self: SERVER_ID,
      openUsesFile: (content) => {
        const save = () => {
          saved = content()
        }
        return { load: () => saved, changed: save, close() {} }
      },
    })
  h.replication.leader = null
  const server = start()
  for (const pauseMs of pausesMs) {
    await h.clock.pass(pauseMs)
    await server.checkToken({ token: created.token })
  }
  server.close()
  h.replication.leader = SERVER_ID
  return async () => {
    const restarted = start()
    await h.clock.pass(60_000)
    restarted.close()
    return { lastUsed: stored()?.lastUsed, saved }
  }
}

test("the last use without a leader outlasts a restart of the server", async () => {
  const restart = await useAndStop(0, TOKEN_USE_INTERVAL_MS)
  const lastUsed = now()
  expect(await restart()).toEqual({ lastUsed, saved: null })
})

test("a use from before a restart does not replace a later one", async () => {
  const restart = await useAndStop(0)
  await h.clock.pass(2 * TOKEN_USE_INTERVAL_MS)
  const lastUsed = now()
  await use()
  await h.clock.pass(0)
  expect(await restart()).toEqual({ lastUsed, saved: null })
})
