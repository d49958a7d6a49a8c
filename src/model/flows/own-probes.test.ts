import { expect, test } from "bun:test"
import type { FlowRow } from "./flow.ts"
import { OwnProbes } from "./own-probes.ts"

const DB = "10.65.10.3"
const ROW = {
  from: "workload web",
  to: "workload db",
  family: 4,
  protocol: "tcp",
  port: 80,
  verdict: "allowed",
} as const

/** Returns the connections that are left of each reading after one probe at the time 10,000. */
function left(readings: Partial<FlowRow>[], recording = { began: 0 }) {
  const probes = new OwnProbes()
  probes.announce({ workload: "web", to: DB, protocol: "tcp", port: 80, time: 10_000, durationMs: 1_000 })
  return readings.map(
    (each) => probes.discount({ ...ROW, connections: 1, last: 10_001, ...each }, DB, recording)?.connections,
  )
}

test.each<[string, Partial<FlowRow>[], (number | undefined)[]]>([
  [
    "a probe is no flow, and neither are its last packets",
    [{}, { connections: 0, last: 10_500 }],
    [undefined, undefined],
  ],
  ["the workload's own connection beside a probe counts", [{ connections: 2 }], [1]],
  ["so does its next connection", [{}, { last: 10_500 }], [undefined, 1]],
  ["so does one to another port", [{ port: 81 }], [1]],
  ["a later connection is a flow, even if the probe was lost", [{ last: 20_000 }], [0]],
])("%s", (_, readings, expected) => {
  expect(left(readings)).toEqual(expected)
})

test("a probe from before the recording hides no connection of the workload", () => {
  expect(left([{ last: 12_500 }], { began: 12_000 })).toEqual([1])
})
