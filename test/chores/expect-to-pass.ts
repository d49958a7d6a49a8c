import { expect } from "bun:test"
import { programsOf } from "./programs.ts"
import { describeFailure, saveFailure } from "./report.ts"
import type { Step } from "./step.ts"
import { walk } from "./walk.ts"

/** Runs the steps as a test. The steps and logs of a failure are saved under `name`. */
export async function expectToPass(name: string, plan: Step[]): Promise<void> {
  const { steps, failure } = await walk(plan, { programs: programsOf() })
  if (failure !== null) {
    const saved = saveFailure(name, { steps, failure })
    const shorten = `make chores ARGS='--replay ${saved}/steps'`
    throw new Error(`${describeFailure({ steps, failure })}\nsteps and logs: ${saved}\nto shorten them: ${shorten}`)
  }
  expect(plan.filter((step) => !steps.includes(step)).map(({ line }) => `not possible: ${line}`)).toEqual([])
}
