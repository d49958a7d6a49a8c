import { expect, test } from "bun:test"
import { FAULTS, planFaults, roundText } from "./fault-plan.ts"
import { SeededRandom } from "../support/seeded-random.ts"

const plan = (seed: number) => planFaults(new SeededRandom(seed), 3, 120_000, FAULTS).map(roundText)

test("a seed determines the plan", () => {
  expect(plan(7)).toEqual(plan(7))
  expect(plan(7)).not.toEqual(plan(8))
})

test("every kind of fault occurs, and only the requested ones", () => {
  const kinds = new Set(
    Array.from({ length: 20 }, (_, seed) => planFaults(new SeededRandom(seed), 5, 60_000, FAULTS)).flatMap((rounds) =>
      rounds.flatMap(({ faults }) => faults.map(({ kind }) => kind)),
    ),
  )
  expect([...kinds].sort()).toEqual([...FAULTS].sort())
  const asked = planFaults(new SeededRandom(1), 3, 60_000, ["pause"])
  expect(new Set(asked.flatMap(({ faults }) => faults.map(({ kind }) => kind)))).toEqual(new Set(["pause"]))
})

test("the plan has about the requested duration", () => {
  const total = planFaults(new SeededRandom(3), 3, 60_000, FAULTS).reduce(
    (sum, round) => sum + round.holdMs + round.restMs,
    0,
  )
  expect(total).toBeGreaterThanOrEqual(60_000)
  expect(total).toBeLessThan(66_000)
})

test("both parts of a split have members", () => {
  for (let seed = 0; seed < 50; seed++) {
    for (const fault of planFaults(new SeededRandom(seed), 5, 10_000, ["split"]).flatMap(({ faults }) => faults)) {
      if (fault.kind !== "split") throw new Error("only splits were asked for")
      expect([...fault.order].sort()).toEqual([0, 1, 2, 3, 4])
      expect(fault.size).toBeGreaterThanOrEqual(1)
      expect(fault.size).toBeLessThan(5)
    }
  }
})
