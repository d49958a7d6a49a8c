import { expect, test } from "bun:test"
import * as fc from "fast-check"
import { parseBlocks } from "../../../packets/pcapng/blocks.ts"
import { FrameMerger } from "./frame-merger.ts"

const ORIGIN = 1_800_000_000_000_000_000n

test("frames of any size come out whole, once, and in the order of their time to the nanosecond", async () => {
  const frame = fc.record({ late: fc.nat(25), size: fc.constantFrom(1, 60, 1_514, 65_535, 262_144) })
  const property = fc.property(fc.array(fc.array(frame)), (rounds) => {
    const merger = new FrameMerger(ORIGIN)
    const added: [bigint, number | bigint][] = []
    const taken: [bigint, number | bigint][] = []
    const take = (until: bigint) =>
      merger.take(until, Number.POSITIVE_INFINITY, (blocks) => {
        for (const block of parseBlocks(blocks))
          if (block.kind === "frame") taken!.push([block.time, Bun.hash(block.bytes)])
      })
    for (const [round, frames] of rounds.entries()) {
      const now = ORIGIN + BigInt(round * 10)
      for (const { late, size } of frames) {
        const time = now + BigInt(late)
        const bytes = new Uint8Array(size).fill(added!.length)
        merger.add({ interface: 0, time, length: size, bytes })
        added!.push([time, Bun.hash(bytes)])
      }
      take(now + 9n)
    }
    take(ORIGIN + 1_000n)
    expect(taken).toEqual(added!.toSorted(([a], [b]) => Number(a - b)))
  })
  await fc.assert(property, { numRuns: 30 })
})
