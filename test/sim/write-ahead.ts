/**
 * The real `BackendDisk` and write-ahead log beside a simulated disk, over tables in memory and a file that loses
 * unflushed sectors. They get every batch and every crash, and must then recover what the simulated disk has (I21).
 */
import { OvlError } from "../../src/base/errors.ts"
import { silentLog } from "../../src/base/log.ts"
import { ManualClock } from "../../src/base/manual-clock.ts"
import { BackendDisk } from "../../src/store/replicated/backend-disk.ts"
import type { RaftDisk, WriteBatch } from "../../src/store/replicated/raft-disk.ts"
import { membersText } from "../../src/store/replicated/raft-rows.ts"
import type { Backend, WriteAheadFile } from "../../src/store/tables/backend.ts"
import { memoryBackend } from "../../src/store/tables/memory-backend.ts"
import type { SeededRandom } from "../support/seeded-random.ts"
import type { SituationCounts } from "./coverage.ts"
import { violated } from "./violation.ts"

const SECTOR_BYTES = 512
const POWER_CUT = new OvlError("store_failed", "power cut")

class SimFile implements WriteAheadFile {
  readonly path = "wal"
  private readonly random: SeededRandom
  private bytes = Buffer.alloc(0)
  /** The flushed content of each sector that has changed since, by offset. */
  private readonly flushed = new Map<number, Buffer>()
  /** The power fails during the next flush or commit. */
  isFailing = false

  constructor(random: SeededRandom) {
    this.random = random
  }

  newCycle(): number {
    return 1 + this.random.below(2 ** 32)
  }

  read(): Uint8Array {
    return Buffer.from(this.bytes)
  }

  allocate(bytes: number): boolean {
    this.bytes = Buffer.alloc(bytes)
    return true
  }

  write(bytes: Uint8Array, offset: number): void {
    for (let at = offset; at < offset + bytes.length; at += SECTOR_BYTES) {
      const sector = this.bytes.subarray(at, at + SECTOR_BYTES)
      const isChanged = !sector.equals(bytes.subarray(at - offset, at - offset + SECTOR_BYTES))
      if (isChanged && !this.flushed.has(at)) this.flushed.set(at, Buffer.from(sector))
    }
    this.bytes.set(bytes, offset)
  }

  flushNow(): void {
    if (this.isFailing) throw POWER_CUT
    this.flushed.clear()
  }

  async flush(): Promise<void> {
    this.flushNow()
  }

  empty(): void {
    this.allocate(0)
  }

  /** Loses one or more of the unflushed sectors. */
  crash(): void {
    const lost = this.random.sample([...this.flushed], 1 + this.random.below(this.flushed.size))
    for (const [at, sector] of lost) this.bytes.set(sector, at)
    this.flushed.clear()
    this.isFailing = false
  }
}

export class WriteAheadMirror {
  private readonly file: SimFile
  private readonly backend: Backend
  private readonly situations: SituationCounts
  private disk: BackendDisk

  constructor(random: SeededRandom, situations: SituationCounts) {
    this.file = new SimFile(random)
    this.situations = situations
    const backend = memoryBackend(this.file)
    this.backend = {
      ...backend,
      commitNow: (work) => {
        if (this.file.isFailing) throw POWER_CUT
        return backend.commitNow(work)
      },
      // A simulation runs no promises: the commit is done at once, and `write` opens the disk again.
      commit: (work) => {
        if (!this.file.isFailing) void backend.commit(work)
        return new Promise(() => {})
      },
    }
    this.disk = this.open()
  }

  /** Leaves out the rows of the state, which never go to the write-ahead file. */
  write(batch: WriteBatch): void {
    this.disk.write({ ...batch, installState: null, flush: null, largeCommand: null }, (error) => {
      if (error !== null && error !== POWER_CUT) throw error
    })
    if (batch.compactTo > 0 && !this.file.isFailing) this.disk = this.open()
  }

  /** `lost`: the batch during which the power fails. */
  crash(lost: WriteBatch | null, expected: RaftDisk): void {
    this.file.isFailing = true
    if (lost !== null) this.write(lost)
    this.file.crash()
    this.disk = this.open()
    const found = contentOf(this.disk)
    const wanted = contentOf(expected)
    const at = wanted.findIndex((line, i) => line !== found[i])
    if (at >= 0) violated("I21", `after a crash the disk has ${found[at]}, not ${wanted[at]}`)
  }

  private open(): BackendDisk {
    const disk = new BackendDisk(this.backend, new ManualClock())
    disk.start({
      ...silentLog,
      info: (_, fields) => {
        if (fields?.entries) this.situations.add("entries recovered from the write-ahead file")
        if (fields?.droppedTornRecord) this.situations.add("torn record dropped")
      },
    })
    return disk
  }
}

function contentOf(disk: RaftDisk): string[] {
  const { persistent, applied, members, acknowledged } = disk.load()
  const first = disk.firstIndex()
  const entries = Array.from({ length: disk.logEntries }, (_, i) => disk.entry(first + i))
  return [
    `term ${persistent.term}, vote ${persistent.votedFor}, commit index ${persistent.commitIndex}`,
    `entries ${first} to ${disk.lastIndex()} after term ${disk.term(first - 1)}`,
    `applied ${applied.term}/${applied.index}`,
    membersText(members),
    `acknowledged indexes ${JSON.stringify([...acknowledged])}`,
    ...entries.map(({ term, index, type, data }) => `${type} ${term}/${index} with checksum ${Bun.hash.crc32(data)}`),
  ]
}
