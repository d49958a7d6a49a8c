import { expect, test } from "bun:test"
import { ManualClock } from "../../base/manual-clock.ts"
import { Channel, type Wire } from "./channel.ts"
import { FrameType } from "./frames.ts"
import { peerLimits } from "./peer-limits.ts"

test("writes that a socket reports together are one drain", () => {
  const reports: (() => void)[] = []
  const wire: Wire = {
    address: "peer",
    write: (_bytes, onWritten) => void reports.push(onWritten),
    pendingBytes: () => 0,
    end() {},
    destroy() {},
    soon() {},
    attach() {},
  }
  const options = { limits: peerLimits(), clock: new ManualClock(), receiveMaxBytes: 1, onFrame() {}, onClosed() {} }
  const channel = new Channel(wire, options)
  let drains = 0
  channel.onDrain(() => drains++)
  for (const expected of [1, 2]) {
    for (const id of [1, 2, 3]) {
      channel.send(FrameType.message, id, "text")
      channel.flush()
    }
    for (const report of reports.splice(0)) report()
    expect(drains).toBe(expected)
  }
})
