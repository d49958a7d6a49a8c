import { expect, test } from "bun:test"
import { silentLog } from "../../base/log.ts"
import { ManualClock } from "../../base/manual-clock.ts"
import { FakeKernel } from "../../kernel/fake/fake-kernel.ts"
import { type EgressState, HOST_NAMESPACE } from "../../model/kernel/dataplane.ts"
import type { AntiSpoofState } from "../../model/kernel/firewall.ts"
import { egressAntiSpoof } from "../../overlay/desired-rules.ts"
import { catalogOf } from "../../overlay/fixture.ts"
import { AntiSpoofRules, AntiSpoofSync } from "./anti-spoof.ts"
import type { AttachPlan } from "./plan-attach.ts"
import { RepairTracker } from "./repair-tracker.ts"

test("a port is allowed, beside the others, although another program has just removed the rules", () => {
  const port = (n: number) => ({ device: `port${n}`, mac: `02:00:00:00:00:0${n}`, addresses: [`10.0.0.${n}`] })
  const state: AntiSpoofState = { place: "overlay", gateways: [], allowSpoof: false, ports: [port(1)] }
  const kernel = new FakeKernel({})
  const rules = new AntiSpoofRules({ kernel, clock: new ManualClock() })
  rules.install(HOST_NAMESPACE, state)
  kernel.applyAntiSpoof(HOST_NAMESPACE, null)
  rules.allowPorts(HOST_NAMESPACE, [port(2)])
  expect(kernel.antiSpoofMatches(HOST_NAMESPACE, { ...state, ports: [port(1), port(2)] })).toBe(true)
})

test("a failed removal of anti-spoofing rules is reported and retried, and does not stop the reconcile", () => {
  const kernel = new FakeKernel({ facts: { routes: [] } })
  const repairs = new RepairTracker({ kernel, log: silentLog, onRepair: () => {} })
  const catalog = catalogOf({ nodes: [], networks: [], endpoints: [] })
  const guards = new AntiSpoofSync({ nodeId: "", kernel, catalog, repairs, clock: new ManualClock() })
  const bridge = { address: "172.18.0.1/16", mtu: 1500, mac: "02:00:00:00:00:01", loopback: false, forwarding: [] }
  const egress: EgressState = { ...bridge, ports: new Map(), ipv6: null }
  const rulesMatch = () => kernel.antiSpoofMatches(HOST_NAMESPACE, egressAntiSpoof(egress))
  guards.checkEgress(egress)
  expect(rulesMatch()).toBe(true)
  const { applyAntiSpoof: applyGuard } = kernel
  kernel.applyAntiSpoof = () => {
    throw new Error("no memory")
  }
  guards.checkEgress(null)
  expect(repairs.problems).toHaveLength(1)
  expect(rulesMatch()).toBe(true)
  kernel.applyAntiSpoof = applyGuard
  guards.checkEgress(null)
  expect(repairs.problems).toEqual([])
  expect(rulesMatch()).toBe(false)
})

test("an attach counts a rewritten table as a repair, and fails on any other refusal", () => {
  const kernel = new FakeKernel()
  const repairs = new RepairTracker({ kernel, log: silentLog, onRepair: () => {} })
  const catalog = catalogOf({ nodes: [], networks: [], endpoints: [] })
  const sync = new AntiSpoofSync({ nodeId: "", kernel, catalog, repairs, clock: new ManualClock() })
  const attach = (device: string, guards: AttachPlan["guards"] = new Map()) => {
    const port = { device, mac: "02:00:00:00:00:01", addresses: [] }
    sync.applyAttach({ operations: [], guards, ports: [[HOST_NAMESPACE, port]], recordProgrammed() {} })
  }
  attach("port1", new Map([[HOST_NAMESPACE, { place: "egress", ports: [] }]]))
  attach("port2")
  expect(repairs.count).toBe(0)
  kernel.applyAntiSpoof(HOST_NAMESPACE, null)
  attach("port3")
  expect(repairs.count).toBe(1)
  kernel.changeAntiSpoofPorts = () => {
    throw new Error("no memory")
  }
  expect(() => attach("port4")).toThrow("no memory")
  expect(repairs.count).toBe(1)
})
