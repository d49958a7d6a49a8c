import { expect, test } from "bun:test"
import { ManualClock } from "../../base/manual-clock.ts"
import type { WireguardDevice } from "../../kernel/kernel.ts"
import { type LinkSettings, newObservedPeer } from "../../model/tunnel/wireguard.ts"
import type { DesiredPeer } from "../../overlay/tunnel/desired.ts"
import { DeviceSync, type DeviceSyncOptions } from "./device-sync.ts"
import { HOLDS_MAX } from "./endpoint-hold.ts"
import { HANDSHAKE_BYTES, ONE_WAY_AFTER_MS } from "./handshake-turns.ts"

const RELAYED = "247.111.0.2:4794"
const DIRECT = "203.0.113.2:4794"
const CONFIG = { publicKey: "peer", allowedIps: ["247.110.0.2/32"], keepaliveSeconds: 25 }
const DESIRED: DesiredPeer = { ...CONFIG, endpoint: DIRECT, isVerified: true, turn: "first", instance: "1" }

/**
 * A device with a packet in each millisecond and a round trip of 200 ms. `sourceOf` gives the path of the peer's reply.
 * Returns a function that runs reconciles.
 */
function busyDevice(sourceOf: (endpoint: string) => string) {
  const clock = new ManualClock()
  const peer = { ...newObservedPeer("peer"), ...CONFIG, endpoint: RELAYED, lastHandshake: 1 }
  const state = { underWay: Array.from({ length: 200 }, () => RELAYED), writes: 0 }
  const exchangePacket = () => {
    state.underWay.push(sourceOf(peer.endpoint))
    peer.endpoint = state.underWay.shift()!
    clock.advance(1)
  }
  const device: WireguardDevice = {
    name: "ovl-wg",
    index: 1,
    implementation: "kernel",
    mergesPackets: false,
    ensureSettings: () => [],
    read: async () => ({ privateKey: "key", port: 4794, peers: [{ ...peer }] }),
    configure: async ({ peers }) => {
      Object.assign(peer, ...peers)
      state.writes++
      exchangePacket()
    },
  }
  const sync = new DeviceSync({
    name: device.name,
    port: 4794,
    clock,
  } as Partial<DeviceSyncOptions> as DeviceSyncOptions)
  sync.device = device
  return async (count: number) => {
    state.writes = 0
    for (let pass = 0; pass < count; pass++) {
      do {
        await sync.read()
        await sync.syncPeers("key", [DESIRED])
      } while (sync.isHolding)
      for (let ms = 0; ms < 1_010; ms++) exchangePacket()
    }
    return state
  }
}

test("a pair with traffic in both directions leaves its old path", async () => {
  const passes = busyDevice((endpoint) => endpoint)
  expect(new Set((await passes(2)).underWay)).toEqual(new Set([DIRECT]))
  expect((await passes(1)).writes).toBe(0)
})

test("a peer that keeps to another path costs one write in a pass in the end", async () => {
  const passes = busyDevice(() => RELAYED)
  await passes(HOLDS_MAX + 1)
  expect((await passes(3)).writes).toBe(3)
})

test("a session counts as ended while the device is still being written", async () => {
  const clock = new ManualClock()
  const session = { lastHandshake: 1, receivedBytes: HANDSHAKE_BYTES.response }
  const peer = { ...newObservedPeer("peer"), ...CONFIG, ...session, endpoint: DIRECT }
  const sync = new DeviceSync({ port: 4794, clock } as Partial<DeviceSyncOptions> as DeviceSyncOptions)
  const duringWrites: boolean[] = []
  sync.device = {
    name: "ovl-wg",
    index: 1,
    implementation: "kernel",
    mergesPackets: false,
    ensureSettings: () => [],
    read: async () => ({ privateKey: "key", port: 4794, peers: [peer] }),
    configure: async () => void duringWrites.push(sync.hasSession("peer")),
  }
  for (const ms of [0, ONE_WAY_AFTER_MS]) {
    clock.advance(ms)
    await sync.read()
    await sync.syncPeers("key", [{ ...DESIRED, awaitsFirstHello: true }])
  }
  expect(duringWrites).toEqual([false])
})

test("new MTUs reach the device and its routes at once, and are no repair", async () => {
  const written: LinkSettings[] = []
  const repairs: string[] = []
  const ensureSettings = (settings: LinkSettings) => {
    if (Bun.deepEquals(settings, written.at(-1))) return []
    written.push(settings)
    return ["route"]
  }
  const kernel = { tunnel: { ensureDevice: async () => ({ index: 1, ensureSettings }) } }
  const onRepair = (objects: string[]) => repairs.push(...objects)
  const sync = new DeviceSync({ kernel, onRepair } as unknown as DeviceSyncOptions)
  const route = { dst: "247.110.0.2/32", source: "247.110.0.1", metric: 20 }
  const narrow = { mtu: 1440, forwarding: false, addresses: [], routes: [{ ...route, mtu: 1300 }] }
  const wide = { mtu: 8940, limits: new Map() }
  sync.applyMtus(wide)
  await sync.syncLink(narrow, false)
  const recheck = sync.syncLink(narrow, true)
  sync.applyMtus(wide)
  expect(written).toEqual([narrow, { ...narrow, mtu: 8940, routes: [route] }])
  await recheck
  expect(repairs).toEqual([])
})

test("a merger that cannot be written fails no reconcile, is logged once, and is tried again at a recheck", async () => {
  const calls = { writes: 0, warnings: 0 }
  const ensureMerger = () => {
    calls.writes++
    throw new Error("ovl-split: a device of another program has this name")
  }
  const kernel = { tunnel: { ensureMerger, ensureDevice: async () => ({ index: 1, ensureSettings: () => [] }) } }
  const log = { warn: () => calls.warnings++ }
  const sync = new DeviceSync({ kernel, log, clock: new ManualClock() } as unknown as DeviceSyncOptions)
  await sync.syncLink({ mtu: 1440, forwarding: false, addresses: [], routes: [] }, false)
  for (const recheck of [false, false, true]) sync.syncMerger(recheck)
  expect(calls).toEqual({ writes: 2, warnings: 1 })
})
