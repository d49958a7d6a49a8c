import { expect, test } from "bun:test"
import { ManualClock } from "../../base/manual-clock.ts"
import { NODE_2, nodeRecord } from "../../overlay/fixture.ts"
import { TunnelledVxlan } from "./tunnelled-vxlan.ts"

const PEER = nodeRecord(NODE_2, "192.168.1.52")

/** Whether the pair counts as blocked after each result. Null: the peer's daemon takes no part. */
async function verdicts(results: (boolean | null)[], hasHellos = true): Promise<boolean[]> {
  const clock = new ManualClock()
  const found = [] as boolean[]
  let result: boolean | null = null
  const passesInTunnel = async () => new Map(result === null ? [] : [[PEER.id, result]])
  const vxlan = new TunnelledVxlan({ passesInTunnel }, clock, "tunnel")
  for (result of results) {
    await vxlan.check([{ peer: PEER, helloAt: hasHellos ? clock.monotonic() : 0, activity: () => null }])
    found.push(vxlan.isBlocked(PEER.id))
    clock.advance(60_000)
  }
  await vxlan.check([])
  return [...found, vxlan.isBlocked(PEER.id)]
}

test("two losses in a row are a fault, until a probe passes or the pair leaves the tunnel", async () => {
  expect(await verdicts([false, true, false, false, null, true])).toEqual([
    false,
    false,
    false,
    true,
    true,
    false,
    false,
  ])
  expect(await verdicts([false, false])).toEqual([false, true, false])
})

test("a daemon that does not run is no fault", async () => {
  expect(await verdicts([null, null, null])).not.toContain(true)
})

test("losses are no fault of VXLAN while the tunnel passes no hello either", async () => {
  expect(await verdicts([false, false, false], false)).not.toContain(true)
})
