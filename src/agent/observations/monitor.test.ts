import { expect, test } from "bun:test"
import { ManualClock } from "../../base/manual-clock.ts"
import type { ObservedState } from "../../model/nodes/observation.ts"
import {
  CAUSE_MAX_AGE_MS,
  CONFIRM_MS,
  type Failure,
  INCONCLUSIVE_PROBES_MAX,
  inconclusive,
  Monitor,
  type MonitorOptions,
  RECHECK_MS,
} from "./monitor.ts"

const IDLE_MS = 60_000
const CAUSE = { text: "a rule drops it", hint: "delete the rule" }

function monitored(options: Partial<MonitorOptions> = {}) {
  const clock = new ManualClock()
  const seen = { state: "working" as ObservedState, probes: 0, searches: 0, changes: [] as (Failure | null)[] }
  const monitor = new Monitor({
    clock,
    subject: { function: "egress", subject: "IPv4" },
    idleMs: IDLE_MS,
    async probe() {
      seen.probes++
      return { state: seen.state, detail: `it is ${seen.state}` }
    },
    async findCause() {
      seen.searches++
      return CAUSE
    },
    onChange: (failure) => seen.changes.push(failure),
    ...options,
  })
  async function pass(ms: number): Promise<void> {
    for (let left = ms; left >= 0; left -= CONFIRM_MS) {
      clock.advance(left === ms ? 0 : CONFIRM_MS)
      await new Promise(setImmediate)
    }
  }
  monitor.suspect()
  return { monitor, seen, pass }
}

test("a function is not observed until its first probe has ended", async () => {
  const { monitor, pass } = monitored()
  expect(monitor.observation()).toMatchObject({ state: "not_observed", observedAt: null })
  await pass(0)
  expect(monitor.observation()).toMatchObject({ state: "working", observedAt: expect.any(String) })
})

test("two failed probes are no failure; the third reports the symptom with its cause", async () => {
  const { monitor, seen, pass } = monitored()
  seen.state = "failing"
  await pass(CONFIRM_MS)
  expect({ probes: seen.probes, failure: monitor.failure }).toEqual({ probes: 2, failure: null })
  await pass(CONFIRM_MS)
  expect(seen.changes).toEqual([{ symptom: "it is failing", cause: CAUSE }])
})

test("only a probe ends a failure, not users' traffic", async () => {
  const { monitor, seen, pass } = monitored()
  seen.state = "failing"
  await pass(2 * CONFIRM_MS)
  monitor.sawWorking("connections were answered")
  expect(monitor.observation().state).toBe("failing")
  seen.state = "working"
  await pass(RECHECK_MS)
  expect({ state: monitor.observation().state, last: seen.changes.at(-1) }).toEqual({ state: "working", last: null })
})

test("constant suspicions cause a bounded number of probes, and no failure", async () => {
  const { monitor, seen, pass } = monitored()
  for (let ms = 0; ms < 4 * RECHECK_MS; ms += CONFIRM_MS) {
    monitor.suspect()
    await pass(CONFIRM_MS)
  }
  expect({ probes: seen.probes, changes: seen.changes }).toEqual({ probes: 5, changes: [] })
})

test("traffic that works spares the idle probe", async () => {
  const { monitor, seen, pass } = monitored()
  await pass(IDLE_MS / 2)
  monitor.sawWorking("connections were answered")
  await pass(IDLE_MS - CONFIRM_MS)
  expect(seen.probes).toBe(1)
  await pass(CONFIRM_MS)
  expect(seen.probes).toBe(2)
})

test("the cause of a lasting failure is searched again, but not at each probe", async () => {
  const { seen, pass } = monitored()
  seen.state = "failing"
  await pass(CAUSE_MAX_AGE_MS + 2 * RECHECK_MS)
  expect(seen.searches).toBe(2)
})

test("another symptom gets a search of its own", async () => {
  let symptom = "nothing leaves"
  const { seen, pass } = monitored({ probe: async () => ({ state: "failing", detail: symptom }) })
  await pass(2 * CONFIRM_MS)
  symptom = "nothing is answered"
  await pass(2 * RECHECK_MS)
  expect(seen.searches).toBe(2)
})

test("a search that fails leaves the cause unknown", async () => {
  const { monitor, seen, pass } = monitored({ findCause: () => Promise.reject(new Error("refused")) })
  seen.state = "failing"
  await pass(2 * CONFIRM_MS)
  expect(monitor.failure).toEqual({ symptom: "it is failing", cause: null })
})

test("an inconclusive probe is repeated soon, and does not end a failure", async () => {
  const failed = { state: "failing", detail: "it fails" } as const
  const results = [inconclusive("busy"), failed, inconclusive("busy"), failed, failed, inconclusive("busy"), failed]
  const { monitor, seen, pass } = monitored({ probe: async () => results.shift() ?? inconclusive("busy for long") })
  await pass(3 * RECHECK_MS + 3 * CONFIRM_MS)
  expect([results, seen.changes]).toEqual([[], [{ symptom: "it fails", cause: CAUSE }]])
  await pass((INCONCLUSIVE_PROBES_MAX + 1) * RECHECK_MS)
  expect(monitor.observation()).toMatchObject({ state: "not_observed", detail: "busy for long" })
})

test("a probe that goes on throwing has observed nothing", async () => {
  const { monitor, pass } = monitored({ probe: () => Promise.reject(new Error("too many open files")) })
  await pass(INCONCLUSIVE_PROBES_MAX * RECHECK_MS)
  expect(monitor.observation()).toMatchObject({ state: "not_observed", detail: expect.stringContaining("open files") })
})
