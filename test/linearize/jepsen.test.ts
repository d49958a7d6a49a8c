import { expect, test } from "bun:test"
import { parseJepsen } from "./jepsen.ts"
import { registerModel } from "./register.ts"

const log = (...lines: string[]) => lines.map((line) => `INFO  jepsen.util - ${line}`).join("\n")

function parsed(...lines: string[]): string[] {
  return parseJepsen(log(...lines)).map(({ process, call, answer, invokedAt, returnedAt }) => {
    const outcome = answer === null ? "unknown" : registerModel.answerText(answer)
    return `${process} ${invokedAt}-${returnedAt} ${registerModel.callText(call)}: ${outcome}`
  })
}

test("invocations are matched with their answers", () => {
  expect(
    parsed(
      "0\t:invoke\t:read\tnil",
      "1\t:invoke\t:write\t3",
      "2   :invoke :cas    [1 -2]",
      ":nemesis\t:info\t:start\tnil",
      "1\t:ok\t:write\t3",
      "0\t:ok\t:read\tnil",
      "2   :ok     :cas    [1 -2]",
    ),
  ).toEqual(["0 1-6 read: nil", "1 2-5 write 3: ok", "2 3-7 cas 1 to -2: ok"])
})

test("`info` and the end of the log leave an operation with unknown outcome", () => {
  expect(parsed("0\t:invoke\t:write\t3", "0\t:info\t:write\t:timed-out", "5\t:invoke\t:cas\t[0 1]")).toEqual([
    "0 1-Infinity write 3: unknown",
    "5 3-Infinity cas 0 to 1: unknown",
  ])
})

test("a failed operation did not happen; a failed comparison was answered", () => {
  expect(
    parsed(
      "0\t:invoke\t:read\tnil",
      "0\t:fail\t:read\t:timed-out",
      "0\t:invoke\t:cas\t[1 2]",
      "0\t:fail\t:cas\t[1 2]",
      "0\t:invoke\t:cas\t[1 2]",
      "0\t:fail\t:cas\t:refused",
    ),
  ).toEqual(["0 3-4 cas 1 to 2: not equal"])
})

test("invalid events are reported with their line", () => {
  expect(() => parsed("0\t:ok\t:read\t1")).toThrow("line 1: process 0 has no pending operation")
  expect(() => parsed("0\t:invoke\t:read\tnil", "0\t:invoke\t:read\tnil")).toThrow(
    "line 2: process 0 still waits for the answer to line 1",
  )
  expect(() => parsed("0\t:invoke\t:read\tnil", "0\t:ok\t:write\t1")).toThrow(
    "line 2: process 0 invoked :read, not :write",
  )
  expect(() => parsed("0\t:invoke\t:append\t1")).toThrow("line 1: :append is not an operation of a register")
  expect(() => parsed("0\t:invoke\t:write\tx")).toThrow("line 1: invalid value x: expected a number or nil")
  expect(() => parsed("0\t:invoke\t:cas\t1")).toThrow("line 1: :cas requires [expected value]")
})

test("Windows line ends are accepted", () => {
  expect(parsed("0\t:invoke\t:read\tnil\r", "0\t:ok\t:read\t1\r")).toEqual(["0 1-2 read: 1"])
})
