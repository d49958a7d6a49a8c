import { expect, test } from "bun:test"
import { silentLog } from "../../base/log.ts"
import { ManualClock } from "../../base/manual-clock.ts"
import { NODE_1, topologyAt, tunnelClusterState } from "../../overlay/fixture.ts"
import { DRAIN_MS, KeyRotation, type KeyRotationOptions } from "./key-rotation.ts"

test("a daemon that was delayed still gives its peers time to move their routes before it changes its key", async () => {
  const clock = new ManualClock()
  const topology = structuredClone(topologyAt(NODE_1, tunnelClusterState(true)))
  Object.assign(topology.self.tunnel!, { rotating: true, nextKey: "next" })
  for (const peer of topology.peers) peer.alive = true
  const state = { hasSession: false, isPromoted: false }
  const promote = () => Object.assign(state, { isPromoted: true })
  const rotation = new KeyRotation({
    clock,
    log: silentLog,
    keys: { current: { publicKey: "former" }, next: () => ({ publicKey: "next" }), promote },
    standby: { syncLink() {}, read() {}, syncPeers() {}, hasSession: () => state.hasSession },
    standbyEndpoint: () => null,
  } as unknown as KeyRotationOptions)
  const isPromotedAfter = async (ms: number) => {
    clock.advance(ms)
    await rotation.syncStandby(topology)
    rotation.advance(topology)
    return state.isPromoted
  }
  await isPromotedAfter(0)
  state.hasSession = true
  const atHandshake = await isPromotedAfter(2 * DRAIN_MS)
  expect({ atHandshake, afterDrain: await isPromotedAfter(DRAIN_MS) }).toEqual({ atHandshake: false, afterDrain: true })
})

test("routes that return late to the main device get their time to drain", async () => {
  const clock = new ManualClock()
  const topology = structuredClone(topologyAt(NODE_1, tunnelClusterState(true)))
  Object.assign(topology.self.tunnel!, { rotating: true, publicKey: "next", nextKey: "next" })
  for (const peer of topology.peers) peer.alive = true
  let isConfirmed = false
  const rotation = new KeyRotation({
    clock,
    log: silentLog,
    keys: { current: { publicKey: "next" } },
    main: { hasSession: () => true },
    standby: { syncLink() {}, read() {}, syncPeers() {}, hasSession: () => true, peers: new Map() },
    standbyEndpoint: () => null,
    hellos: { isConfirmedFor: () => isConfirmed },
  } as unknown as KeyRotationOptions)
  const isOverAfter = async (ms: number) => {
    clock.advance(ms)
    await rotation.syncStandby(topology)
    return rotation.advance(topology) === null
  }
  await isOverAfter(0)
  isConfirmed = true
  const atReturn = await isOverAfter(15_000)
  expect({ atReturn, afterDrain: await isOverAfter(DRAIN_MS) }).toEqual({ atReturn: false, afterDrain: true })
})
