/**
 * Models the content of a disk after a power cut: all flushed writes, and of each unflushed write all, none or some sectors. It
 * takes the events of a journal in their order; the power may be cut between any two.
 */
import type { SeededRandom } from "../support/seeded-random.ts"
import { type FileEvent, InvalidRecording } from "./journal.ts"

/** Written atomically by a disk. */
const SECTOR_BYTES = 512
const GROWTH_BYTES = 1 << 16

type Change = { kind: "write"; offset: number; bytes: Uint8Array } | { kind: "truncate"; size: number }

interface Pending {
  change: Change
  begun: number
  /** Position at which the call returned; only a later flush covers the write. */
  ended: number | null
}

/** A file in memory that grows as it is written to. */
class FileBytes {
  #bytes = new Uint8Array(0)
  size = 0

  static copyOf(other: FileBytes): FileBytes {
    const copy = new FileBytes()
    copy.#bytes = other.bytes.slice()
    copy.size = other.size
    return copy
  }

  get bytes(): Uint8Array {
    return this.#bytes.subarray(0, this.size)
  }

  apply(change: Change): void {
    if (change.kind === "write") return this.write(change.offset, change.bytes)
    if (change.size < this.size) this.#bytes.fill(0, change.size, this.size)
    this.#grow(change.size)
    this.size = change.size
  }

  write(offset: number, bytes: Uint8Array): void {
    const end = offset + bytes.length
    this.#grow(end)
    this.#bytes.set(bytes, offset)
    this.size = Math.max(this.size, end)
  }

  #grow(size: number): void {
    if (size <= this.#bytes.length) return
    const larger = new Uint8Array(2 * size + GROWTH_BYTES)
    larger.set(this.#bytes)
    this.#bytes = larger
  }
}

/** Probability that an unflushed write is on the disk, and that it is torn if it is not. */
export interface LossRates {
  kept: number
  torn: number
}

/** From a disk that wrote nothing without a flush to one that wrote everything. */
export const LOSS_RATES: readonly LossRates[] = [
  { kept: 0, torn: 0 },
  { kept: 1, torn: 0 },
  { kept: 0.5, torn: 0 },
  { kept: 0.9, torn: 0.5 },
  { kept: 0.1, torn: 0.5 },
  { kept: 0.3, torn: 1 },
  { kept: 0, torn: 1 },
]

/** Number of unflushed writes by their result in one image. */
export interface Losses {
  kept: number
  dropped: number
  torn: number
}

export class PowerCutDisk {
  readonly #flushed = new FileBytes()
  /** Unflushed changes in the order of their start. */
  #pending: Pending[] = []
  readonly #syncs = new Set<number>()

  /** Throws `InvalidRecording` for events that this model does not support. */
  take(event: FileEvent, position: number): void {
    if (event.kind === "end") return this.#end(event, position)
    if (event.kind === "sync") this.#syncs.add(position)
    else this.#pending.push({ change: changeOf(event), begun: position, ended: null })
  }

  /** The file without a power cut. */
  whole(): Uint8Array {
    const file = FileBytes.copyOf(this.#flushed)
    for (const { change } of this.#pending) file.apply(change)
    return file.bytes
  }

  /** No write has been flushed yet. */
  get isNeverFlushed(): boolean {
    return this.#flushed.size === 0
  }

  image(rates: LossRates, random: SeededRandom): { bytes: Uint8Array; losses: Losses } {
    const file = FileBytes.copyOf(this.#flushed)
    const losses = { kept: 0, dropped: 0, torn: 0 }
    for (const { change } of this.#pending) losses[applyPartly(file, change, rates, random)]++
    return { bytes: file.bytes, losses }
  }

  #end({ begun, result, durable }: FileEvent & { kind: "end" }, position: number): void {
    if (this.#syncs.delete(begun)) {
      if (durable) this.#flush((pending) => pending.ended !== null && pending.ended < begun)
      return
    }
    const pending = this.#pending.find((one) => one.begun === begun)
    if (pending === undefined) throw new InvalidRecording(`the end of event ${begun} came twice`)
    pending.ended = position
    const { change } = pending
    if (change.kind === "truncate" ? result !== 0 : result !== change.bytes.length)
      throw new InvalidRecording(`a change of the file had the result ${result}`)
    // A write with O_DSYNC also flushes the file's size, as fdatasync(2) does.
    if (durable) this.#flush((one) => one === pending || (one.change.kind === "truncate" && one.ended !== null))
  }

  #flush(isCovered: (pending: Pending) => boolean): void {
    const left: Pending[] = []
    for (const pending of this.#pending) {
      if (!isCovered(pending)) left.push(pending)
      else if (left.some((earlier) => overlaps(earlier.change, pending.change)))
        throw new InvalidRecording("a flushed write overlaps an earlier unflushed one")
      else this.#flushed.apply(pending.change)
    }
    this.#pending = left
  }
}

function changeOf(event: FileEvent & { kind: "write" | "truncate" }): Change {
  if (event.kind === "write") return { kind: "write", offset: event.offset, bytes: event.bytes }
  return { kind: "truncate", size: event.size }
}

function overlaps(a: Change, b: Change): boolean {
  if (a.kind === "truncate" || b.kind === "truncate") return true
  return a.offset < b.offset + b.bytes.length && b.offset < a.offset + a.bytes.length
}

function applyPartly(file: FileBytes, change: Change, { kept, torn }: LossRates, random: SeededRandom): keyof Losses {
  if (random.next() < kept) {
    file.apply(change)
    return "kept"
  }
  if (change.kind === "truncate" || random.next() >= torn) return "dropped"
  const sectors = sectorsOf(change).map((sector) => ({ sector, isKept: random.next() < 0.5 }))
  for (const { sector, isKept } of sectors) if (isKept) file.write(sector.offset, sector.bytes)
  const count = sectors.filter(({ isKept }) => isKept).length
  return count === 0 ? "dropped" : count === sectors.length ? "kept" : "torn"
}

/** Splits a write at sector boundaries. */
export function sectorsOf({ offset, bytes }: { offset: number; bytes: Uint8Array }) {
  const sectors: { offset: number; bytes: Uint8Array }[] = []
  for (let at = 0; at < bytes.length;) {
    const end = Math.min(bytes.length, at + SECTOR_BYTES - ((offset + at) % SECTOR_BYTES))
    sectors.push({ offset: offset + at, bytes: bytes.subarray(at, end) })
    at = end
  }
  return sectors
}
