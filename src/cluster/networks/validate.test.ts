import { expect, test } from "bun:test"
import { checkVni, nextVni } from "./validate.ts"

test("VNIs start at 256, continue after the last one, and wrap around", () => {
  expect(nextVni(null, () => false)).toBe(256)
  expect(nextVni(257, (vni) => vni === 258)).toBe(259)
  expect(nextVni(16_777_215, (vni) => vni === 256)).toBe(257)
  expect([1, 16_777_215].map(checkVni)).toEqual([1, 16_777_215])
  for (const bad of [0, -1, 16_777_216, 1.5, Number.NaN]) expect(() => checkVni(bad)).toThrow("from 1 to 16777215")
})
