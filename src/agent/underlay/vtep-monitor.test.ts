import { beforeEach, describe, expect, test } from "bun:test"
import { ManualClock } from "../../base/manual-clock.ts"
import type { HostFacts } from "../../model/kernel/observed.ts"
import type { UnderlayDevice } from "../../model/nodes/underlay-device.ts"
import { VTEP_RETRY_MS, VTEP_SETTLE_MS } from "./choose-vtep.ts"
import { silentLog } from "../../base/log.ts"
import { VTEP_FAMILY_WAIT_MS, VtepMonitor } from "./vtep-monitor.ts"
import { nextTurn } from "../../../test/support/wait.ts"

let clock: ManualClock
let addresses: HostFacts["addresses"]
let routes: HostFacts["routes"]
let reported: string[]
let refuse: boolean
let saved: UnderlayDevice | undefined

beforeEach(() => {
  clock = new ManualClock()
  addresses = [
    { device: "lo", address: "127.0.0.1/8" },
    { device: "docker0", address: "172.17.0.1/16" },
    { device: "eth0", address: "192.168.1.51/24" },
    { device: "eth0", address: "fe80::1/64" },
  ]
  routes = []
  reported = []
  refuse = false
  saved = undefined
})

function watch(advertise: string | null, address = "192.168.1.51", canUseFamily = true): VtepMonitor {
  const facts = () => ({ links: [], addresses, routes, forwarding: false, forwardingDevices: [], switchedDevices: [] })
  const report = async (now: string) => {
    if (refuse) throw new Error("no server")
    reported.push(now)
  }
  const made = new VtepMonitor({
    kernel: { hostFacts: facts },
    underlayDevice: {
      load: () => saved,
      save: (device) => {
        saved = device
      },
    },
    advertise,
    address,
    clock,
    log: silentLog,
    canUseFamily: () => canUseFamily,
    onRenumbered: () => {},
    report,
  })
  made.check()
  return made
}

const without = (device: string) => addresses.filter((each) => each.device !== device)
const settle = async (ms: number) => {
  clock.advance(ms)
  await nextTurn()
}

