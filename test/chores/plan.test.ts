import { expect, test } from "bun:test"
import { CHORES, choreOf, simulate } from "./chore-table.ts"
import { planSteps } from "./plan.ts"
import { listOf } from "./report.ts"
import { parseSteps } from "./step.ts"

test("a plan follows from its seed, and a shorter one is its beginning", () => {
  expect(planSteps(7, 40)).toEqual(planSteps(7, 60).slice(0, 40))
  expect(planSteps(8, 40)).not.toEqual(planSteps(7, 40))
})

test("a printed plan reads back as the same steps, all of them possible", () => {
  const plan = planSteps(7, 100)
  expect(plan).toHaveLength(100)
  expect(simulate(parseSteps(`# a comment\n\n${listOf(plan)}`)).possible).toEqual(plan)
})

test("thirty plans use every chore", () => {
  const used = new Set(Array.from({ length: 30 }, (_, seed) => planSteps(seed, 100).map(choreOf)).flat())
  expect(CHORES.filter((chore) => !used.has(chore)).map(({ command }) => command)).toEqual([])
})

test("a plan has only the chosen chores after its opening, and ends when none is possible", () => {
  const only = (command: string) =>
    planSteps(
      7,
      10,
      CHORES.filter((chore) => chore.command === command),
    )
  expect(
    only("reboot")
      .slice(3)
      .map(({ words }) => words[0]),
  ).toEqual(Array(7).fill("reboot"))
  expect(only("power-on")).toHaveLength(3)
})

test("a line that is no step is refused", () => {
  expect(() => parseSteps("ovl serve")).toThrow("HOST: COMMAND")
  expect(() => simulate(parseSteps("h1: ovl dance"))).toThrow("unknown step")
  expect(() => simulate(parseSteps("h9: ovl serve"))).toThrow("unknown host")
})
