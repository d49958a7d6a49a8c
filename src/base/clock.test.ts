import { describe, expect, test } from "bun:test"
import { aligned, sleep, Timer, waitAtMost } from "./clock.ts"
import { ManualClock } from "./manual-clock.ts"

/** A timer that records the time of each run. */
function recording(task: (timer: Timer) => unknown = () => {}) {
  const clock = new ManualClock(0)
  const runs: number[] = []
  const timer: Timer = new Timer(clock, () => {
    runs.push(clock.now())
    return task(timer)
  })
  return { clock, runs, timer }
}

describe("periodic timers", () => {
  test("that began at any times wake the process once a second, and no interval is long or much too short", () => {
    const clock = new ManualClock(0)
    const intervals = [1_000, 1_000, 2_000, 3_000, 5_000, 10_000]
    const runs = intervals.map((ms) => {
      clock.advance(163)
      const times = [clock.now()]
      new Timer(clock, () => times.push(clock.now())).repeat(ms)
      return times
    })
    clock.advance(80_000)
    expect(new Set(runs.flat().filter((at) => at > 20_000 && at <= 80_000)).size).toBe(60)
    const shares = runs.flatMap((times, n) => times.slice(1).map((at, run) => (at - times[run]!) / intervals[n]!))
    expect([Math.min(...shares), Math.max(...shares)]).toEqual([0.9, 1])
  })

  test("follow the monotonic clock, which differs between nodes, and not the time of day", () => {
    const at = (monotonic: number) => ({ now: () => 5_000, monotonic: () => monotonic, after: () => () => {} })
    expect([aligned(at(120), 10_000), aligned(at(730), 10_000)]).toEqual([9_880, 9_270])
  })

  test("keep an interval that fits no alignment, and count from the given start", () => {
    const clock = new ManualClock(1_040)
    expect([aligned(clock, 375), aligned(clock, 2_000, 1_010), aligned(clock, 250, 0)]).toEqual([375, 1_960, 0])
  })
})

describe("Timer", () => {
  test("set replaces a pending run", () => {
    const { clock, runs, timer } = recording()
    timer.set(10)
    timer.set(30)
    clock.advance(100)
    expect(runs).toEqual([30])
  })

  test("setUnlessPending keeps a pending run, and works from within the task", () => {
    const { clock, runs, timer } = recording((self) => self.setUnlessPending(40))
    timer.setUnlessPending(30)
    timer.setUnlessPending(10)
    clock.advance(100)
    expect(runs).toEqual([30, 70])
  })

  test("can be set after cancel, but not after close", () => {
    const { clock, runs, timer } = recording()
    timer.set(10)
    timer.cancel()
    expect([timer.isPending, timer.isClosed, clock.timers]).toEqual([false, false, 0])
    timer.set(20)
    clock.advance(20)
    timer.set(20)
    timer.close()
    timer.set(1)
    timer.setUnlessPending(1)
    timer.repeat(1)
    expect([timer.isPending, timer.isClosed, clock.timers]).toEqual([false, true, 0])
    expect(runs).toEqual([20])
  })

  test("repeats a synchronous task without yielding", () => {
    const { clock, runs, timer } = recording()
    timer.repeat(10)
    clock.advance(35)
    expect(runs).toEqual([10, 20, 30])
  })

  test("counts the interval from the end of an asynchronous task, and ends if closed during one", async () => {
    let running = Promise.withResolvers<void>()
    const { clock, runs, timer } = recording(() => running.promise)
    timer.repeat(10)
    clock.advance(50)
    running.resolve()
    await running.promise
    running = Promise.withResolvers<void>()
    clock.advance(50)
    timer.close()
    running.resolve()
    await running.promise
    expect(runs).toEqual([10, 60])
    expect(clock.timers).toBe(0)
  })
})

test("sleep resolves after its time", async () => {
  const clock = new ManualClock(0)
  const slept = sleep(clock, 10)
  clock.advance(9)
  expect(Bun.peek.status(slept)).toBe("pending")
  clock.advance(1)
  expect(await slept).toBeUndefined()
})

describe("waitAtMost", () => {
  test("passes on a result or an error, and leaves no timer", async () => {
    const clock = new ManualClock()
    expect(await waitAtMost(clock, 10, Promise.resolve(7))).toBe(7)
    await expect(waitAtMost(clock, 10, Promise.reject(new Error("refused")))).rejects.toThrow("refused")
    expect(clock.timers).toBe(0)
  })

  test("resolves to undefined after its time, and ignores a later error", async () => {
    const clock = new ManualClock()
    const late = Promise.withResolvers<number>()
    const waited = waitAtMost(clock, 10, late.promise)
    clock.advance(10)
    late.reject(new Error("late"))
    expect(await waited).toBeUndefined()
  })
})
