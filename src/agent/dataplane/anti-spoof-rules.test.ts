import { expect, test } from "bun:test"
import { ManualClock } from "../../base/manual-clock.ts"
import { FakeKernel } from "../../kernel/fake/fake-kernel.ts"
import { type AntiSpoofState, HOST_NAMESPACE } from "../../model/dataplane.ts"
import { AntiSpoofRules } from "./anti-spoof-rules.ts"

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
