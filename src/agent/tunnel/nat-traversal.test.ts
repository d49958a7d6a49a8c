import { expect, test } from "bun:test"
import { ManualClock } from "../../base/manual-clock.ts"
import { systemRandom } from "../../linux/system-clock.ts"
import { HOME, LAPTOP, topologyAt } from "../../overlay/fixture.ts"
import { NatTraversal, PROBES_LOST_MAX, SEARCH_MS, SEARCH_PAUSE_MS } from "./nat-traversal.ts"

/** Two NATs some hops apart that keep ports. Each admits packets from where its host has sent. */
function twoNats() {
  const clock = new ManualClock()
  const state = { unsolicited: 0, blockedFrom: null as string | null }
  const ends = [HOME, LAPTOP].map((nodeId, at) => {
    const send = (to: string, payload: Uint8Array, ttl?: number): void => {
      const [self, other] = [ends[at]!, ends[1 - at]!]
      self.opened.add(to)
      if (ttl !== undefined || to !== other.endpoint || state.blockedFrom === nodeId) return
      if (other.opened.has(self.endpoint)) other.traversal.receive(payload, self.endpoint)
      else state.unsolicited++
    }
    const traversal = new NatTraversal({ nodeId, send, onFound: () => {}, clock, random: systemRandom })
    return { nodeId, traversal, endpoint: `203.0.113.${at + 1}:4794`, opened: new Set<string>() }
  })
  const offer = (at: number) =>
    ends[1 - at]!.traversal.takeOffer(ends[at]!.nodeId, ends[at]!.traversal.makeOffer(ends[1 - at]!.nodeId)!)
  const second = () => {
    clock.advance(1_000)
    for (const { nodeId, traversal, endpoint } of ends) {
      traversal.tick(topologyAt(nodeId), () => null)
      traversal.setPublicEndpoint(endpoint)
    }
    for (const at of [0, 1]) if (ends[at]!.traversal.isSearching(ends[1 - at]!.nodeId)) [at, 1 - at].forEach(offer)
  }
  /** The direct endpoints of both after this time. */
  const after = (ms: number) => {
    for (let passed = 0; passed < ms; passed += 1_000) second()
    return ends.map(({ traversal }, at) => traversal.directEndpoint(ends[1 - at]!.nodeId))
  }
  return { state, after, ends }
}

const DIRECT = ["203.0.113.2:4794", "203.0.113.1:4794"]

test("finds and keeps a direct path, and no probe reaches a NAT before its host has opened it", () => {
  const { after, state } = twoNats()
  expect([after(2_000), after(60_000), state.unsolicited]).toEqual([DIRECT, DIRECT, 0])
})

test.each([HOME, LAPTOP])("gives up a path that works in one direction, pauses, and finds it again (%#)", (nodeId) => {
  const { after, state, ends } = twoNats()
  after(2_000)
  state.blockedFrom = nodeId
  expect(after((PROBES_LOST_MAX + 1) * 1_000)).toEqual([null, null])
  expect(after(3 * SEARCH_MS)).toEqual([null, null])
  expect([ends[0]!.traversal.isSearching(LAPTOP), ends[1]!.traversal.isSearching(HOME)]).toEqual([false, false])
  state.blockedFrom = null
  expect(after(SEARCH_PAUSE_MS)).toEqual(DIRECT)
})
