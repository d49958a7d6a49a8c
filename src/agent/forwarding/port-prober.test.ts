import { expect, test } from "bun:test"
import { ManualClock } from "../../base/manual-clock.ts"
import { FakeKernel } from "../../kernel/fake/fake-kernel.ts"
import { systemRandom } from "../../linux/runtime/system-clock.ts"
import { type PortProbes, portProbesSchema } from "../../model/diagnostics/forwarding.ts"
import { clusterStateOf, NODE_1, NODE_2, nodeRecord } from "../../overlay/fixture.ts"
import { PROBE_MARKS, probeFrame } from "../../packets/forwarding-probe.ts"
import type { ObservedPort } from "./observed-ports.ts"
import { PortProber } from "./port-prober.ts"
import { ProbeIds } from "./probe-tools.ts"

const NODE_3 = "3".repeat(64)
const MACS = { from: "02:00:00:00:00:02", to: "02:00:00:00:00:01" }
const PORT: ObservedPort = {
  protocol: "tcp",
  address: null,
  hostPort: 8080,
  count: 1,
  family: 4,
  subject: "0.0.0.0:8080/tcp",
  tenant: "default",
  owner: "web",
  target: { to: "172.18.0.2", port: 80, device: "ovl_gwbridge" },
  members: 0,
}

/** Probes a port. `recorded` turns the nonce of a probe into the key that the kernel's records have. */
async function probe({
  members = 0,
  isRecording = true,
  arrives = false,
  isForOtherHost = false,
  isFull = false,
  recorded = (nonce: number) => nonce,
}) {
  const clock = new ManualClock()
  const kernel = new FakeKernel()
  kernel.forwarding.isRecording = () => isRecording
  let sent: PortProbes["probes"] = []
  kernel.forwarding.records = () => (isFull ? [{ family: 4, protocol: "udp", port: 0, ageMs: 0 }] : [])
  kernel.forwarding.probeKeys = () => new Set(sent.map(({ nonce }) => recorded(nonce)))
  const frameOf = (each: PortProbes["probes"][number]) => {
    const bytes = probeFrame(MACS, { ...each, mark: PROBE_MARKS.stopped, from: "192.0.2.2", to: "192.0.2.1" })
    return { bytes, outgoing: false, isForOtherHost, interfaceIndex: 2 }
  }
  kernel.sockets.captureFrames = () => ({
    drain: () => (arrives ? sent.map(frameOf) : []),
    interfaceName: () => "eth0",
    close() {},
  })
  const nodes = [NODE_1, NODE_2, NODE_3].map((id, at) => nodeRecord(id, `192.0.2.${at + 1}`))
  const clusterState = clusterStateOf({ nodes, networks: [], endpoints: [] })
  clusterState.alive.add(NODE_2)
  let requestCount = 0
  const requests = {
    async call(_nodes: unknown, _name: unknown, params: unknown) {
      sent = portProbesSchema.parse(params).probes
      requestCount++
      return new Map().set(NODE_2, { answer: "192.0.2.2" })
    },
  }
  const prober = new PortProber({
    nodeId: NODE_1,
    clusterState,
    clock,
    kernel,
    requests,
    probeIds: new ProbeIds(systemRandom),
  })
  const verdict = prober.probe({ ...PORT, members })
  for (let next = clock.next(); next !== null; next = clock.next()) {
    clock.advance(next - clock.now())
    await new Promise(setImmediate)
  }
  return { ...(await verdict), requestCount }
}

test("a record does not count for a probe that has not arrived", async () => {
  expect(await probe({})).toMatchObject({ state: "not_observed", detail: expect.stringMatching(/has not reached/) })
})

const imitated = (nonce: number) => nonce + 1

test.each([
  ["its own record", {}, "working"],
  ["the record of an imitation", { recorded: imitated }, "failing"],
  ["another host's MAC", { recorded: imitated, isForOtherHost: true }, "not_observed"],
  ["a set that imitations have filled", { recorded: imitated, isFull: true }, "not_observed"],
] as const)("a probe that arrives, with %s", async (_, options, state) => {
  expect((await probe({ arrives: true, ...options })).state).toBe(state)
})

test("no probe is asked for while the rules that stop it are missing", async () => {
  expect(await probe({ isRecording: false })).toMatchObject({ state: "not_observed", requestCount: 0 })
})
