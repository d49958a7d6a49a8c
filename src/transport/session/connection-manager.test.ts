import { expect, test } from "bun:test"
import type { Clock } from "../../base/clock.ts"
import { HandshakeLimiter } from "./connection-manager.ts"

function manualClock() {
  let now = 0
  const timers = new Map<symbol, { at: number; callback: () => void }>()
  const clock: Clock = {
    now: () => now,
    monotonic: () => now,
    after: (ms, callback) => {
      const key = Symbol("timer")
      timers.set(key, { at: now + ms, callback })
      return () => timers.delete(key)
    },
  }
  const advance = (ms: number) => {
    now += ms
    for (const [key, timer] of [...timers]) {
      if (timer.at <= now && timers.delete(key)) timer.callback()
    }
  }
  return { clock, advance, timers }
}

test("closes the oldest at the limit, and others after a timeout; not authenticated ones", () => {
  const { clock, advance, timers } = manualClock()
  const gate = new HandshakeLimiter({ maxConnections: 2, timeoutMs: 100, clock })
  const gone: string[] = []
  const arrive = (name: string) => gate.add((why) => gone.push(`${name} ${why}`))
  arrive("a")
  const known = arrive("b")
  arrive("c")
  expect(gone).toEqual(["a full"])
  known()
  known()
  advance(50)
  arrive("d")
  expect(gone).toEqual(["a full"])
  advance(50)
  expect(gone).toEqual(["a full", "c timeout"])
  advance(50)
  expect(gone).toEqual(["a full", "c timeout", "d timeout"])
  expect(timers.size).toBe(0)
})

test("is busy only while young connections fill it and members keep being authenticated", () => {
  const { clock, advance } = manualClock()
  const gate = new HandshakeLimiter({ maxConnections: 2, timeoutMs: 10_000, clock })
  const arrive = () => gate.add(() => {})
  const authenticate = (count: number) => Array.from({ length: count }, () => gate.authenticated())
  const states: Record<string, boolean> = {}
  arrive()
  const known = arrive()
  authenticate(15)
  states.fewMembers = gate.isBusy
  authenticate(1)
  states.manyMembers = gate.isBusy
  known()
  states.room = gate.isBusy
  advance(1_000)
  arrive()
  authenticate(16)
  states.silentOldest = gate.isBusy
  advance(1_000)
  for (const _ of [1, 2]) arrive()
  states.membersEarlier = gate.isBusy
  expect(states).toEqual({
    fewMembers: false,
    manyMembers: true,
    room: false,
    silentOldest: false,
    membersEarlier: false,
  })
})
