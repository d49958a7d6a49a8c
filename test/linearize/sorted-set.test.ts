import { expect, test } from "bun:test"
import { has, isSubsetOf, minus, plus } from "./sorted-set.ts"

test("numbers are added and removed in order, without changing the original", () => {
  const set = [1, 4]
  expect(plus(set, 3)).toEqual([1, 3, 4])
  expect(plus(set, 5)).toEqual([1, 4, 5])
  expect(plus(set, 4)).toBe(set)
  expect(plus([], 3)).toEqual([3])
  expect(minus(set, 1)).toEqual([4])
  expect(minus(set, 3)).toBe(set)
  expect(set).toEqual([1, 4])
  expect([has(set, 4), has(set, 2)]).toEqual([true, false])
})

test("subsets are recognised", () => {
  expect(isSubsetOf([], [])).toBe(true)
  expect(isSubsetOf([2, 5], [1, 2, 3, 5])).toBe(true)
  expect(isSubsetOf([2, 5], [2, 4])).toBe(false)
  expect(isSubsetOf([2, 5], [5, 6])).toBe(false)
  expect(isSubsetOf([1, 2], [1])).toBe(false)
})
