/** `kv import` restores whatever `kv export` prints, through the real API. */
import { expect, test } from "bun:test"
import * as fc from "fast-check"
import { textFromBytes } from "../../src/base/byte-text.ts"
import { ovl } from "../../src/cli/testing.ts"
import type { KvWrite } from "../../src/client/kv.ts"
import { type Fixture, openFixture } from "./api-fixture.ts"

const PIECES = [
  "/",
  ".",
  "..",
  "%",
  "?",
  "\\",
  '"',
  " ",
  "\0",
  "\n",
  "\u00a0",
  "\u200c",
  "\ufeff",
  "\ufffd",
  "a",
  "/docker/network/",
]
const pieces = fc.array(fc.constantFrom(...PIECES), { maxLength: 4 }).map((each) => each.join(""))
const key = fc.oneof(pieces, fc.string({ unit: "binary" }), fc.uint8Array({ min: 32, maxLength: 4 }).map(textFromBytes))
const write = fc.record({
  key: key.filter((each) => /[^/]/.test(each)),
  value: fc.uint8Array(),
  flags: fc.bigInt(0n, 2n ** 64n - 1n),
})

/** Returns the number of keys that the store took. */
async function roundTrip({ client: daemon, store }: Fixture, writes: KvWrite[]): Promise<number> {
  const { kv } = daemon
  const stored = () => store.range("kv/").entries.map(({ key, value, flags }) => [key, value.toHex(), flags])
  for (const each of writes) await (each.key.isWellFormed() ? kv.putAll([each]) : kv.put(each).catch(() => {}))
  const before = stored()
  const exported = await ovl(["kv", "export", "-q"], { daemon })
  await kv.delete("", { recurse: true })
  const imported = await ovl(["kv", "import", "-q"], { daemon, stdin: exported.stdout })
  expect([exported.stderr, imported.stderr, stored()]).toEqual(["", "", before])
  await kv.delete("", { recurse: true })
  return before.length
}

test("keys, values and flags of any kind come back", async () => {
  const fixture = await openFixture()
  let keys = 0
  const property = fc.property(fc.array(write, { maxLength: 6 }), async (writes) => {
    keys += await roundTrip(fixture, writes)
  })
  await fc.assert(property, { numRuns: 60 }).finally(() => fixture.close())
  expect(keys).toBeGreaterThan(60)
})
