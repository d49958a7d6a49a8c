import { expect, test } from "bun:test"
import { simulateReverts } from "./reverted-disks.ts"

const SIMULATIONS = 100

test(`in ${SIMULATIONS} simulations, clients report exactly the changes that a reverted disk has lost`, async () => {
  const failures: string[] = []
  let passedLosses = 0
  for (let seed = 1; seed <= SIMULATIONS; seed++) {
    const result = await simulateReverts(seed)
    passedLosses += result.passedLosses
    if (result.failure !== null) failures.push(`seed ${seed}: ${result.failure}`)
  }
  expect({ failures, hasPassedRevisions: passedLosses > 0 }).toEqual({ failures: [], hasPassedRevisions: true })
}, 120_000)

test.each([225, 294])("a client without a nonce gets the records of a reverted store (seed %d)", async (seed) => {
  expect((await simulateReverts(seed)).failure).toBeNull()
})
