import { describe, expect, test } from "bun:test"
import { OvlError } from "../base/errors.ts"
import { DECISION_ATTEMPTS_MAX } from "./transactions.ts"
import { DECISION_QUEUE_MAX_CALLS } from "./limits.ts"
import { systemClock } from "../linux/runtime/system-clock.ts"
import { openMemoryStore } from "../store/open-memory.ts"
import type { Store } from "../store/store.ts"
import { put, readVersioned } from "./records.ts"
import { OptimisticTransactions } from "./transactions.ts"

const open = () => {
  const store = openMemoryStore({ clock: systemClock })
  return { store, decisions: new OptimisticTransactions(store, systemClock) }
}

const increment = (store: ReturnType<typeof open>["store"], seen: number[]) => () => {
  const { value = 0, unchanged } = readVersioned<number>(store, "ovl/n")
  seen.push(value)
  return { compare: [unchanged], operations: [put("ovl/n", value + 1)], result: value + 1 }
}

describe("optimistic transactions", () => {
  test("with a common lock run in turn; others are repeated after a conflict", async () => {
    const { store, decisions } = open()
    const seen: number[] = []
    const queued = await Promise.all([1, 2, 3, 4].map(() => decisions.run(["n"], increment(store, seen))))
    expect(queued.map(({ result }) => result)).toEqual([1, 2, 3, 4])
    expect(seen).toEqual([0, 1, 2, 3])
    const apart = await Promise.all(["a", "b", "c"].map((word) => decisions.run([word], increment(store, seen))))
    expect(apart.map(({ result }) => result).sort()).toEqual([5, 6, 7])
    expect(seen.length).toBeGreaterThan(7)
  })

  test("wait for all their locks, in whatever order these are given", async () => {
    const { store, decisions } = open()
    const seen: number[] = []
    const about = [["a", "b"], ["b", "a"], ["b"], ["a"], ["a", "b"]]
    await Promise.all(about.map((words) => decisions.run(words, increment(store, seen))))
    expect(seen.slice(0, 2)).toEqual([0, 1])
  })

  test("give up after repeated conflicts", async () => {
    const { decisions } = open()
    let tries = 0
    const never = decisions.run(["n"], () => {
      tries++
      return { compare: [{ key: "ovl/n", exists: true }], operations: [put("ovl/n", 1)], result: null }
    })
    await expect(never).rejects.toThrow("too many concurrent changes")
    expect(tries).toBe(DECISION_ATTEMPTS_MAX)
    expect((await decisions.run(["n"], () => ({ compare: [], operations: [], result: 7 }))).result).toBe(7)
  })

  test("repeat a refusal on the newest state, then release their locks", async () => {
    const { store } = open()
    // This barrier simulates a follower that lags: another server's write becomes visible only when the barrier runs.
    const barrier = async () => void (await store.transact({ operations: [put("ovl/x", 1)] }))
    const behind = new Proxy(store, {
      get: (target, property: keyof Store) => {
        const value = target[property]
        if (property === "barrier") return barrier
        return typeof value === "function" ? value.bind(target) : value
      },
    })
    let attempts = 0
    const late = await new OptimisticTransactions(behind, systemClock).run(["n"], () => {
      attempts++
      if (store.get("ovl/x")) return { compare: [], operations: [], result: "now it is there" }
      throw new OvlError("network_not_found", "x: not there")
    })
    expect([late.result, attempts]).toEqual(["now it is there", 2])
    const decisions = new OptimisticTransactions(store, systemClock)
    const refused = decisions.run(["n"], () => {
      throw new OvlError("conflict", "no")
    })
    await expect(refused).rejects.toThrow("no")
    expect((await decisions.run(["n"], () => ({ compare: [], operations: [], result: 7 }))).result).toBe(7)
  })

  test("wait in a bounded queue", async () => {
    const { decisions } = open()
    const { promise, resolve } = Promise.withResolvers<void>()
    const held = Array.from({ length: DECISION_QUEUE_MAX_CALLS }, () => decisions.runExclusive("n", () => promise))
    await expect(decisions.runExclusive("m", () => promise)).rejects.toThrow("too many calls are waiting")
    resolve()
    await Promise.all(held)
    expect(await decisions.runExclusive("m", async () => 1)).toBe(1)
  })
})

test("a transaction that waited for minutes is refused, and the next one runs", async () => {
  let now = 0
  const transactions = new OptimisticTransactions(open().store, { monotonic: () => now })
  const run = () => transactions.run(["n"], () => ({ compare: [], operations: [], result: "done" }))
  const waiting = run()
  now += 120_000
  expect(await waiting.catch((error) => error.code)).toBe("cluster_busy")
  expect((await run()).result).toBe("done")
})
