import { expect, mock, test } from "bun:test"
import { memoryTables } from "../tables/tables.ts"
import { SnapshotPins } from "./snapshots.ts"

test("a state is released as soon as all servers that were offered it have installed it", () => {
  const pins = new SnapshotPins()
  const tables = memoryTables()
  const release = mock()
  pins.pin(7, { tables, pin: () => ({ tables, release }) }, 0)
  pins.offered(2, 7)
  pins.offered(3, 7)
  pins.acknowledged(2, 7)
  pins.acknowledged(3, 6)
  expect(pins.read(7, 1)).toBe(tables)
  pins.acknowledged(3, 8)
  expect(release).toHaveBeenCalledTimes(1)
  expect([pins.read(7, 2), pins.tick(2)]).toEqual([undefined, []])
})
