import { expect, test } from "bun:test"
import { choreOf, simulate } from "./chore-table.ts"
import { liveWorkloads } from "./model.ts"
import { shrink } from "./shrink.ts"
import { parseSteps, type Step } from "./step.ts"

const FAILING = parseSteps(`
  h1: ovl serve
  h2: ovl join --server
  h3: ovl join --server
  h3: ovl network create blue --subnet=10.65.2.0/24
  h1: ovl network create red --subnet=10.65.1.0/24 --secure
  h3: ovl kv put a 1
  h3: ovl run -d --name=w2 --network=blue
  h2: ovl run -d --name=w1 --network=red --restart=always --alias=db --publish=8001:7
  h2: ovl network connect blue w1
  h1: restart-daemon
  h2: reboot`)

/** A fault that shows when a workload comes back after a reboot. */
async function replay(steps: Step[]): Promise<Step[] | null> {
  const { possible, model } = simulate(steps)
  expect(possible).toEqual(steps)
  const last = steps.at(-1)!
  return choreOf(last).command === "reboot" && liveWorkloads(model).some(({ host }) => host === last.host)
    ? steps
    : null
}

test("leaves only the steps and options that the failure needs", async () => {
  const { steps, isMinimal } = await shrink(FAILING, { replay, isOutOfTime: () => false })
  expect(steps.map(({ line }) => line)).toEqual([
    "h1: ovl serve",
    "h2: ovl join",
    "h1: ovl network create red --subnet=10.65.1.0/24",
    "h2: ovl run -d --name=w1 --network=red --restart=always",
    "h2: reboot",
  ])
  expect(isMinimal).toBe(true)
})

test("when the time is over, returns a list that has failed and does not call it minimal", async () => {
  let hasShrunk = false
  const { steps, isMinimal } = await shrink(FAILING, {
    async replay(candidate) {
      const failed = await replay(candidate)
      hasShrunk ||= failed !== null
      return failed
    },
    isOutOfTime: () => hasShrunk,
  })
  expect(steps.length).toBeLessThan(FAILING.length)
  expect(await replay(steps)).not.toBeNull()
  expect(isMinimal).toBe(false)
})

test("replays no list twice, and keeps one whose failure does not repeat", async () => {
  const replayed: string[] = []
  const never = async (steps: Step[]) => {
    replayed.push(steps.map(({ line }) => line).join("\n"))
    return null
  }
  expect((await shrink(FAILING, { replay: never, isOutOfTime: () => false })).steps).toBe(FAILING)
  expect(new Set(replayed).size).toBe(replayed.length)
})
