import { expect, test } from "bun:test"
import { SharedTasks } from "./keyed-queue.ts"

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
