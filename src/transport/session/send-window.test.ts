import { expect, test } from "bun:test"
import type { SendPriority } from "../peer.ts"
import { SendWindow } from "./send-window.ts"
import { nextTurn } from "../../../test/support/wait.ts"

const PIECE_BYTES = 1_000

/** Creates a send window that admits two messages of PIECE_BYTES at once, and lets 64 more wait. */
function openWindow() {
  const window = new SendWindow({ queueMaxBytes: 16 * PIECE_BYTES })
  const outcomes: string[] = []
  const ask = (name: string, bytes = PIECE_BYTES, priority: SendPriority = "low") => {
    const closers: (() => void)[] = []
    window.wait(bytes, priority, { onClose: (close) => closers.push(close) }).then(
      () => outcomes.push(name),
      ({ code }) => outcomes.push(`${name} ${code}`),
    )
    return () => closers.map((close) => close())
  }
  const settled = () => nextTurn().then(() => outcomes.splice(0))
  return { window, ask, settled }
}

test("large messages go in order, one window after each drain, and small ones at once", async () => {
  const { window, ask, settled } = openWindow()
  for (const name of "abcde") ask(name)
  ask("small", 4)
  expect(await settled()).toEqual(["a", "b", "small"])
  window.drained()
  ask("f")
  expect(await settled()).toEqual(["c", "d"])
  window.drained()
  expect(await settled()).toEqual(["e", "f"])
})

test("a message of an ended subscription gives up its place", async () => {
  const { window, ask, settled } = openWindow()
  const [endSent, , endWaiting] = [..."abcde"].map((name) => ask(name))
  await settled()
  endSent!()
  endWaiting!()
  window.drained()
  expect(await settled()).toEqual(["c answer_gone", "d", "e"])
})

test("messages beyond four send queues are refused, until others have gone", async () => {
  const { window, ask, settled } = openWindow()
  for (let at = 0; at < 2 + 64; at++) ask("early")
  ask("late")
  expect(await settled()).toEqual(["early", "early", "late peer_busy"])
  window.drained()
  ask("later")
  expect(await settled()).toEqual(["early", "early"])
})

test("a message of high priority passes the others, and is not refused because of them", async () => {
  const { window, ask, settled } = openWindow()
  for (let at = 0; at < 2 + 64; at++) ask("low")
  ask("high", PIECE_BYTES, "high")
  expect(await settled()).toEqual(["low", "low"])
  window.drained()
  expect(await settled()).toEqual(["high", "low"])
})
