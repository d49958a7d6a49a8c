/** The short form of `make chores`. */
import { expect } from "bun:test"
import { OLD_RELEASE } from "./model.ts"
import { planSteps } from "./plan.ts"
import { programsOf } from "./programs.ts"
import { describeFailure, saveFailure } from "./report.ts"
import { walk } from "./walk.ts"
import { releasedProgram } from "../compat/released.ts"
import { isRoot, NOT_ROOT, testUnless } from "../support/needs.ts"

const SEED = 71
const STEPS = 35
const TIMEOUT_MS = 600_000

const release = isRoot ? releasedProgram(OLD_RELEASE) : null

testUnless(NOT_ROOT, release !== null && "missing" in release ? release.missing : null)(
  `${STEPS} steps of seed ${SEED} agree with the model`,
  async () => {
    const plan = planSteps(SEED, STEPS)
    // On a busy machine, several servers would hold elections that no step has caused: choose another seed.
    expect(plan.filter((step) => step.has("server"))).toEqual([])
    const { steps, failure } = await walk(plan, { programs: programsOf() })
    if (failure !== null) {
      const saved = saveFailure(`seed-${SEED}`, { steps, failure })
      const shorten = `make chores ARGS='--seed ${SEED} --steps ${STEPS}'`
      throw new Error(`${describeFailure({ steps, failure })}\nsteps and logs: ${saved}\nto shorten them: ${shorten}`)
    }
    expect(steps).toHaveLength(STEPS)
  },
  TIMEOUT_MS,
)
