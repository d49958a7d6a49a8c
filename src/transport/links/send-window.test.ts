import { expect, test } from "bun:test"
import { SendWindow } from "./send-window.ts"

const BATCH_BYTES = 8_192

interface Path {
  megabits: number
  roundTripMs: number
}

/**
 * Floods each simulated path for 20 s, through a queue that loses nothing. Returns the share of the bandwidth that was
 * used and the longest queueing delay, both for the last 10 s.
 */
function flood(...paths: Path[]): { share: number; queueMs: number } {
  const window = new SendWindow()
  const acknowledgements: number[] = []
  let now = 0
  let freeAt = 0
  let bytes = 0
  let queueMs = 0
  for (const { megabits, roundTripMs } of paths) {
    for (let ms = 0; ms < 20_000; ms++, now++) {
      if (ms === 10_000) bytes = queueMs = 0
      for (; acknowledgements[0]! <= now; acknowledgements.shift()) {
        window.acknowledged(1, now)
        bytes += BATCH_BYTES
      }
      while (window.inFlightBytes < window.limitBytes) {
        window.sent(BATCH_BYTES, now)
        queueMs = Math.max(queueMs, freeAt - now)
        freeAt = Math.max(freeAt, now) + BATCH_BYTES / (125 * megabits)
        acknowledgements.push(freeAt + roundTripMs)
      }
    }
  }
  return { share: bytes / (10_000 * 125 * paths.at(-1)!.megabits), queueMs }
}

const path = (megabits: number, roundTripMs: number): Path => ({ megabits, roundTripMs })

test.each([
  ["a LAN", [path(500, 1)], 150],
  ["an office's uplink", [path(20, 30)], 150],
  ["another continent", [path(100, 150)], 300],
  ["a slow line", [path(1, 50)], 500],
  ["a path that has become slower", [path(500, 10), path(10, 10)], 150],
  ["a path that has become longer", [path(50, 5), path(50, 150)], 300],
])("a flood fills %s, and keeps its queue short", (_what, paths, queueMaxMs) => {
  const { share, queueMs } = flood(...paths)
  expect(share).toBeGreaterThan(0.85)
  expect(queueMs).toBeLessThan(queueMaxMs)
})
