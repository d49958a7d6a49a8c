import { expect, test } from "bun:test"
import { silentLog } from "../../base/log.ts"
import { ManualClock } from "../../base/manual-clock.ts"
import { SPARE_SUPERVISOR_KEPT_MS, SpareSupervisor } from "./spare-supervisor.ts"

/** `cat` waits for its standard input as a spare does. */
function setUp(argv = ["cat"]) {
  const clock = new ManualClock()
  const started: Bun.Subprocess<"pipe", "pipe">[] = []
  const spawn = () => {
    started.push(Bun.spawn(argv, { stdin: "pipe", stdout: "pipe" }))
    return started.at(-1)!
  }
  return { clock, started, spare: new SpareSupervisor({ clock, log: silentLog, spawn }) }
}

test("one spare is kept, until a minute after it was last asked for", async () => {
  const { clock, started, spare } = setUp()
  spare.prepare()
  clock.advance(SPARE_SUPERVISOR_KEPT_MS - 1)
  spare.prepare()
  clock.advance(SPARE_SUPERVISOR_KEPT_MS - 1)
  spare.prepare()
  expect(started).toHaveLength(1)
  clock.advance(SPARE_SUPERVISOR_KEPT_MS)
  expect(spare.take()).toBeNull()
  expect(await started[0]!.exited).toBe(0)
})

test("close waits for the spare's end, leaves a taken one running, and starts no further one", async () => {
  const { clock, started, spare } = setUp()
  spare.prepare()
  expect(spare.take()).toBe(started[0]!)
  spare.prepare()
  spare.prepareNext()
  await spare.close()
  spare.prepare()
  clock.advance(SPARE_SUPERVISOR_KEPT_MS)
  expect(started.map(({ exitCode }) => exitCode)).toEqual([null, 0])
  started[0]!.kill()
})

test("a spare that ignores the end of its input is killed", async () => {
  const { clock, started, spare } = setUp(["sleep", "1000"])
  spare.prepare()
  const closed = spare.close()
  clock.advance(SPARE_SUPERVISOR_KEPT_MS)
  await closed
  await started[0]!.exited
  expect(started[0]!.signalCode).toBe("SIGKILL")
})

test("a spare that cannot be started is no error", () => {
  const { spare } = setUp(["/no/such/program"])
  spare.prepare()
  expect(spare.take()).toBeNull()
})
