import { expect, test } from "bun:test"
import { ManualClock } from "../../base/manual-clock.ts"
import { ORDER_WAITERS_MAX, OrderWaiters } from "./order-waiters.ts"

test("an order ends the wait of its node, also when it came between two waits", async () => {
  const waiters = new OrderWaiters(new ManualClock())
  const [a, b] = [waiters.wait("a", 1_000), waiters.wait("b", 1_000)]
  waiters.wake(["a", "c"])
  expect([await a, await waiters.wait("c", 1_000)]).toEqual([true, true])
  const again = waiters.wait("c", 1_000)
  waiters.releaseAll()
  expect([await b, await again]).toEqual([false, false])
})

test("a node has one wait, and nodes beyond the limit are left to their heartbeats", async () => {
  const waiters = new OrderWaiters(new ManualClock())
  const [first] = Array.from({ length: ORDER_WAITERS_MAX }, (_, n) => waiters.wait(`n${n}`, 1_000))
  void waiters.wait("n0", 1_000)
  expect([await first, await waiters.wait("further", 1_000)]).toEqual([false, false])
})
