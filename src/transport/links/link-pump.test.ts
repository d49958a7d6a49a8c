import { expect, test } from "bun:test"
import { LinkPump, type Served, TURN_PACKETS } from "./link-pump.ts"

test("peers with endless packets take turns, and the event loop runs after each budget", async () => {
  const pump = new LinkPump()
  let order = ""
  const peers = [..."abc"].map((name) => {
    const peer: Served = {
      serve: () => {
        order += name
        if (order.length < 20) pump.request(peer)
        return TURN_PACKETS / 2
      },
    }
    return peer
  })
  for (const peer of peers) pump.request(peer)
  for (let turn = 0; turn < 4; turn++) {
    await new Promise(setImmediate)
    order += " "
  }
  for (const peer of peers) pump.cancel(peer)
  expect(order).toBe("ab ca bc ab ")
})
