import { expect, test } from "bun:test"
import { ManualClock } from "../../base/manual-clock.ts"
import { RoomEstimate } from "./room-estimate.ts"

const PLENTY = { keyBytes: 2 ** 30, recordBytes: 2 ** 30, isCrowded: false }

test.each([0, 8_192, 2 ** 21])("freed space counts at once on a full disk with %d bytes for records", (recordBytes) => {
  let room = { keyBytes: 0, recordBytes, isCrowded: true }
  const estimate = new RoomEstimate({ measureRoom: () => room }, new ManualClock())
  room = PLENTY
  expect(estimate.get()).toEqual(PLENTY)
})

test("a disk with room is not measured for each write", () => {
  let room = PLENTY
  const estimate = new RoomEstimate({ measureRoom: () => room }, new ManualClock())
  room = { ...PLENTY, keyBytes: 2 ** 29 }
  expect(estimate.get()).toEqual(PLENTY)
})
