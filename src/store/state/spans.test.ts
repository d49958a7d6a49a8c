import { expect, test } from "bun:test"
import * as fc from "fast-check"
import { systemClock } from "../../linux/runtime/system-clock.ts"
import { openMemoryStore } from "../open-memory.ts"
import { inScope } from "../snapshot/restore.ts"

const text = (maxLength: number) => fc.string({ unit: fc.constantFrom("a", "/", "\xff"), maxLength })
const texts = fc.array(text(3), { maxLength: 4 })

test("pages of a scope have what a store with only its keys would list", async () => {
  const store = openMemoryStore({ clock: systemClock })
  const keys = [...new Set(await fc.sample(text(6), { numRuns: 600, seed: 1 }))].filter(Boolean).sort()
  await store.transact({ operations: keys.map((key) => ({ op: "put", key, value: new Uint8Array() })) })
  const all = (page: (after?: string) => string[]) => {
    const found = page()
    for (let more = found; more.length > 0; found.push(...more)) more = page(found.at(-1))
    return found
  }
  await fc.assert(
    fc.property(text(2), fc.record({ areas: texts, except: texts }), (prefix, scope) => {
      const wanted = keys.filter((key) => key.startsWith(prefix) && inScope(scope, key))
      const entries = all((after) => store.range(prefix, { after, limit: 7, scope }).entries.map(({ key }) => key))
      expect(entries).toEqual(wanted)
      const names = wanted.map((key) => key.slice(0, key.indexOf("/", prefix.length) + 1 || undefined))
      expect(all((after) => store.keys(prefix, "/", { after, limit: 3, scope }).names)).toEqual([...new Set(names)])
    }),
    { numRuns: 300 },
  )
  await store.close()
})
