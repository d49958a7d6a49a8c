import { expect, test } from "bun:test"
import { ManualClock } from "../../base/manual-clock.ts"
import type { ServicePortState, TransitState } from "../../model/services/ports.ts"
import { transitOf } from "../../model/services/transit.ts"
import { TRANSIT_PROBE_MS, TransitWatch } from "./transit-watch.ts"

const TRANSIT: TransitState = { ...transitOf({ secure: false }), number: 1, families: [4], vni: 1, mtu: 1450 }
const PORT: ServicePortState = {
  family: 4,
  protocol: "tcp",
  address: null,
  hostPort: 8080,
  count: 1,
  isOpen: true,
  awaitsCheck: false,
  device: TRANSIT.device,
  transitPort: 8080,
  target: 80,
  nodes: [],
  members: ["172.18.0.2"],
  present: [],
  usable: [],
}

test("a host's members are avoided only if its probe has passed before", async () => {
  const clock = new ManualClock()
  let isForwarding = false
  const watch = new TransitWatch({
    clock,
    publishedPorts: { transits: [TRANSIT], servicePorts: [PORT] },
    prober: {
      probe: async (_, targets) => (isForwarding ? targets.map((target) => ({ target, isLocal: false })) : []),
    },
    causes: { find: async () => null },
    onChange() {},
  })
  async function observe(forwards: boolean) {
    isForwarding = forwards
    for (let passed = 0; passed < 3 * TRANSIT_PROBE_MS; passed += 1_000) {
      clock.advance(1_000)
      await new Promise(setImmediate)
    }
    return [watch.blockedFamilies, watch.problems().map(({ code }) => code)]
  }
  watch.applyBatch()
  expect(await observe(false)).toEqual([[], ["probe_dropped"]])
  expect(await observe(true)).toEqual([[], []])
  expect(await observe(false)).toEqual([[4], ["service_member_unreachable"]])
})
