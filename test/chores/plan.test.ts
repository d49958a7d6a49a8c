import { expect, test } from "bun:test"
import { CHORES, choreOf, simulate } from "./chore-table.ts"
import { plansFrom, planSteps, unusedBy } from "./plan.ts"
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

test("a seed has the same plan alone and after other seeds", () => {
  const [, second] = plansFrom(0, 100)
  const [alone] = plansFrom(1, 80)
  expect(alone).toEqual(second!.slice(0, 80))
})

test("thirty plans use every chore", () => {
  let unused = CHORES
  for (const plan of plansFrom(0, 100).take(30)) {
    unused = unusedBy(plan, unused)
    if (unused.length === 0) break
  }
  expect(unused.map(({ command }) => command)).toEqual([])
})

test("a round uses a chore once, however small its weight is", () => {
  const [often, seldom] = parseSteps("h1: ovl kv put\nh1: ovl kv del").map(choreOf)
  const steps = [...plansFrom(0, 100, [often!, { ...seldom!, weight: 1e-9 }]).take(2)].flat()
  expect(steps.filter((step) => choreOf(step) === seldom)).toHaveLength(1)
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
