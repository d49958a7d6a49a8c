import { expect, test } from "bun:test"
import { ManualClock } from "../../base/manual-clock.ts"
import { FakeKernel } from "../../kernel/fake/fake-kernel.ts"
import { systemRandom } from "../../linux/runtime/system-clock.ts"
import { HOST_NAMESPACE } from "../../model/kernel/dataplane.ts"
import { readProbe } from "../../packets/forwarding-probe.ts"
import { READING_MS } from "./forwarding-monitor.ts"
import { ProbeIds } from "./probe-tools.ts"
import { OUTAGE_KEPT_MS, UplinkWatch } from "./uplink-watch.ts"

const MACS = { mac: "02:00:00:00:00:02", bridgeMac: "02:00:00:00:00:01" }
const SOURCE = {
  bridge: "ovl_gwbridge" as const,
  netns: HOST_NAMESPACE,
  ifname: "eth1",
  address: "172.18.0.2",
  ...MACS,
}

interface Host {
  device: string
  via: string | null
  leftAs: string | null
  from: string
  isSilent: boolean
  arePeersRunning: boolean
}

/** Returns a watch whose probes and workloads have been answered, unless `first` says otherwise. */
async function watched(peers = 1, first: Partial<Host> = {}) {
  const clock = new ManualClock()
  const kernel = new FakeKernel()
  const way = { device: "uplink0", via: "192.0.2.254", leftAs: "192.0.2.1", from: SOURCE.address }
  const host: Host = { ...way, isSilent: false, arePeersRunning: true, ...first }
  const uplink = kernel.host.addLink(HOST_NAMESPACE, { name: "uplink0", addresses: new Set(["192.0.2.1/24"]) })
  kernel.forwarding.isRecording = () => true
  let nonce = 0
  kernel.forwarding.sendFrames = (_ns, _device, frames) => {
    for (const frame of frames) nonce = readProbe(frame).nonce ?? 0
  }
  kernel.forwarding.probeKeys = () => new Set(host.leftAs === null ? [] : [nonce])
  kernel.forwarding.probeSource = () => host.leftAs
  kernel.diagnostics.route = () => ({ device: host.device, via: host.via, source: null, mtu: 1500 })
  const areRunning = async () => host.arePeersRunning
  const watch = new UplinkWatch({ kernel, clock, probeIds: new ProbeIds(systemRandom), areRunning }, 4)
  const targets = ["a", "b"]
    .slice(0, peers)
    .map((nodeId) => ({ nodeId, name: `node ${nodeId}`, address: "192.0.2.2", port: 1 }))
  let turn = 0
  const check = () =>
    watch.check(
      { ...SOURCE, address: host.from },
      { targets, target: targets[turn++ % peers], isSilent: host.isSilent },
    )
  /** Changes the host, and returns the verdict after some readings with these connections of workloads. */
  async function after(change: Partial<Host>, connections: "answered" | "lost" | "none", readings = 3) {
    Object.assign(host, change)
    for (let reading = 0; reading < readings; reading++) {
      await check()
      clock.advance(READING_MS)
      if (connections === "answered") watch.sawAnswer(0)
      if (connections === "lost") watch.sawUnanswered()
    }
    return check()
  }
  await after({}, "answered")
  return { after, clock, host, kernel, uplink, watch, targets }
}

test("a VPN that has worked is at fault for lost connections only if nothing arrives by it", async () => {
  const { after, kernel } = await watched(0, { device: "wg0", via: null })
  kernel.vpn = () => ({
    family: 4,
    device: "wg0",
    prefix: "0.0.0.0/1",
    rules: null,
    uplink: { device: "uplink0", via: null },
  })
  let packets = 0
  kernel.receivedPackets = () => packets++
  const withArrivals = await after({}, "lost")
  kernel.receivedPackets = () => packets
  const dead = await after({}, "lost")
  const idle = await after({}, "none", 10)
  expect({ withArrivals, dead: dead?.detail, idle }).toEqual({
    withArrivals: null,
    dead: expect.stringContaining("does not answer workloads, whose packets leave by wg0"),
    idle: null,
  })
})

