import { expect, test } from "bun:test"
import { ManualClock } from "../../base/manual-clock.ts"
import type { FoundCause } from "../../model/diagnostics/sought-packet.ts"
import { QueuedCauseSearch, SEARCH_WAIT_MS } from "./cause-search.ts"
import { nextTurn } from "../../../test/support/wait.ts"

const CAUSE = { text: "the device eth0 is down", hint: "ip link set dev eth0 up" }

function setUp() {
  const clock = new ManualClock()
  const running: PromiseWithResolvers<FoundCause | null>[] = []
  const findCause = () => {
    const search = Promise.withResolvers<FoundCause | null>()
    running.push(search)
    return search.promise
  }
  const causes = new QueuedCauseSearch({ clock, log: { debug() {} }, kernel: { diagnostics: { findCause } } })
  return { clock, running, causes }
}

test("a search begins when the one before it has ended, also if that has failed", async () => {
  const { running, causes } = setUp()
  const first = causes.find([])
  const second = causes.find([])
  await nextTurn()
  expect(running).toHaveLength(1)
  running[0]?.reject(new Error("no netlink"))
  expect(await first).toBeNull()
  await nextTurn()
  running[1]?.resolve(CAUSE)
  expect(await second).toEqual(CAUSE)
})

test("a caller that has waited too long gets no cause, and its search is never run", async () => {
  const { clock, running, causes } = setUp()
  const results = Promise.all([causes.find([]), causes.find([])])
  await nextTurn()
  clock.advance(SEARCH_WAIT_MS)
  expect(await results).toEqual([null, null])
  running[0]?.resolve(CAUSE)
  await nextTurn()
  expect(running).toHaveLength(1)
})
