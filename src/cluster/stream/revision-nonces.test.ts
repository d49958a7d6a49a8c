import { afterEach, beforeEach, expect, test } from "bun:test"
import { OvlError } from "../../base/errors.ts"
import { ManualClock } from "../../base/manual-clock.ts"
import { systemRandom } from "../../linux/runtime/system-clock.ts"
import { NONCES_PREFIX } from "../../model/store/keys.ts"
import { openMemoryStore } from "../../store/open-memory.ts"
import type { Store } from "../../store/store.ts"
import { entriesWithPrefix, put, remove } from "../records.ts"
import { RevisionNonces, NONCE_INTERVAL_MS, NONCES_KEPT } from "./revision-nonces.ts"

let clock: ManualClock
let store: Store
let nonces: RevisionNonces
beforeEach(() => {
  clock = new ManualClock()
  store = openMemoryStore({ clock })
  nonces = new RevisionNonces({ store, clock, random: systemRandom })
})
afterEach(() => store.close())

const write = (value: unknown) => nonces.transact({ operations: [put("ovl/record", value)] })
const countNonces = () => [...entriesWithPrefix(store, NONCES_PREFIX)].length

test("a transaction without an effect makes no revision", async () => {
  const { revision } = await write(1)
  expect(await write(1)).toEqual({ succeeded: true, revision, failed: -1, changed: [0] })
})

test("a burst of changes gets a bounded number of nonces", async () => {
  for (let value = 0; value < 100; value++) await write(value)
  expect(countNonces()).toBe(32)
})

test("old nonces are dropped, and still count as part of the history", async () => {
  await write("first")
  const first = nonces.position()!
  for (let value = 0; value < NONCES_KEPT + 200; value++) {
    clock.advance(NONCE_INTERVAL_MS)
    await write(value)
  }
  const foreign = { ...nonces.position()!, lease: "other" }
  expect(countNonces()).toBeLessThan(NONCES_KEPT + 100)
  expect({ first: nonces.includes(first), foreign: nonces.includes(foreign) }).toEqual({ first: true, foreign: false })
})

test("a deletion passes on a disk that has no room for its nonce", async () => {
  await write(1)
  const transact = store.transact.bind(store)
  store.transact = (transaction) =>
    transaction.operations.some(({ op }) => op === "put")
      ? Promise.reject(new OvlError("store_full", "no space"))
      : transact(transaction)
  expect(await nonces.transact({ operations: [remove("ovl/record")] })).toMatchObject({ changed: [1] })
})
