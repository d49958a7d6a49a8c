import { expect, test } from "bun:test"
import { judgeLocks, type LockAnswer, type LockCall, type LockOperation } from "./lock-model.ts"

const limits = () => ({ maxStates: 10_000, stop: () => false })
const done: LockAnswer = { done: true }
const refused: LockAnswer = { done: false }

function operation(
  op: "acquire" | "release" | "destroy",
  session: string,
  answer: LockAnswer | null,
  at: [number, number],
): LockOperation {
  return { process: session, call: { op, key: "k", session }, answer, invokedAt: at[0], returnedAt: at[1] }
}
const acquire = (session: string, answer: LockAnswer | null, ...at: [number, number]) =>
  operation("acquire", session, answer, at)
const release = (session: string, answer: LockAnswer | null, ...at: [number, number]) =>
  operation("release", session, answer, at)
const destroy = (session: string, ...at: [number, number]) => operation("destroy", session, done, at)
const read = (holder: string | null, ...at: [number, number]): LockOperation => {
  const call: LockCall = { op: "read", key: "k" }
  return { process: "reader", call, answer: { holder }, invokedAt: at[0], returnedAt: at[1] }
}
const violations = (...operations: LockOperation[]) => judgeLocks(operations, limits).length

test("sequential holders pass, whether the first releases or destroys its session", () => {
  expect(
    violations(
      acquire("a", done, 1, 2),
      acquire("b", refused, 3, 4),
      release("a", done, 5, 6),
      acquire("b", done, 7, 8),
    ),
  ).toBe(0)
  expect(violations(acquire("a", done, 1, 2), destroy("a", 3, 4), read(null, 5, 6), acquire("b", done, 7, 8))).toBe(0)
})

test("two holders at once are a violation, and so is a refusal of a free lock", () => {
  expect(violations(acquire("a", done, 1, 2), acquire("b", done, 3, 4))).toBe(1)
  expect(violations(acquire("a", refused, 1, 2))).toBe(1)
  expect(violations(acquire("a", done, 1, 2), read(null, 3, 4))).toBe(1)
})

test("an acquisition of unknown outcome may have happened, or may not", () => {
  const open = acquire("a", null, 1, Number.POSITIVE_INFINITY)
  expect(violations(open, acquire("b", done, 3, 4))).toBe(0)
  expect(violations(open, acquire("b", refused, 3, 4))).toBe(0)
  expect(violations(open, destroy("a", 3, 4), acquire("b", done, 5, 6), read("b", 7, 8))).toBe(0)
})
