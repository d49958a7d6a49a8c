import { expect, test } from "bun:test"
import type { ProbeDirection, ProbeView } from "../../model/diagnostics/probe.ts"
import { jumboAdvice } from "./jumbo-frames.ts"

const OPEN = { small: true, full: true }
const SILENT = { small: null, full: null }

function path(there: ProbeDirection, back = there): ProbeView {
  const unknown = { ms: null, largest: null, clockAheadMs: null, refused: null }
  return { node: "n2", address: "192.168.1.52", there, back, mtu: 1450, ...unknown }
}

test.each([
  ["the device supports them", 9216, [path(OPEN)], true],
  ["one node is down", 9216, [path(OPEN), path(SILENT)], true],
  ["the device does not support them", 1500, [path(OPEN)], false],
  ["the driver names no limit", undefined, [path(OPEN)], false],
  ["a path loses frames already", 9216, [path(OPEN), path(OPEN, { small: true, full: false })], false],
  ["no other node answers", 9216, [path(SILENT)], false],
])("advice on jumbo frames where %s", (_, maxMtu, paths, isGiven) => {
  const facts = {
    links: [{ name: "eth0", mtu: 1500, maxMtu, up: true }],
    addresses: [{ device: "eth0", address: "192.168.1.51/24" }],
    routes: [],
    forwarding: false,
    forwardingDevices: [],
    switchedDevices: [],
  }
  expect(jumboAdvice(facts, "192.168.1.51", paths) !== null).toBe(isGiven)
})
