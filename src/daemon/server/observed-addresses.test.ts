import { expect, test } from "bun:test"
import { ManualClock } from "../../base/manual-clock.ts"
import { OBSERVED_KEPT_MS, ObservedAddresses } from "./observed-addresses.ts"

const isOwn = (address: string) => address === "10.0.0.5"

test("a new address goes first, and one without connections goes after a while", () => {
  const clock = new ManualClock()
  const observed = new ObservedAddresses(clock)
  expect(observed.current(["203.0.113.1"], isOwn)).toEqual(["203.0.113.1"])
  for (const useless of ["10.0.0.5", "127.0.0.1", "::1", "fe80::1", "a name", undefined]) observed.use(useless)
  const close = observed.use("203.0.113.2")
  const both = observed.current(["203.0.113.1"], isOwn)
  expect(both).toEqual(["203.0.113.2", "203.0.113.1"])
  clock.advance(OBSERVED_KEPT_MS)
  expect(observed.current(both, isOwn)).toEqual(["203.0.113.2"])
  close()
  expect(observed.current(["203.0.113.2"], isOwn)).toEqual(["203.0.113.2"])
  clock.advance(OBSERVED_KEPT_MS)
  expect(observed.current(["203.0.113.2"], isOwn)).toEqual([])
})

test("more addresses in use than a record holds do not take turns", () => {
  const observed = new ObservedAddresses(new ManualClock())
  for (let n = 1; n <= 6; n++) observed.use(`203.0.113.${n}`)
  const recorded = observed.current([], isOwn)
  expect(recorded).toHaveLength(4)
  expect(observed.current(recorded, isOwn)).toEqual(recorded)
})

test("the first port that is forwarded from outside is learnt, and none of a local proxy", () => {
  const observed = new ObservedAddresses(new ManualClock())
  for (const address of ["127.0.0.1:1", "server a", "203.0.113.1:8300", "203.0.113.1:9300", "203.0.113.1:443"])
    observed.dialled(address, 8_300)
  expect([observed.forwardedPort, observed.current([], isOwn)]).toEqual([9_300, ["203.0.113.1"]])
})
