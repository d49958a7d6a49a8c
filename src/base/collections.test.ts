import { expect, test } from "bun:test"
import { addToGroup, deleteFromGroup, keepOnly, partitionPoint } from "./collections.ts"

test("keepOnly deletes the other keys", () => {
  const entries = new Map(Object.entries({ a: 1, b: 2, c: 3 }))
  keepOnly(entries, new Set(["b", "d"]))
  expect([...entries]).toEqual([["b", 2]])
})

test("a group exists until its last value is deleted", () => {
  const groups = new Map<string, Set<number>>()
  for (const value of [1, 2]) addToGroup(groups, "a", value)
  deleteFromGroup(groups, "a", 1)
  expect([...groups]).toEqual([["a", new Set([2])]])
  deleteFromGroup(groups, "a", 2)
  expect([...groups]).toEqual([])
})

test("partitionPoint finds the first item that is not before the bound", () => {
  const indexOf = (bound: number) => partitionPoint([1, 3, 3, 5], (item) => item < bound)
  expect([0, 3, 4, 6].map(indexOf)).toEqual([0, 1, 3, 4])
})
