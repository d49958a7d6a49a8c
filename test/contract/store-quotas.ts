/** The store's contract: what it counts of tenants, and their quotas of keys. */
import { describe, expect, test } from "bun:test"
import type { KvVerb } from "../../src/store/store.ts"
import { codeOf, type StoreFixture } from "./store-fixture.ts"
import { lock, set, simple, tree } from "./store-verbs.ts"

/** With a name of one letter, a key has 11 bytes. */
const FOLDER = "kv/tenants/a/"
const SESSION = { name: "", node: "n1", behavior: "delete" as const, lockDelayMs: 0, ttl: "", ttlMs: 0, checks: [] }

export function quotaContract(at: StoreFixture): void {
  const usage = async () => Object.values(await at.store.usageOf("a"))
  const sized = (name: string, bytes: number) => set(FOLDER + name, "v".repeat(bytes - 11))
  const write = (maxBytes: number, ...verbs: KvVerb[]) => at.store.kv(verbs, { quotas: new Map([["a", maxBytes]]) })

  describe("keys of tenants", () => {
    test("the usage follows writes, deletions, the end of a session and a restore", async () => {
      await at.store.kv([sized("x", 100), sized("y", 20), set("kv/tenants/ab/x"), set("kv/tenants/a")])
      expect(await usage()).toEqual([2, 120, 0])
      const { chunks } = at.store.exportSnapshot({ areas: ["kv/"] })
      await at.store.createSession({ ...SESSION, id: "s", tenant: "a" })
      await at.store.kv([sized("x", 30), simple("delete", `${FOLDER}y`), lock(`${FOLDER}z`, "s")])
      expect(await usage()).toEqual([2, 42, 1])
      await at.store.destroySession("s")
      expect(await usage()).toEqual([1, 30, 0])
      await at.store.importSnapshot(chunks, { areas: ["kv/"] })
      expect(await usage()).toEqual([2, 120, 0])
      await at.store.kv([tree(FOLDER), sized("n", 15)])
      expect(await usage()).toEqual([1, 15, 0])
    })

    test("a folder's quota counts the keys at any depth below it, and no others", async () => {
      const quotas = new Map([["apps/a/", 100]])
      const put = (name: string, bytes: number) =>
        at.store.kv([set(`kv/apps/a/${name}`, "v".repeat(bytes - `apps/a/${name}`.length))], { quotas })
      await at.store.kv([set("kv/apps/ab/x", "v".repeat(200)), set("kv/apps/x", "v".repeat(200))])
      for (const name of ["x", "deep/er/x", "deep/", "y"]) await put(name, 25)
      expect(await codeOf(put("z", 10))).toContain("quota_exceeded")
      await at.store.kv([tree("kv/apps/a/deep/")])
      expect(await put("z", 50)).toMatchObject({ ok: true })
    })

    test("a write during the first count is counted once", async () => {
      await at.store.kv(Array.from({ length: 3_000 }, (_, n) => set(`${FOLDER}${1_000 + n}`)))
      await Promise.all([usage(), at.store.kv([simple("delete", `${FOLDER}3999`), sized("0", 20), sized("z", 20)])])
      expect(await usage()).toEqual([3_001, 2_999 * 15 + 40, 0])
    })

    test("concurrent writes fill the quota exactly, and whatever does not grow passes above it", async () => {
      await Promise.allSettled([..."abcdefghijkl"].map((name) => write(100, sized(name, 20))))
      expect(await usage()).toEqual([5, 100, 0])
      expect(await codeOf(write(100, sized("a", 21)))).toContain("quota_exceeded")
      await Promise.all([..."abcde"].map((name) => write(10, sized(name, 19))))
      await write(10, simple("delete", `${FOLDER}a`), sized("z", 19), set("kv/tenants/b/x", "v".repeat(200)))
      expect(await usage()).toEqual([5, 95, 0])
    })
  })
}
