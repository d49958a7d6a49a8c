import { expect, test } from "bun:test"
import { ManualClock } from "../../base/manual-clock.ts"
import { CALL_REMEMBERED_MS, FoundingGuard, WATCH_MS } from "./founding-guard.ts"

const SELF = { key: "own", isListed: false }
const ALONE = [{ address: "192.168.1.51:8300", serverKey: "own" }]

function afterWatching() {
  const clock = new ManualClock()
  const guard = new FoundingGuard(clock)
  expect(() => guard.check(ALONE, SELF)).toThrow("watching")
  clock.advance(WATCH_MS)
  return { clock, guard }
}

test("another server delays the founding until it has been gone for a whole watch", () => {
  const { clock, guard } = afterWatching()
  const other = { address: "192.168.1.52:8300", serverKey: "other" }
  expect(() => guard.check([...ALONE, other], SELF)).toThrow("another server answers")
  expect(() => guard.check(ALONE, SELF)).toThrow("watching")
  clock.advance(WATCH_MS)
  expect(() => guard.check(ALONE, SELF)).not.toThrow()
})

test("a node's call delays the founding for a minute", () => {
  const { clock, guard } = afterWatching()
  guard.called("n3", "192.168.1.53:40000")
  clock.advance(CALL_REMEMBERED_MS - 1)
  expect(() => guard.check(ALONE, SELF)).toThrow("node n3 (192.168.1.53)")
  clock.advance(1)
  expect(() => guard.check(ALONE, SELF)).not.toThrow()
})

test("a host that does not reach itself founds only if its public address is listed", () => {
  const { guard } = afterWatching()
  expect(() => guard.check([], SELF)).toThrow("no address of SERVER leads to this host")
  expect(() => guard.check([], { ...SELF, isListed: true })).not.toThrow()
})
