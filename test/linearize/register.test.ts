import { expect, test } from "bun:test"
import { registerModel } from "./register.ts"

const read = { op: "read" } as const
const cas = { op: "cas", expected: "1", value: "2" } as const

test("a read returns the current value, initially nil", () => {
  expect(registerModel.step(null, read, { value: null })).toBe(null)
  expect(registerModel.step("1", read, { value: "1" })).toBe("1")
  expect(registerModel.step("1", read, { value: "2" })).toBeUndefined()
  expect(registerModel.step("1", read, { value: null })).toBeUndefined()
})

test("a write is always possible", () => {
  expect(registerModel.step(null, { op: "write", value: "1" }, { written: true })).toBe("1")
  expect(registerModel.step("3", { op: "write", value: "1" }, null)).toBe("1")
})

test("a compare-and-swap returns the result of the comparison", () => {
  expect(registerModel.step("1", cas, { swapped: true })).toBe("2")
  expect(registerModel.step("1", cas, { swapped: false })).toBeUndefined()
  expect(registerModel.step("3", cas, { swapped: true })).toBeUndefined()
  expect(registerModel.step("3", cas, { swapped: false })).toBe("3")
})

test("a compare-and-swap of unknown outcome swaps if it can", () => {
  expect(registerModel.step("1", cas, null)).toBe("2")
  expect(registerModel.step("3", cas, null)).toBe("3")
})

test("nil and a value that looks like it have different keys", () => {
  expect(registerModel.key(null)).not.toBe(registerModel.key("nil"))
})

test("unread writes of unknown outcome get the same value", () => {
  const at = { process: "p", invokedAt: 1, returnedAt: 2 }
  const lost = ["1", "2", "3", "4"].map((value) => ({ ...at, call: { op: "write" as const, value }, answer: null }))
  const seen = { ...at, call: read, answer: { value: "3" } }
  expect(
    registerModel.mergeUnreadWrites([...lost, seen, { ...at, call: cas, answer: null }]).map(registerModel.callText),
  ).toEqual(["write 1", "write not read", "write 3", "write not read", "read", "cas 1 to 2"])
})