test("an answer that comes after a dead VPN was bypassed does not count for the VPN", async () => {
  const { after, clock, host, kernel, watch } = await watched(0)
  const uplink = { device: "uplink0", via: null }
  kernel.vpn = () => ({ family: 4, device: "wg0", prefix: "0.0.0.0/1", rules: null, uplink })
  await after({ device: "wg0" }, "lost")
  host.device = "uplink0"
  clock.advance(READING_MS)
  watch.sawAnswer(0)
  expect((await after({ device: "wg0" }, "none"))?.detail).toContain("by which no answer has come yet")
})

const CHANGES: [Partial<Host>, string][] = [
  [{ device: "tun0", via: null }, "leave by tun0 instead of uplink0 via 192.0.2.254"],
  [{ via: "192.0.2.9" }, "leave by uplink0 via 192.0.2.9 instead of uplink0 via 192.0.2.254"],
  [{ leftAs: "198.51.100.7" }, "leave with the source 198.51.100.7 instead of 192.0.2.1"],
  [{ leftAs: null }, "are dropped after routing"],
  [{ isSilent: true }, "not even from the running node a"],
]

test.each(CHANGES)("lost connections after the change %j are a fault beyond the host", async (change, text) => {
  const { after } = await watched()
  expect(await after(change, "lost")).toMatchObject({ place: "beyond", detail: expect.stringContaining(text) })
})

test.each(CHANGES)("the change %j is no fault without a lasting loss", async (change) => {
  const { after } = await watched()
  const idle = await after(change, "none")
  const brief = await after({}, "lost", 2)
  expect({ idle, brief, answered: await after({}, "answered") }).toEqual({ idle: null, brief: null, answered: null })
})

test.each<[string, Partial<Host>]>([
  ["nothing has changed", {}],
  ["the silent node does not run", { isSilent: true, arePeersRunning: false }],
  ["another workload is probed", { from: "172.18.0.3", leftAs: "192.0.2.7" }],
])("calls to a dead server are no fault if %s", async (_, change) => {
  const { after } = await watched()
  expect(await after(change, "lost")).toBeNull()
})

test("calls to a dead server are no fault after the outside has answered by a new exit", async () => {
  const { after } = await watched()
  await after({ device: "tun0" }, "answered")
  expect(await after({}, "lost")).toBeNull()
})

test("a node that has never answered is no evidence", async () => {
  const { after } = await watched(1, { isSilent: true })
  expect(await after({}, "lost")).toBeNull()
})

test("an outage ends when workloads no longer try", async () => {
  const { after } = await watched()
  await after({ device: "tun0" }, "lost")
  expect(await after({}, "none", OUTAGE_KEPT_MS / READING_MS)).toBeNull()
})

test("several silent nodes are a fault of an idle host, until a workload is answered", async () => {
  const { after } = await watched(2)
  expect(await after({ isSilent: true }, "none")).toMatchObject({ place: "beyond" })
  expect(await after({}, "answered")).toBeNull()
})

test("an uplink that has lost its address is the host's own fault, until a workload is answered", async () => {
  const { after, uplink } = await watched()
  uplink.addresses.clear()
  expect(await after({ isSilent: true }, "none")).toMatchObject({ place: "link", packets: [{ from: "192.0.2.1" }] })
  expect(await after({}, "answered")).toBeNull()
})

test("a lost address is no fault while probes leave with another one, and nothing else fails", async () => {
  const { after, uplink } = await watched(0)
  uplink.addresses.clear()
  expect(await after({ leftAs: "192.0.2.77" }, "none")).toBeNull()
  expect(await after({}, "lost")).toMatchObject({ place: "link" })
})

test("calls to a dead server are no fault after the uplink has got a new address", async () => {
  const { after, uplink } = await watched()
  uplink.addresses.add("192.0.2.7/24")
  expect(await after({ leftAs: "192.0.2.7" }, "lost")).toBeNull()
})

test("nodes that have never answered do not confirm the silence of one that has", async () => {
  const { watch, targets } = await watched(2, { isSilent: true })
  await watch.check(SOURCE, { targets, target: targets[0], isSilent: false })
  await watch.check(SOURCE, { targets, target: targets[0], isSilent: true })
  expect(await watch.check(SOURCE, { targets, target: targets[1], isSilent: true })).toBeNull()
})
