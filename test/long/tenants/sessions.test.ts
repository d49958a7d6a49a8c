/** The limit of sessions, which takes a full store to reach. */
import { expect, test } from "bun:test"
import { SESSIONS_MAX } from "../../../src/store/limits.ts"
import { inspectSnapshot } from "../../../src/store/snapshot/check.ts"
import { World } from "../../contract/api-tenants-world.ts"

const SESSION = { name: "", node: "", behavior: "release" as const, lockDelayMs: 0, ttl: "", ttlMs: 0, checks: [] }

test("a tenant that has all sessions leaves the others their share, and a snapshot holds them", async () => {
  const world = await World.open({})
  try {
    const { store } = world.fixture
    for (let count = store.sessions().length; count < SESSIONS_MAX; count += 1_000) {
      const ids = Array.from({ length: Math.min(1_000, SESSIONS_MAX - count) }, (_, at) => `s${count + at}`)
      await Promise.all(ids.map((id) => store.createSession({ ...SESSION, id, tenant: "acme" })))
    }
    const create = async (tenant: string) =>
      (await world.send("socket", { method: "PUT", target: `/v1/session/create?tenant=${tenant}` })).status
    expect([await create("acme"), await create("beta"), await create("default")]).toEqual([500, 200, 200])
    const { sessions } = await inspectSnapshot(store.exportSnapshot({ areas: ["kv/"] }).chunks)
    expect(sessions).toBe(SESSIONS_MAX + 2)
  } finally {
    await world.fixture.close()
  }
}, 120_000)
