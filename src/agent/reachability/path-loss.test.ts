import { expect, test } from "bun:test"
import { ManualClock } from "../../base/manual-clock.ts"
import { NODE_2, nodeRecord } from "../../overlay/fixture.ts"
import { PathLoss } from "./path-loss.ts"
import { PATH_TURN_MS } from "./path-monitor.ts"

const PATH = { peer: nodeRecord(NODE_2, "192.168.1.52"), way: "plain" } as const

/** Returns the reported loss after each turn. Only the first turn has a gap, and each measures the next share. */
async function reported(...shares: (number | null)[]): Promise<(number | null)[]> {
  const clock = new ManualClock()
  const found = [] as (number | null)[]
  const takeGaps = () => new Map(found.length === 0 ? [[NODE_2, PATH.way]] : [])
  const loss = new PathLoss({ takeGaps, measureLoss: async () => shares[found.length] ?? null }, clock)
  for (const _ of shares) {
    await loss.check([PATH])
    found.push(loss.lossTo(NODE_2)?.share ?? null)
    clock.advance(PATH_TURN_MS)
  }
  return found
}

test("a path is lossy after two measurements, until its loss is small", async () => {
  expect(await reported(0.5, 0.4, 0.06, 0.02)).toEqual([null, 0.4, 0.06, null])
})

test("one bad measurement is no fault, and the path is not measured again without a new gap", async () => {
  expect(await reported(0.5, 0, 0.5, 0.5)).toEqual([null, null, null, null])
})

test("a peer that stops answering is not lossy", async () => {
  expect(await reported(0.5, 0.5, null)).toEqual([null, 0.5, null])
})
