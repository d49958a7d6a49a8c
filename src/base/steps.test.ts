import { expect, test } from "bun:test"
import { runBlocking, runInBackground, SerialJob, slowCall, type Steps } from "./steps.ts"

function* caught(): Steps<string> {
  const first = yield* slowCall({ blocking: () => "blocking", background: async () => "background" })
  const fail = () => {
    throw new Error(`${first} failed`)
  }
  try {
    return yield* slowCall<string>({ blocking: fail, background: fail })
  } catch (error) {
    return String(error)
  }
}

test("the results and errors of slow calls reach the steps, in either way of running them", async () => {
  expect(runBlocking(caught())).toBe("Error: blocking failed")
  expect(await runInBackground(caught())).toBe("Error: background failed")
})

test("requests during a run share the next one, which ends at once if it has no slow call", async () => {
  const gate = Promise.withResolvers<void>()
  let runs = 0
  const job = new SerialJob(function* () {
    if (++runs === 1) yield* slowCall({ blocking() {}, background: () => gate.promise })
    return runs
  })
  const requests = [job.request(), job.request(), job.request()]
  expect([runs, job.pending]).toEqual([1, requests[2]!])
  gate.resolve()
  expect(await Promise.all(requests)).toEqual([1, 2, 2])
  void job.request()
  expect([runs, job.pending]).toEqual([3, null])
})
