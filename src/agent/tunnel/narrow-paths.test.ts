import { expect, test } from "bun:test"
import { type LinkSettings, newObservedPeer, type ObservedPeer } from "../../model/tunnel/wireguard.ts"
import { LOW_MTU_HOLD_MS, NarrowPaths } from "./narrow-paths.ts"

const PEER = "247.110.0.2"
const RELAY = "247.110.0.9"

function peerAt(address: string, endpoint: string | null, more: Partial<ObservedPeer> = {}): ObservedPeer {
  return { ...newObservedPeer(address), allowedIps: [`${address}/32`], endpoint, ...more }
}

function settingsWith(routeMtu?: number): LinkSettings {
  const routes = [{ dst: `${PEER}/32`, source: "247.110.0.1", metric: 20, mtu: routeMtu }]
  return { mtu: 1440, forwarding: false, addresses: [], routes }
}

function narrowOf(peers: ObservedPeer[], mtus: Record<string, number>, routeMtu?: number): readonly string[] {
  return new NarrowPaths((address) => mtus[address] ?? null).find(peers, settingsWith(routeMtu), 0).narrow
}

test("a peer is narrow if its largest packet, padded and encrypted, exceeds the path's MTU", () => {
  const isNarrow = (endpoint: string, mtu: number, routeMtu?: number) =>
    narrowOf([peerAt(PEER, endpoint)], { "192.0.2.2": mtu, "2001:db8::2": mtu }, routeMtu).length > 0
  expect({
    fits: isNarrow("192.0.2.2:4794", 1500),
    oneByteLess: isNarrow("192.0.2.2:4794", 1499),
    overIpv6: isNarrow("[2001:db8::2]:4794", 1500),
    lowerRoute: isNarrow("192.0.2.2:4794", 1436, 1376),
    padded: isNarrow("192.0.2.2:4794", 1440, 1380),
  }).toEqual({ fits: false, oneByteLess: true, overIpv6: true, lowerRoute: false, padded: true })
})

test("a peer without an endpoint or a route is not narrow", () => {
  expect(narrowOf([peerAt(PEER, null), peerAt(RELAY, "192.0.2.9:4794")], {})).toEqual([])
})

test("a narrow peer's address on this relay is narrow too, and its underlay address is left out", () => {
  const allowedIps = [`${PEER}/32`, "192.0.2.2/32", "247.111.0.2/32"]
  expect(narrowOf([peerAt(PEER, "192.0.2.2:4794", { allowedIps })], { "192.0.2.2": 1492 })).toEqual([
    PEER,
    "247.111.0.2",
  ])
})

test("a relayed peer is narrow if either encryption needs fragments", () => {
  const relay = peerAt(RELAY, "192.0.2.9:4794", { allowedIps: [`${RELAY}/32`, "247.111.0.0/16"] })
  const narrow = (toRelay: number, routeMtu?: number) =>
    narrowOf([peerAt(PEER, "247.111.0.2:4794"), relay], { "247.111.0.2": 1440, "192.0.2.9": toRelay }, routeMtu)
  expect({ first: narrow(1500), second: narrow(1496, 1376), neither: narrow(1500, 1376) }).toEqual({
    first: [PEER],
    second: [PEER, RELAY],
    neither: [],
  })
})

test("a relayed peer's smaller packets are merged unless the path to the relay is narrow too", () => {
  const relay = peerAt(RELAY, "192.0.2.9:4794", { allowedIps: [`${RELAY}/32`, "247.111.0.0/16"] })
  const limits = (toRelay: number) => {
    const paths = new NarrowPaths((address) => (address === "192.0.2.9" ? toRelay : 1440))
    return paths.find([peerAt(PEER, "247.111.0.2:4794"), relay], settingsWith(), 0)
  }
  expect({ wide: limits(1500), narrow: limits(1492) }).toEqual({
    wide: { narrow: [PEER], nested: [PEER], nestedBytes: 1376 },
    narrow: { narrow: [PEER, RELAY], nested: [], nestedBytes: 1376 },
  })
})

test("a low MTU outlasts the kernel's memory of it for a while, but not a change of the endpoint", () => {
  let mtu = 1400
  let sentBytes = 0
  const paths = new NarrowPaths(() => mtu)
  const find = (now: number, endpoint = "192.0.2.2:4794") =>
    paths.find([peerAt(PEER, endpoint, { sentBytes: ++sentBytes })], settingsWith(), now).narrow
  find(0)
  mtu = 1500
  const held = find(LOW_MTU_HOLD_MS - 1)
  const ended = find(LOW_MTU_HOLD_MS)
  mtu = 1400
  find(LOW_MTU_HOLD_MS)
  mtu = 1500
  expect({ held, ended, moved: find(LOW_MTU_HOLD_MS, "192.0.2.3:4794") }).toEqual({
    held: [PEER],
    ended: [],
    moved: [],
  })
})

test("an idle peer costs no lookup", () => {
  let lookups = 0
  const paths = new NarrowPaths(() => 1500 + lookups++)
  for (const now of [0, 1_000, 60_000]) paths.find([peerAt(PEER, "192.0.2.2:4794")], settingsWith(), now)
  expect(lookups).toBe(1)
})
