/** The store's contract: the verbs of Consul's transactions, alone and combined. */
import { describe, expect, test } from "bun:test"
import type { KvVerb } from "../../src/store/store.ts"
import { codeOf, put, show, type StoreFixture } from "./store-fixture.ts"

const bytes = (text: string): Uint8Array => new TextEncoder().encode(text)
const LOCK_FLAG = 3304740253564472344n

export const set = (key: string, value = "v", flags = 0n): KvVerb => ({ verb: "set", key, value: bytes(value), flags })
export const cas = (key: string, index: number, value = "v"): KvVerb => {
  return { verb: "cas", key, value: bytes(value), flags: 0n, index }
}
export const lock = (key: string, session: string, value = "v", flags = 0n): KvVerb => {
  return { verb: "lock", key, value: bytes(value), flags, session }
}
export const unlock = (key: string, session: string, value = "v"): KvVerb => {
  return { verb: "unlock", key, value: bytes(value), flags: 0n, session }
}
export const simple = (
  verb: "delete" | "get" | "get-or-empty" | "get-tree" | "check-not-exists",
  key: string,
): KvVerb => {
  return { verb, key }
}
export const indexed = (verb: "delete-cas" | "check-index", key: string, index: number): KvVerb => ({
  verb,
  key,
  index,
})
export const tree = (key: string, except?: string[]): KvVerb => ({ verb: "delete-tree", key, except })
export const held = (key: string, session: string): KvVerb => ({ verb: "check-session", key, session })

