/** The short form of `make powercut`: power cuts of real daemons. A disk with delayed flushes shows that losses are detected. */
import { expect } from "bun:test"
import { judge, type Summary } from "./judge.ts"
import { type RecordingOptions, record } from "./recording.ts"
import { NOT_ROOT, testUnless } from "../support/needs.ts"

const SEED = 20_261
const IMAGES = 30
/** About one in six of these shows a loss. */
const LATE_IMAGES = 60

const root = testUnless(NOT_ROOT)

type Options = Pick<RecordingOptions, "servers" | "restart" | "flush">

async function runAndJudge(options: Options, images = IMAGES): Promise<Summary> {
  const recording = await record({ ...options, seed: SEED, clients: 8, operations: 30 })
  return judge(recording, images, SEED)
}

/** The problems of a run, a line each. */
function faults({ images, verdicts, examples, recovered }: Summary): string[] {
  if (recovered === 0) return ["no image has entries in its write-ahead file", ...examples]
  return images === IMAGES && verdicts.sound + verdicts.unborn === images ? [] : examples
}

root("a single server loses no acknowledged write at any power cut", async () => {
  expect(faults(await runAndJudge({ servers: 1, restart: true, flush: "honest" }))).toEqual([])
})

root("writes that one of two servers acknowledged are on both disks", async () => {
  expect(faults(await runAndJudge({ servers: 2, restart: false, flush: "honest" }))).toEqual([])
})

root("a flush that returns too early loses acknowledged writes, which is detected", async () => {
  const { verdicts } = await runAndJudge({ servers: 1, restart: false, flush: "late" }, LATE_IMAGES)
  expect(verdicts.lost).toBeGreaterThan(0)
  expect(verdicts.sound + verdicts.unborn + verdicts.lost).toBe(LATE_IMAGES)
})
