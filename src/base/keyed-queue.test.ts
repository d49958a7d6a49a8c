import { expect, test } from "bun:test"
import { KeyedQueue, SharedTasks } from "./keyed-queue.ts"

test("a lock holds the key's later tasks back until it is released", async () => {
  const queue = new KeyedQueue()
  const order: string[] = []
  const unlock = await queue.lock("a")
  const later = queue.run("a", async () => order.push("later"))
  await queue.run("b", async () => order.push("other key"))
  order.push("released")
  unlock()
  await later
  expect(order).toEqual(["other key", "released", "later"])
})

test("a running task is shared by its key, and started again after a result or an error", async () => {
  const tasks = new SharedTasks<number>()
  let started = 0
  const count = async () => ++started
  const results = [tasks.run("a", count), tasks.run("a", count), tasks.run("b", count)]
  expect(tasks.size).toBe(2)
  expect(await Promise.all(results)).toEqual([1, 1, 2])
  await expect(tasks.run("a", () => Promise.reject(new Error("refused")))).rejects.toThrow("refused")
  expect(await tasks.run("a", count)).toBe(3)
  expect(tasks.size).toBe(0)
})