export function verbContract(at: StoreFixture): void {
  /** `yes @rev`, or the codes of the problems. */
  const runVerbs = async (...verbs: KvVerb[]): Promise<string> => {
    const result = await at.store.kv(verbs)
    return result.ok ? `yes @${result.revision}` : result.problems.map(({ code }) => code).join(" ")
  }
  const problems = async (...verbs: KvVerb[]): Promise<string[]> => {
    const result = await at.store.kv(verbs, { root: "kv/" })
    return result.ok ? [] : result.problems.map(({ index, what }) => `${index}: ${what}`)
  }
  const seen = (key: string): string => {
    const entry = at.store.get(key)
    return entry ? `${show(entry)} since ${entry.createRevision} locks ${entry.lockIndex}` : "none"
  }

  describe("single verbs", () => {
    test("set creates and changes a key; the same value is no change", async () => {
      expect(await runVerbs(set("a", "1", LOCK_FLAG))).toBe("yes @1")
      expect(await runVerbs(set("a", "1", LOCK_FLAG))).toBe("yes @1")
      expect(await runVerbs(set("a", "1"))).toBe("yes @2")
      expect(await runVerbs(set("a", ""))).toBe("yes @3")
      expect(seen("a")).toBe("a= @3 since 1 locks 0")
    })

    test("cas with 0 only creates, with an index only replaces that state", async () => {
      expect(await runVerbs(cas("a", 5))).toBe("stale")
      expect(await runVerbs(cas("a", 0, "1"))).toBe("yes @1")
      expect(await runVerbs(cas("a", 0, "2"))).toBe("stale")
      expect(await runVerbs(cas("a", 1, "1"))).toBe("yes @1")
      expect(await runVerbs(cas("a", 1, "2"))).toBe("yes @2")
      expect(await runVerbs(cas("a", 1, "3"))).toBe("stale")
      expect(seen("a")).toBe("a=2 @2 since 1 locks 0")
    })

    test("delete always succeeds, and creates a revision only if the key existed", async () => {
      expect(await runVerbs(simple("delete", "a"))).toBe("yes @0")
      await runVerbs(set("a"))
      expect(await runVerbs(simple("delete", "a"))).toBe("yes @2")
      expect(at.store.lastChange("a")).toBe(2)
    })

    test("delete-cas succeeds if the key is missing or has the index", async () => {
      expect(await runVerbs(indexed("delete-cas", "a", 7))).toBe("yes @0")
      await runVerbs(set("a"))
      expect(await runVerbs(indexed("delete-cas", "a", 0))).toBe("stale")
      expect(await runVerbs(indexed("delete-cas", "a", 2))).toBe("stale")
      expect(await runVerbs(indexed("delete-cas", "a", 1))).toBe("yes @2")
      expect(seen("a")).toBe("none")
    })

    test("delete-tree deletes a byte prefix, except its exceptions", async () => {
      await runVerbs(...["f/a", "f/keep/x", "f/keep/y", "f/z", "fa", "g"].map((key) => set(key)))
      expect(await runVerbs(tree("f", ["f/keep/"]))).toBe("yes @2")
      expect(at.listed("")).toEqual(["f/keep/x", "f/keep/y", "g"])
      expect(await runVerbs(tree("none"))).toBe("yes @2")
      expect(await runVerbs(tree(""))).toBe("yes @3")
      expect(at.listed("")).toEqual([])
    })
  })

  describe("locks", () => {
    const open = (id: string) =>
      at.store.createSession({
        id,
        name: "",
        node: "n1",
        behavior: "release",
        lockDelayMs: 0,
        ttl: "",
        ttlMs: 0,
        checks: [],
      })

    test("a key can be locked by one session, which can lock it again", async () => {
      await open("s")
      await open("t")
      expect(await runVerbs(lock("a", "s", "1", LOCK_FLAG))).toBe("yes @3")
      expect(await runVerbs(lock("a", "t", "2"))).toBe("held")
      expect(seen("a")).toBe(`a=1 @3 flags ${LOCK_FLAG} lease s since 3 locks 1`)
      expect(await runVerbs(lock("a", "s", "1", LOCK_FLAG))).toBe("yes @3")
      expect(await runVerbs(lock("a", "s", "3"))).toBe("yes @4")
      expect(seen("a")).toBe("a=3 @4 lease s since 3 locks 1")
    })

    test("a plain write keeps the session and resets the lock index", async () => {
      await open("s")
      await runVerbs(lock("a", "s", "1"))
      expect(await runVerbs(set("a", "1"))).toBe("yes @3")
      expect(seen("a")).toBe("a=1 @3 lease s since 2 locks 0")
      expect(await runVerbs(cas("a", 3, "2"))).toBe("yes @4")
      expect(seen("a")).toBe("a=2 @4 lease s since 2 locks 0")
      expect(await runVerbs(unlock("a", "s", "2"))).toBe("yes @5")
      expect(await runVerbs(lock("a", "s", "2"))).toBe("yes @6")
      expect(seen("a")).toBe("a=2 @6 lease s since 2 locks 1")
    })

    test("only the session that holds a key can unlock it, which also writes the value", async () => {
      await open("s")
      expect(await runVerbs(unlock("a", "s"))).toBe("not_held")
      await runVerbs(lock("a", "s", "1"))
      expect(await runVerbs(unlock("a", "t"))).toBe("not_held")
      expect(await runVerbs(unlock("a", "s", "2"))).toBe("yes @3")
      expect(seen("a")).toBe("a=2 @3 since 2 locks 1")
      expect(await runVerbs(unlock("a", "s", "2"))).toBe("not_held")
      expect(await runVerbs(lock("a", "s", "2"))).toBe("yes @4")
      expect(seen("a")).toBe("a=2 @4 lease s since 2 locks 2")
    })

    test("a lock requires an existing session", async () => {
      await at.store.grantLease("lease", 1_000)
      expect(await runVerbs(lock("a", ""))).toBe("session_missing")
      expect(await runVerbs(unlock("a", ""))).toBe("session_missing")
      expect(await runVerbs(lock("a", "s"))).toBe("session_unknown")
      expect(await runVerbs(lock("a", "lease"))).toBe("session_unknown")
      expect(at.store.revision).toBe(1)
    })

    test("any client can delete a locked key", async () => {
      await open("s")
      await open("t")
      await runVerbs(lock("a", "s"))
      expect(await runVerbs(simple("delete", "a"))).toBe("yes @4")
      expect(await runVerbs(lock("a", "t"))).toBe("yes @5")
      await at.store.destroySession("s")
      expect(seen("a")).toBe("a=v @5 lease t since 5 locks 1")
    })
  })

  describe("transactions of verbs", () => {
    test("see the effects of earlier verbs, and have one revision", async () => {
      await runVerbs(set("k/old", "0"))
      const result = await at.store.kv([
        set("k/a", "1"),
        simple("get", "k/a"),
        cas("k/a", 2, "2"),
        simple("check-not-exists", "k/b"),
        set("k/b", "1"),
        simple("delete", "k/b"),
        simple("get-or-empty", "k/b"),
        indexed("check-index", "k/a", 2),
        held("k/a", ""),
        simple("get-tree", "k/"),
        tree("k/o"),
        simple("get-tree", "k/"),
        indexed("delete-cas", "k/a", 2),
        set("k/a", "3"),
      ])
      if (!result.ok) throw new Error(JSON.stringify(result.problems))
      const lines = result.results.map(({ index, entry }) => `${index} ${show(entry)} since ${entry.createRevision}`)
      expect(lines).toEqual([
        "0 k/a= @2 since 2",
        "1 k/a=1 @2 since 2",
        "2 k/a= @2 since 2",
        "4 k/b= @2 since 2",
        "6 k/b= @0 since 0",
        "7 k/a= @2 since 2",
        "8 k/a= @2 since 2",
        "9 k/a=2 @2 since 2",
        "9 k/old=0 @1 since 1",
        "11 k/a=2 @2 since 2",
        "13 k/a= @2 since 2",
      ])
      expect(result.revision).toBe(2)
      expect(at.store.range("").entries.map(show)).toEqual(["k/a=3 @2"])
    })

    test("deleting and setting a key in one transaction creates a new key", async () => {
      await runVerbs(set("k/a", "1"), set("k/b", "1"))
      const again = await at.store.kv([
        tree("k/", ["k/b"]),
        simple("get-or-empty", "k/a"),
        set("k/a", "1"),
        set("k/b", "1"),
      ])
      expect(again.ok && again.results.map(({ entry }) => entry.modRevision)).toEqual([0, 2, 1])
      expect(at.store.range("").entries.map(({ createRevision }) => createRevision)).toEqual([2, 1])
    })

    test("if one verb fails, nothing is done and all failures are reported", async () => {
      await at.store.createSession({
        id: "s",
        name: "",
        node: "n",
        behavior: "release",
        lockDelayMs: 0,
        ttl: "",
        ttlMs: 0,
        checks: [],
      })
      await runVerbs(lock("kv/held", "s"), set("kv/a", "1"), set('kv/q"u\\o', "1"))
      const { revision } = at.store
      const found = await problems(
        set("kv/new"),
        cas("kv/a", 1, "2"),
        indexed("delete-cas", "kv/a", 1),
        lock("kv/held", "t"),
        unlock("kv/a", "s"),
        simple("get", "kv/none"),
        simple("check-not-exists", "kv/a"),
        held("kv/none", "s"),
        held("kv/held", "u"),
        held("kv/a", "u"),
        indexed("check-index", "kv/none", 2),
        indexed("check-index", "kv/a", 3),
        lock("kv/a", ""),
        unlock("kv/a", "x"),
        indexed("delete-cas", 'kv/q"u\\o', 9),
        simple("get", "kv/new"),
        tree("kv/"),
        simple("get", "kv/new"),
      )
      expect(found).toEqual([
        `1: failed to set key "a", index is stale`,
        `2: failed to delete key "a", index is stale`,
        `3: invalid session "t"`,
        `4: failed to unlock key "a", lock isn't held, or is held by another session`,
        `5: key "none" doesn't exist`,
        `6: key "a" exists`,
        `7: failed to check session, key "none" doesn't exist`,
        `8: failed session check for key "held", current session "s" != "u"`,
        `9: failed session check for key "a", current session "" != "u"`,
        `10: failed to check index, key "none" doesn't exist`,
        `11: failed index check for key "a", current modify index 2 != 3`,
        "12: missing session",
        `13: failed to unlock key "a", lock isn't held, or is held by another session`,
        `14: failed to delete key "q\\"u\\\\o", index is stale`,
        `17: key "new" doesn't exist`,
      ])
      expect([at.store.revision, at.store.lastChange("kv/new")]).toEqual([revision, 0])
      expect(at.listed("")).toEqual(["kv/a", "kv/held", 'kv/q"u\\o'])
    })

    test("require a key, except delete-tree", async () => {
      expect(await problems(set("kv/"), simple("get", "kv/a"), simple("get-tree", "kv/"))).toEqual([
        "0: Must provide key",
        "2: Must provide key",
      ])
      expect(await problems(tree("kv/"))).toEqual([])
    })

    test("can be read without a commit", async () => {
      await runVerbs(set("a", "1"), set("b", "2"))
      const read = at.store.read([simple("get", "a"), simple("get-tree", "b"), simple("get-or-empty", "c")])
      expect(read.ok && read.results.map(({ entry }) => show(entry))).toEqual(["a=1 @1", "b=2 @1", "c= @0"])
      expect(at.store.read([simple("get", "c")], { root: "" })).toMatchObject({ ok: false, revision: 1 })
      expect(() => at.store.read([set("a")])).toThrow("not a read")
    })

    test("invalid ones are refused", async () => {
      expect(await codeOf(at.store.kv(Array.from({ length: 4_097 }, () => simple("get", "a"))))).toBe(
        "transaction_too_large",
      )
      expect(await codeOf(at.store.kv([set("a", "x".repeat(1_048_577))]))).toBe("value_too_large")
      expect(await codeOf(at.store.kv([set("\u0100")]))).toBe("store_invalid")
      expect(await codeOf(at.store.kv([{ ...set("a"), flags: -1n } as KvVerb]))).toBe("store_invalid")
      expect(at.store.revision).toBe(0)
    })

    test("deleting very many keys is one revision, and reads see all of them until then", async () => {
      const many = 20_000
      for (let i = 0; i < many; i += 2_000)
        await at.act(...Array.from({ length: 2_000 }, (_, j) => put(`kv/${String(i + j).padStart(5, "0")}`)))
      await at.act(put("other"))
      const before = at.store.revision
      const counts = new Set<string>()
      const woken: string[] = []
      at.store.waitFor({ prefix: "kv/1" }, () => woken.push("prefix"))
      const followed = at.watched("kv/")
      let running = true
      let turns = 0
      const deleted = runVerbs(tree("kv/")).finally(() => {
        running = false
      })
      const probe = () => [at.store.get("kv/00000"), at.store.get("kv/19999")].map((entry) => (entry ? 1 : 0)).join("")
      while (running) {
        counts.add(probe())
        turns++
        await new Promise((resolve) => setImmediate(resolve))
      }
      expect(await deleted).toBe(`yes @${before + 1}`)
      if (at.harness.keeps) expect([[...counts], turns > many / 2_048]).toEqual([["11"], true])
      expect([at.listed(""), at.store.lastChange("kv/"), probe()]).toEqual([["other"], before + 1, "00"])
      expect(woken).toEqual(["prefix"])
      expect(followed.lines).toEqual(["compacted"])
      await runVerbs(set("kv/again"))
      expect(at.watched("kv/", before + 1).lines).toEqual([])
    })
  })
}