describe("this node's address", () => {
  test("exists: no problem", async () => {
    const one = watch(null)
    await settle(10_000)
    expect([one.problems(), reported, clock.timers]).toEqual([[], [], 0])
  })

  test("is missing at the start: waits for it and takes no other (pain 8)", async () => {
    addresses = without("eth0")
    for (const advertise of [null, "192.168.1.51"]) {
      const one = watch(advertise)
      await settle(10 * VTEP_RETRY_MS)
      expect(one.problems()).toMatchObject([{ code: "vtep_missing", level: "error" }])
      const before = addresses
      addresses = [...addresses, { device: "eth0", address: "192.168.1.51/24" }]
      await settle(VTEP_RETRY_MS)
      expect([one.problems(), reported]).toEqual([[], []])
      addresses = before
      one.close()
    }
  })

  test.each([null, "192.168.1.51"])(
    "is replaced on its device: takes the new one (asked for: %p) (pain 12)",
    async (advertise) => {
      const one = watch(advertise)
      addresses = [...without("eth0"), { device: "eth0", address: "fe80::1/64" }]
      one.check()
      expect(one.problems()).toMatchObject([{ code: "vtep_missing" }])
      addresses = [...addresses, { device: "eth0", address: "192.168.1.61/24" }]
      one.check()
      await settle(VTEP_SETTLE_MS)
      expect([one.problems(), reported]).toEqual([[], ["192.168.1.61"]])
    },
  )

  test("is missing for a moment: keeps it", async () => {
    const one = watch(null)
    const before = addresses
    addresses = [...without("eth0"), { device: "eth0", address: "192.168.1.99/24" }]
    one.check()
    addresses = before
    await settle(VTEP_SETTLE_MS)
    expect([one.problems(), reported]).toEqual([[], []])
  })

  test("loses its device: takes the default route's address", async () => {
    const one = watch(null)
    addresses = [...without("eth0"), { device: "eth1", address: "10.0.0.7/24" }]
    one.check()
    await settle(VTEP_SETTLE_MS)
    expect(reported).toEqual([])
    routes = [{ dst: "default", via: "10.0.0.1", device: "eth1" }]
    await settle(VTEP_RETRY_MS)
    expect(reported).toEqual(["10.0.0.7"])
  })

  test.each([
    [null, "100.64.0.1"],
    ["100.64.0.1", "100.64.0.1"],
    ["fd7a::1", "fd7a::1"],
  ])("is on a VPN that stops: takes no other, also after a restart (asked for: %p)", async (advertise, address) => {
    routes = [{ dst: "default", via: "192.168.1.1", device: "eth0" }]
    addresses.push({ device: "eth0", address: "2001:db8::51/64" }, { device: "tailscale0", address: `${address}/32` })
    const running = watch(advertise, address)
    addresses = without("tailscale0")
    running.check()
    const restarted = watch(advertise, address)
    await settle(2 * VTEP_FAMILY_WAIT_MS)
    expect(reported).toEqual([])
    expect(restarted.problems()).toMatchObject([{ hint: expect.stringContaining("bring up tailscale0") }])
  })

  test("is on a VPN that gives the host another one: takes the new one", async () => {
    routes = [{ dst: "default", via: "192.168.1.1", device: "eth0" }]
    saved = { address: "100.64.0.1", device: "tailscale0", isSeparate: true }
    addresses.push({ device: "tailscale0", address: "100.64.0.9/32" })
    watch("100.64.0.1", "100.64.0.1")
    await settle(VTEP_SETTLE_MS)
    expect(reported).toEqual(["100.64.0.9"])
  })

  test("was on the default route's device: follows that route, even if the route has moved first", async () => {
    routes = [{ dst: "default", via: "192.168.1.1", device: "eth0" }]
    const one = watch("192.168.1.51")
    addresses.push({ device: "eth1", address: "10.0.0.7/24" })
    routes = [{ dst: "default", via: "10.0.0.1", device: "eth1" }]
    one.check()
    addresses = without("eth0")
    one.check()
    await settle(VTEP_SETTLE_MS)
    expect(reported).toEqual(["10.0.0.7"])
  })

  const onlyIpv6 = () => [...without("eth0"), { device: "eth0", address: "2001:db8::51/64" }]

  test("is missing in a network with only IPv6: takes that after a while, until IPv4 is back", async () => {
    addresses = onlyIpv6()
    const one = watch(null)
    await settle(VTEP_FAMILY_WAIT_MS - VTEP_RETRY_MS)
    expect(reported).toEqual([])
    await settle(2 * VTEP_RETRY_MS)
    expect([one.problems(), reported]).toEqual([[], ["2001:db8::51"]])
    addresses = [...addresses, { device: "eth0", address: "10.0.0.7/24" }]
    routes = [{ dst: "default", via: "10.0.0.1", device: "eth0" }]
    one.check()
    expect(reported).toEqual(["2001:db8::51", "10.0.0.7"])
  })

  test("keeps its family with --advertise, and where the cluster cannot serve the other one", async () => {
    addresses = onlyIpv6()
    watch("192.168.1.51")
    watch(null, "192.168.1.51", false)
    await settle(2 * VTEP_FAMILY_WAIT_MS)
    expect(reported).toEqual([])
  })

  test("was requested and appears late: takes it then", async () => {
    const one = watch("192.168.1.71", "192.168.1.51")
    expect(one.problems()).toEqual([])
    addresses = [...addresses, { device: "eth0", address: "192.168.1.71/24" }]
    one.check()
    await settle(0)
    expect(reported).toEqual(["192.168.1.71"])
  })

  test("is reported to the cluster until that succeeds", async () => {
    const one = watch("192.168.1.71", "192.168.1.51")
    addresses = [...addresses, { device: "eth0", address: "192.168.1.71/24" }]
    refuse = true
    one.check()
    await nextTurn()
    await settle(VTEP_RETRY_MS)
    await nextTurn()
    refuse = false
    await settle(VTEP_RETRY_MS)
    await nextTurn()
    expect(reported).toEqual(["192.168.1.71"])
    await settle(10 * VTEP_RETRY_MS)
    expect(reported).toEqual(["192.168.1.71"])
  })
})
