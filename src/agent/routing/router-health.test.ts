import { expect, test } from "bun:test"
import { ManualClock } from "../../base/manual-clock.ts"
import { FakeKernel } from "../../kernel/fake/fake-kernel.ts"
import { HOST_NAMESPACE } from "../../model/kernel/dataplane.ts"
import { routeGroups } from "../../model/routing/router-namespace.ts"
import { NODE_1, RED } from "../../overlay/fixture.ts"
import { ROUTE_PROBE_MS, type WatchSource } from "./route-watch.ts"
import { HOLD_DOWN_MS, QUESTION_KEPT_MS, RouterHealth } from "./router-health.ts"

const LAN = "192.168.7.0/24"
const ROUTE = {
  id: "1".repeat(16),
  networkId: RED,
  to: LAN,
  from: "any",
  nodeIds: [NODE_1],
  relay: "router",
  created: "",
}
const GROUP = routeGroups([ROUTE])[0]!
const QUESTION = { relay: "router", routeIds: [ROUTE.id], targets: [], needsProbes: false }
const EGRESS = { ifname: "eth1", ip: "172.18.0.2/16", gateway: "172.18.0.1" }
const ROUTER: WatchSource = { ns: "/run/netns/router", egress: EGRESS, isRouter: true }
const TRIAL: WatchSource = { ns: "/run/netns/trial", egress: EGRESS, isRouter: false }
const BLOCKED = `does not forward packets to ${LAN}`

function world() {
  const clock = new ManualClock()
  const kernel = new FakeKernel()
  const state = { forwards: true, isChanging: false, shortage: null as string | null }
  kernel.diagnostics.route = (ns) => ({
    device: ns === HOST_NAMESPACE ? "lan" : "eth1",
    via: EGRESS.gateway,
    source: null,
    mtu: 1500,
  })
  const health = new RouterHealth({
    drops: { reason: () => state.shortage },
    clock,
    kernel,
    routeProbes: [],
    connect: async () => null,
    causes: { find: async () => null },
    prober: { probe: async (_, [target]) => (state.forwards ? [{ target: target!, isLocal: false }] : []) },
    isChanging: () => state.isChanging,
  })
  /** Probes from the source for some time, and returns the obstacles then. */
  const run = async (source: WatchSource | null, ms = 2 * ROUTE_PROBE_MS) => {
    for (let left = ms; left > 0; left -= 500) {
      health.follow([LAN], source)
      clock.advance(500)
      await new Promise(setImmediate)
    }
    return health.obstacles(GROUP).map(({ why }) => why)
  }
  return { clock, state, health, run }
}

test("a host that stops forwarding is an obstacle until it forwards again", async () => {
  const { state, run } = world()
  expect(await run(ROUTER)).toEqual([])
  state.forwards = false
  expect(await run(ROUTER)).toEqual([BLOCKED])
  state.forwards = true
  expect(await run(ROUTER)).toEqual([])
})

test("lost probes are no obstacle while ovl changes the kernel", async () => {
  const { state, run } = world()
  Object.assign(state, { forwards: false, isChanging: true })
  expect(await run(ROUTER)).toEqual([])
})

test("a node that may lose its own probes does not offer to take the router over", async () => {
  const { state, health, run } = world()
  Object.assign(state, { forwards: false, isChanging: true, shortage: "a table is full" })
  await run(TRIAL)
  expect(health.whyNoOffer(true)).toBe("cannot be probed: a table is full")
})

test("a node whose probes pass offers to take the router over despite a shortage", async () => {
  const { state, health, run } = world()
  state.shortage = "a table is full"
  await run(TRIAL)
  expect(health.whyNoOffer(true)).toBeNull()
})

test("a node that has handed the router over keeps its obstacle until its own probes pass", async () => {
  const { state, health, run } = world()
  state.forwards = false
  await run(ROUTER)
  expect({ paused: await run(null), resumed: await run(TRIAL, 500), needsTrial: health.needsTrial }).toEqual({
    paused: [BLOCKED],
    resumed: [BLOCKED],
    needsTrial: true,
  })
  state.forwards = true
  expect({ cured: await run(TRIAL), needsTrial: health.needsTrial }).toEqual({ cured: [], needsTrial: false })
})

test("a standby offers itself only after a probe, and is probed only while it is asked", async () => {
  const { health, run } = world()
  await run(null)
  health.ask(QUESTION)
  expect(health.whyNoOffer(true)).toBe("has not been probed yet")
  await run(TRIAL, 500)
  expect({ why: health.whyNoOffer(true), needsTrial: health.needsTrial }).toEqual({ why: null, needsTrial: true })
  await run(TRIAL, QUESTION_KEPT_MS)
  expect(health.needsTrial).toBe(false)
})

test.each([
  ["never passed", 0, "has failed to carry the route after its last takeover"],
  ["passed at first", 500, null],
])("the next offer of a node whose router %s after a takeover", async (_, passingMs, why) => {
  const { clock, state, health, run } = world()
  health.whyNoOffer(false)
  await run(ROUTER, passingMs)
  state.forwards = false
  await run(ROUTER)
  health.forget()
  expect(health.whyNoOffer(false)).toBe(why)
  clock.advance(HOLD_DOWN_MS)
  expect(health.whyNoOffer(false)).toBeNull()
})

test.each([
  ["has never passed a probe", 0, "cannot be probed"],
  ["has ceased to forward", 500, null],
])("the offer of a standby that cannot be probed, to a node that %s", async (_, passingMs, why) => {
  const router = world()
  const standby = world()
  await router.run(ROUTER, passingMs)
  router.state.forwards = false
  await router.run(ROUTER)
  expect(standby.health.whyNoOffer(false, router.health.mayBeFiltered)).toBe(why)
})
