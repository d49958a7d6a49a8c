import { expect, test } from "bun:test"
import { falseAlarms, type Requests, type Sample, unreportedFailures } from "./truth.ts"

const seconds = (from: number, to: number) => Array.from({ length: to - from + 1 }, (_, at) => (from + at) * 1_000)
const client = (failedAtMs: number[], answeredAtMs: number[]): Requests => ({ text: "w1", failedAtMs, answeredAtMs })
const samples = (okUntilMs: number): Sample[] =>
  seconds(0, 40).map((atMs) => ({ atMs, areAllOk: atMs <= okUntilMs, failing: [] }))

test("a failure of more than 25 s beside healthy nodes is a problem", () => {
  expect(unreportedFailures([client(seconds(5, 35), seconds(0, 4))], samples(31_000))).toEqual([
    { kind: "unreported failure", text: "w1: all nodes were ok after 26000 ms of failures" },
  ])
})

test("a failure that a node has reported within 25 s is no problem", () => {
  expect(unreportedFailures([client(seconds(5, 35), seconds(0, 4))], samples(30_000))).toEqual([])
})

test("an answer divides two failures, and nodes may be ok when the last one has ended", () => {
  const interrupted = client([...seconds(0, 19), ...seconds(21, 40)], [20_000])
  const ended = client(seconds(0, 24), seconds(25, 40))
  expect(unreportedFailures([interrupted, ended], samples(40_000))).toEqual([])
})

test("a failing function of the node itself is a false alarm, once; a silent peer is none", () => {
  const failing = { node: "h1", subject: null, state: "failing", observedAt: null, detail: "no answer" } as const
  const sample = {
    atMs: 0,
    areAllOk: false,
    failing: ["egress", "traffic"].map((name) => ({ ...failing, function: name })),
  }
  expect(falseAlarms([sample, sample], [])).toEqual([
    { kind: "false alarm", text: "h1 calls egress failing: no answer" },
  ])
})

test("a failing port is a false alarm unless no member can answer that port", () => {
  const failing = { node: "h1", function: "port", state: "failing", observedAt: null, detail: "no answer" } as const
  const subjects = ["0.0.0.0:8080/tcp", "[::]:8080/udp", "0.0.0.0:18080/tcp"]
  const sample = { atMs: 0, areAllOk: true, failing: subjects.map((subject) => ({ ...failing, subject })) }
  expect(falseAlarms([sample], [8080])).toEqual([
    { kind: "false alarm", text: "h1 calls port 0.0.0.0:18080/tcp failing: no answer" },
  ])
})
