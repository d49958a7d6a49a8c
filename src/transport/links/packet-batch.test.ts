import { expect, test } from "bun:test"
import { BATCH_MAX_BYTES, BatchWriter, type Device, readBatch } from "./packet-batch.ts"

const data = (length: number) => new Uint8Array(length).fill(4)
const probe = (length: number) => new Uint8Array(length).fill(0x6f)

function runsOf(packets: readonly (readonly [Uint8Array, from?: Device, to?: Device])[]): string[] {
  const writer = new BatchWriter()
  for (const [packet, from = 0, to = 0] of packets) expect(writer.add(from, to, packet)).toBe(true)
  const { runs, acknowledged } = readBatch(writer.finish(7))
  expect(acknowledged).toBe(7)
  expect(Buffer.concat(runs.map(({ bytes }) => bytes))).toEqual(Buffer.concat(packets.map(([packet]) => packet)))
  return runs.map(({ from, to, packets, segmentBytes }) => `${from}>${to} ${packets}x${segmentBytes}`)
}

test("a run ends with a shorter packet, and before a longer one or one of other devices", () => {
  expect(runsOf([[data(99)], [data(99)], [data(50)], [data(50)], [data(99)], [data(99), 1], [data(99), 1, 1]])).toEqual(
    ["0>0 3x99", "0>0 1x50", "0>0 1x99", "1>0 1x99", "1>1 1x99"],
  )
})

test("a probe shares no run", () => {
  expect(runsOf([[data(99)], [probe(99)], [probe(99)], [data(99)]])).toEqual(Array(4).fill("0>0 1x99"))
})

test("a run fits into one send", () => {
  expect(runsOf(Array(64).fill([data(1_500)]))).toEqual(["0>0 43x1500", "0>0 21x1500"])
})

test("a full batch takes no further packet", () => {
  const writer = new BatchWriter()
  const added = Array.from({ length: 12 }, () => writer.add(0, 0, data(65_507)))
  expect([added.filter(Boolean).length, readBatch(writer.finish(0)).packets]).toEqual([10, 10])
})

test.each([
  ["no bytes", "text"],
  ["a cut head", Uint8Array.of(0)],
  ["a cut head of a run", Uint8Array.of(0, 0, 0, 0, 0)],
  ["a third source", Uint8Array.of(0, 0, 2, 0, 0, 1, 0, 1, 9)],
  ["a third destination", Uint8Array.of(0, 0, 0, 2, 0, 1, 0, 1, 9)],
  ["packets without a length", Uint8Array.of(0, 0, 0, 0, 0, 0, 0, 1, 9)],
  ["an empty run", Uint8Array.of(0, 0, 0, 0, 0, 1, 0, 0)],
  ["a cut run", Uint8Array.of(0, 0, 0, 0, 0, 1, 0, 2, 9)],
  ["too many packets", Uint8Array.of(0, 0, 0, 0, 0, 1, 0, 65, ...data(65))],
  ["too many bytes", new Uint8Array(BATCH_MAX_BYTES + 1)],
])("refuses %s", (_what, message) => {
  expect(() => readBatch(message)).toThrow("malformed batch")
})
