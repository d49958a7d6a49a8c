import { expect, test } from "bun:test"
import { SeededRandom } from "../support/seeded-random.ts"
import type { FileEvent } from "./journal.ts"
import { PowerCutDisk, sectorsOf } from "./power-cut-disk.ts"

const SECTOR = 512

function write(offset: number, text: string): FileEvent {
  return { kind: "write", member: 1, offset, bytes: Buffer.from(text) }
}

function end(begun: number, result: number, durable = false): FileEvent {
  return { kind: "end", member: 1, begun, result, durable }
}

const sync: FileEvent = { kind: "sync", member: 1 }

function diskAfter(...events: FileEvent[]): PowerCutDisk {
  const disk = new PowerCutDisk()
  for (const [position, event] of events.entries()) disk.take(event, position)
  return disk
}

/** The file with every unflushed write dropped. */
function left(disk: PowerCutDisk): string {
  return Buffer.from(disk.image({ kept: 0, torn: 0 }, new SeededRandom(1)).bytes).toString()
}

test("a write is durable when a flush that began after it has ended", () => {
  const events = [write(0, "a"), end(0, 1), sync, write(1, "b"), end(3, 1)]
  expect(left(diskAfter(...events))).toBe("")
  expect(left(diskAfter(...events, end(2, 0, true)))).toBe("a")
  expect(left(diskAfter(...events, end(2, 0, false)))).toBe("")
  expect(Buffer.from(diskAfter(...events).whole()).toString()).toBe("ab")
})

test("a flush does not cover a write that had not returned when it began", () => {
  expect(left(diskAfter(write(0, "a"), sync, end(0, 1), end(1, 0, true)))).toBe("")
})

test("a write with O_DSYNC is durable when it ends; earlier writes are not", () => {
  expect(left(diskAfter(write(0, "a"), end(0, 1), write(1, "b"), end(2, 1, true)))).toBe("\0b")
})

test("a torn write leaves a mix of whole new and old sectors", () => {
  const old = "o".repeat(4 * SECTOR)
  const events = [write(0, old), end(0, old.length), sync, end(2, 0, true), write(0, "n".repeat(4 * SECTOR))]
  const disk = diskAfter(...events)
  const seen = new Set<string>()
  const random = new SeededRandom(7)
  for (let i = 0; i < 200; i++) {
    const bytes = Buffer.from(disk.image({ kept: 0, torn: 1 }, random).bytes).toString()
    const sectors = Array.from({ length: 4 }, (_, at) => new Set(bytes.slice(at * SECTOR, (at + 1) * SECTOR)))
    expect(sectors.every(({ size }) => size === 1)).toBe(true)
    seen.add(sectors.map(([letter]) => letter).join(""))
  }
  expect(seen.size).toBe(16)
})

test("a write is split at sector boundaries", () => {
  const sectors = sectorsOf({ offset: 500, bytes: new Uint8Array(600) })
  expect(sectors.map(({ offset, bytes }) => [offset, bytes.length])).toEqual([
    [500, 12],
    [512, 512],
    [1024, 76],
  ])
})

test("a short write, and a flushed write over an unflushed one, are rejected", () => {
  expect(() => diskAfter(write(0, "ab"), end(0, 1))).toThrow("had the result 1")
  expect(() => diskAfter(write(0, "a"), write(0, "b"), end(1, 1, true))).toThrow("overlaps an earlier")
})
