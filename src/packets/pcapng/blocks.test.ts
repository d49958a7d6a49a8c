import { expect, test } from "bun:test"
import {
  type Block,
  BlockSplitter,
  interfaceBlock,
  networkDescription,
  packetBlockBytes,
  parseBlocks,
  parseNetworkDescription,
  sectionBlock,
  statisticsBlock,
  writePacketBlock,
} from "./blocks.ts"
import { seededRandom } from "../../../test/support/seed.ts"

const FRAME = { interface: 0, time: 1_797_621_395_204_190_557n, length: 98, bytes: new Uint8Array([1, 2, 3, 4, 5]) }

function stream(): Uint8Array {
  const packet = new Uint8Array(packetBlockBytes(FRAME.bytes.length))
  writePacketBlock(packet, new DataView(packet.buffer), 0, FRAME)
  return Buffer.concat([
    sectionBlock("ovl", ["node n3 is not captured: it is down"]),
    interfaceBlock("web@n1", "network red, VNI 256", 64),
    packet,
    statisticsBlock(0, FRAME.time, 12, 3),
  ])
}

test("blocks are read as they were written, however the stream is cut", () => {
  const whole = stream()
  const expected: Block[] = [
    { kind: "section", comment: "node n3 is not captured: it is down" },
    { kind: "interface", name: "web@n1", description: "network red, VNI 256" },
    { kind: "frame", ...FRAME },
    { kind: "statistics", interface: 0, time: FRAME.time, received: 12, dropped: 3 },
  ]
  for (const size of [1, 7, 64, whole.length]) {
    const splitter = new BlockSplitter()
    const blocks: Block[] = []
    for (let at = 0; at < whole.length; at += size)
      blocks.push(...parseBlocks(splitter.add(whole.slice(at, at + size))).map((block) => structuredClone(block)))
    expect(blocks).toEqual(expected)
  }
})

test("altered streams are read or refused, and never read beyond their end", () => {
  const random = seededRandom()
  let refused = 0
  for (let round = 0; round < 3_000; round++) {
    const bytes = stream()
    for (let n = 0; n <= random.below(4); n++) bytes[random.below(bytes.length)] = random.below(256)
    try {
      parseBlocks(new BlockSplitter().add(bytes))
    } catch (error) {
      expect((error as Error).message).toStartWith("malformed pcapng")
      refused++
    }
  }
  expect(refused).toBeGreaterThan(100)
})

test("the description of a point names its network", () => {
  expect(parseNetworkDescription(networkDescription({ name: "red", vni: 256 }))).toEqual({ name: "red", vni: 256 })
  expect([parseNetworkDescription("underlay"), parseNetworkDescription(null)]).toEqual([null, null])
})
