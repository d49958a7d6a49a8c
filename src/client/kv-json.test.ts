import { expect, test } from "bun:test"
import { jsonItems } from "./kv-json.ts"

const ITEMS = [{ Key: 'a "}], \\', Value: null }, { Key: "ü😀", Value: "e30=", List: [{ x: [1] }] }, {}]

async function* split(text: string, size: number): AsyncGenerator<Uint8Array> {
  const bytes = new TextEncoder().encode(text)
  for (let at = 0; at < bytes.length; at += size) yield bytes.subarray(at, at + size)
}

test("items of an array, whatever the size of the chunks", async () => {
  for (const text of [JSON.stringify(ITEMS), JSON.stringify(ITEMS, null, 2)])
    for (const size of [1, 2, 3, 7, 1_000])
      expect((await Array.fromAsync(jsonItems(split(text, size)))).map((item) => JSON.parse(item))).toEqual(ITEMS)
  expect(await Array.fromAsync(jsonItems(split("[]", 9)))).toEqual([])
})

test("an incomplete array is an error", async () => {
  await expect(Array.fromAsync(jsonItems(split('[{"a":1},{"b"', 4)))).rejects.toThrow("incomplete")
})
