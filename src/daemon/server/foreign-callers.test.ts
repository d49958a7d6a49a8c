import { expect, test } from "bun:test"
import { ManualClock } from "../../base/manual-clock.ts"
import { CALLER_SILENCE_MS, CALLERS_MAX, CALLING_MIN_MS, ForeignCallers } from "./foreign-callers.ts"

function callersOf(...members: string[]) {
  const clock = new ManualClock()
  const nodes = () => new Map(members.map((id) => [id, id]))
  const joinsUnattended = () => members.includes("unattended")
  const callers = new ForeignCallers({ dataDir: "/data", nodes, joinsUnattended, clock })
  const call = (name: string) => callers.called({ nodeId: name, name, role: "client" }, "192.0.2.7:40000")
  const keepCalling = (...names: string[]) => {
    for (let round = 0; round < 3; round++) {
      clock.advance(CALLING_MIN_MS / 2)
      for (const name of names) call(name)
    }
  }
  return { callers, clock, call, keepCalling }
}

test("a node that keeps calling is named until its calls stop", () => {
  const { callers, clock, keepCalling } = callersOf("self")
  keepCalling("c1")
  expect(callers.problems()).toMatchObject([{ level: "error", message: expect.stringContaining("c1 (192.0.2.7)") }])
  clock.advance(CALLER_SILENCE_MS)
  expect(callers.problems()).toEqual([])
})

test("neither a burst of calls nor rare ones are reported", () => {
  const { callers, clock, call } = callersOf("self")
  for (let count = 0; count < 100; count++) call("burst")
  expect(callers.problems()).toEqual([])
  for (let count = 0; count < 5; count++) {
    clock.advance(CALLER_SILENCE_MS)
    call("rare")
  }
  expect(callers.problems()).toEqual([])
})

test("a cluster with other nodes only warns, and not of a member that a rotation has left out", () => {
  const { callers, keepCalling } = callersOf("self", "left-out")
  keepCalling("left-out", "c1")
  expect(callers.problems()).toMatchObject([{ level: "warning", message: expect.not.stringContaining("left-out") }])
})

test("the calls stay an error while hosts join unattended", () => {
  const { callers, keepCalling } = callersOf("self", "unattended")
  keepCalling("c1")
  expect(callers.problems()).toMatchObject([{ level: "error" }])
})

test("the number of remembered callers is bounded", () => {
  const { callers, keepCalling } = callersOf("self")
  keepCalling(...Array.from({ length: 10 * CALLERS_MAX }, (_, index) => `c${index}`))
  expect(callers.problems()[0]!.message).toEndWith("and 44 more")
})
