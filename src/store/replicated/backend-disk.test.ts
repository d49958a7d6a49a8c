import { expect, test } from "bun:test"
import type { OvlError } from "../../base/errors.ts"
import { systemClock } from "../../linux/runtime/system-clock.ts"
import type { Entry } from "../../raft/types.ts"
import { memoryBackend } from "../tables/memory-backend.ts"
import { BackendDisk } from "./backend-disk.ts"
import type { WriteBatch } from "./raft-disk.ts"
import { logKey, NUMBERS_KEY } from "./raft-rows.ts"
import { writeBatch, bootstrapBatch } from "./write-batches.ts"

const entry = (index: number, term: number, data = `${index}/${term}`): Entry => ({
  index,
  term,
  type: "command",
  data: new TextEncoder().encode(data),
})
const write = (disk: BackendDisk, round: Partial<WriteBatch>): Promise<OvlError | null> =>
  new Promise((resolve) => disk.write(writeBatch(round), resolve))
const terms = (disk: BackendDisk): string =>
  Array.from({ length: disk.logEntries }, (_, i) => disk.entry(disk.firstIndex() + i).term).join("")

async function started(): Promise<{ backend: ReturnType<typeof memoryBackend>; disk: BackendDisk }> {
  const backend = memoryBackend()
  const disk = new BackendDisk(backend, systemClock)
  await write(disk, bootstrapBatch(7, "7"))
  await write(disk, {
    entries: [2, 3, 4].map((index) => entry(index, 1)),
    persistent: { term: 1, votedFor: 7, commitIndex: 3 },
  })
  return { backend, disk }
}

test("a reopened log has the entries that were written, less those removed at either end", async () => {
  const { backend, disk } = await started()
  await write(disk, { entries: [entry(4, 2), entry(5, 2)], applied: { index: 3, term: 1 } })
  expect([terms(disk), disk.logEntries, disk.logBytes]).toEqual(["1122", 4, 12])
  await write(disk, { compactTo: 3 })
  const again = new BackendDisk(backend, systemClock)
  for (const found of [disk, again]) {
    expect([terms(found), found.firstIndex(), found.lastIndex(), found.term(3), found.term(2)]).toEqual([
      "22",
      4,
      5,
      1,
      undefined,
    ])
    expect([found.logEntries, found.logBytes]).toEqual([2, 6])
  }
  expect(again.load().applied).toEqual({ index: 3, term: 1 })
  expect(again.load().persistent).toEqual({ term: 1, votedFor: 7, commitIndex: 3 })
  expect(again.load().members.voters).toEqual([7])
  expect(backend.tables.log.pageKeys("", null, 99)).toEqual([logKey(4), logKey(5)])
  await write(again, { entries: [entry(4, 3)] })
  expect(backend.tables.log.pageKeys("", null, 99)).toEqual([logKey(4)])
})

test("a damaged or missing row is an error, not the end of the log", async () => {
  const spoil: [string, (tables: ReturnType<typeof memoryBackend>) => unknown][] = [
    [logKey(4), ({ tables }) => tables.log.get(logKey(4))],
    [NUMBERS_KEY, ({ tables }) => tables.raft.get(NUMBERS_KEY)],
  ]
  for (const [key, get] of spoil) {
    const { backend } = await started()
    const row = (get(backend) as Uint8Array).slice()
    row[row.length - 1]! ^= 1
    await backend.commit(({ log, raft }) => (key === NUMBERS_KEY ? raft : log).put(key, row))
    expect(() => new BackendDisk(backend, systemClock)).toThrow("damaged")
  }
  const { backend } = await started()
  await backend.commit(({ log }) => log.delete(logKey(3)))
  const disk = new BackendDisk(backend, systemClock)
  expect(() => disk.term(3)).toThrow("damaged")
  await backend.commit(({ log }) => log.delete(logKey(4)))
  expect(() => new BackendDisk(backend, systemClock)).toThrow("damaged")
})

test("a row at the wrong index is damaged", async () => {
  const { backend } = await started()
  await backend.commit(({ log }) => log.put(logKey(3), backend.tables.log.get(logKey(2))!))
  expect(() => new BackendDisk(backend, systemClock).term(3)).toThrow("damaged")
})

test("small batches are committed on the event loop only while the store opens", async () => {
  const disk = new BackendDisk(memoryBackend(), systemClock)
  /** Writes 20 batches, and returns how many of them were committed synchronously, before `write` returned. */
  const countInline = async (data: string): Promise<number> => {
    let count = 0
    for (let batch = 0; batch < 20; batch++) {
      const next = disk.lastIndex() + 1
      const written = write(disk, { entries: [entry(next, 1, data), entry(next + 1, 1, data)] })
      if (disk.lastIndex() > next) count++
      await written
    }
    return count
  }
  expect([await countInline("small"), await countInline("x".repeat(40_000))]).toEqual([20, 0])
  disk.mayBlock = false
  expect(await countInline("small")).toBe(0)
})

test("a large entry is replaced after a compaction, whose estimate has taken a part of its size", async () => {
  const { backend, disk } = await started()
  await write(disk, { entries: [entry(5, 1, "x".repeat(1_000))], applied: { index: 3, term: 1 } })
  await write(disk, { compactTo: 3 })
  expect(await write(disk, { entries: [entry(5, 2)] })).toBeNull()
  const again = new BackendDisk(backend, systemClock)
  expect([terms(again), again.logBytes]).toEqual(["12", 3])
})
