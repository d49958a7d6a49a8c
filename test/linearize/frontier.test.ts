import { expect, test } from "bun:test"
import { Frontier, type Possibility } from "./frontier.ts"
import type { SortedSet } from "./sorted-set.ts"

interface Marks {
  key?: string
  done?: SortedSet
  free?: SortedSet
  used?: SortedSet
}

function possibility({ key = "s", done = [], free = [], used = [] }: Marks): Possibility<string> {
  return { state: key, key, done, free, used, trail: null, base: undefined, kept: true }
}

/** Whether the second is added after the first, and whether the first is then still kept. */
function meet(first: Marks, second: Marks): string {
  const frontier = new Frontier<string>()
  const there = possibility(first)
  frontier.add(there)
  const isAdded = frontier.add(possibility(second))
  expect(frontier.size).toBe([...frontier].length)
  return isAdded ? (there.kept ? "both" : "second") : "first"
}

test("different states are different possibilities", () => {
  expect(meet({ key: "s" }, { key: "t" })).toBe("both")
  expect(meet({ key: "s" }, { key: "s" })).toBe("first")
})

test("the one that used fewer operations of unknown outcome is better", () => {
  expect(meet({ used: [1, 4] }, { used: [4] })).toBe("second")
  expect(meet({ used: [4] }, { used: [1, 4] })).toBe("first")
  expect(meet({ used: [1] }, { used: [4] })).toBe("both")
})

test("a free operation is better than one that took effect, and than one that did not", () => {
  expect(meet({ done: [2] }, { free: [2] })).toBe("second")
  expect(meet({}, { free: [2] })).toBe("second")
  expect(meet({ free: [2] }, { done: [2] })).toBe("first")
  expect(meet({ free: [2] }, {})).toBe("first")
  expect(meet({}, { done: [2] })).toBe("both")
  expect(meet({ done: [1] }, { free: [2] })).toBe("both")
  expect(meet({ done: [1] }, { done: [1], free: [2] })).toBe("second")
})

test("a better possibility replaces all worse ones", () => {
  const frontier = new Frontier<string>()
  for (const index of [1, 2, 3]) frontier.add(possibility({ used: [index] }))
  expect(frontier.size).toBe(3)
  frontier.add(possibility({}))
  expect([...frontier].map(({ used }) => used)).toEqual([[]])
  expect(frontier.size).toBe(1)
})
