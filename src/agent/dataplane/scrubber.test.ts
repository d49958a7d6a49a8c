import { expect, mock, test } from "bun:test"
import type { Clock } from "../../base/clock.ts"
import { ManualClock } from "../../base/manual-clock.ts"
import { RECONCILE_INTERVAL_MS, ReconcileTimer } from "./reconcile-timer.ts"
import { ENDPOINTS_PER_SCRUB, ROWS_PER_SCRUB, Rotation } from "./scrubber.ts"

/** Returns a function that selects the objects of one periodic check. The map has the cost of each object. */
function rotationOver(costs: Map<string, number>, budget: number) {
  const rotation = new Rotation(budget)
  const allIds = () => costs.keys()
  return () => [...rotation.next(allIds, (id) => costs.get(id))].sort()
}

const objects = (count: number, cost: number) => new Map(Array.from({ length: count }, (_, n) => [`o${n}`, cost]))

/** Returns a timer that has had its first full reconcile, and whose periodic checks consist of these comparisons. */
function timerOf(clock: Clock, comparisons: (() => boolean)[]) {
  const reconcile = mock()
  const timer = new ReconcileTimer({
    clock,
    scrub: () => comparisons.values().map((compare) => compare()),
    isScrubEnough: () => true,
    isScrubNeeded: () => false,
    mustWait: () => false,
    reconcile,
  })
  timer.measure(() => true)
  return { timer, reconcile }
}

test("a small node is compared whole each time", () => {
  const next = rotationOver(objects(2, 110), ROWS_PER_SCRUB)
  for (let round = 0; round < 3; round++) expect(next()).toEqual(["o0", "o1"])
})

test("of many endpoints each has its turn, also while others are added", () => {
  const endpoints = objects(50 * ENDPOINTS_PER_SCRUB, 1)
  const expected = [...endpoints.keys()].sort()
  const next = rotationOver(endpoints, ENDPOINTS_PER_SCRUB)
  const all: string[] = []
  for (let round = 0; round < 50; round++) {
    const compared = next()
    expect(compared).toHaveLength(ENDPOINTS_PER_SCRUB)
    all.push(...compared)
    endpoints.set(`new${round}`, 1)
  }
  expect(all.sort()).toEqual(expected)
})

test("removed objects do not delay the turn of the others", () => {
  const networks = objects(20, 100)
  const next = rotationOver(networks, ROWS_PER_SCRUB)
  expect(next()).not.toContain("o0")
  for (let n = 1; n < 20; n++) networks.delete(`o${n}`)
  expect(next()).toEqual(["o0"])
})

test("a large network is compared as rarely as its size demands", () => {
  const next = rotationOver(objects(1, 20 * ROWS_PER_SCRUB), ROWS_PER_SCRUB)
  expect(Array.from({ length: 100 }, next).flat()).toHaveLength(5)
})

test("a difference or an error ends the scrub, and starts a full pass", () => {
  const fail = () => {
    throw new Error("refused")
  }
  for (const comparison of [() => false, fail]) {
    const clock = new ManualClock()
    const later = mock(() => true)
    const { reconcile } = timerOf(clock, [comparison, later])
    clock.advance(RECONCILE_INTERVAL_MS + 100)
    expect({ passes: reconcile.mock.calls.length, later: later.mock.calls.length }).toEqual({ passes: 1, later: 0 })
  }
})

test("other work runs between slow comparisons, and a full pass abandons the rest", () => {
  const timers = new ManualClock()
  let count = 0
  const clock = { now: () => 0, monotonic: () => count * 5, after: timers.after.bind(timers) }
  const slow = () => ++count > 0
  const { timer } = timerOf(clock, [slow, slow, slow])
  timers.advance(RECONCILE_INTERVAL_MS + 1)
  timer.measure(() => true)
  timers.advance(1_000)
  expect(count).toBe(2)
})

test("failures that follow each other do not postpone their retry", () => {
  const clock = new ManualClock()
  const { timer, reconcile } = timerOf(clock, [])
  for (let failures = 0; failures < 4; failures++) {
    timer.retrySoon()
    clock.advance(300)
  }
  expect(reconcile).toHaveBeenCalledTimes(1)
})
