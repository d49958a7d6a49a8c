/** The setting `proxy-labels` of a network: its default, `apply` and the history. */
import { afterEach, beforeEach, expect, test } from "bun:test"
import { entryOfNetwork } from "../../src/model/file/entries.ts"
import type { NetworkEntry } from "../../src/model/file/schema.ts"
import { openMemoryStore } from "../../src/store/open-memory.ts"
import { type Harness, localHarness } from "./cluster-harness.ts"
import { entriesOf, dropStoredField } from "./history-fixture.ts"

let h: Harness
beforeEach(async () => {
  h = await localHarness(async (clock) => openMemoryStore({ clock }))
})
afterEach(() => h.close())

const stored = () => h.local.storedClusterState().get("networks", "red")
const isOn = () => Boolean(stored().proxyLabels)
const apply = (red: NetworkEntry) => h.local.applyFile({ name: "shop", networks: { red } })

test("a new network has it, and its export leaves the default out", async () => {
  await apply({})
  expect({ isOn: isOn(), exported: entryOfNetwork(stored())["proxy-labels"] }).toEqual({
    isOn: true,
    exported: undefined,
  })
  expect((await apply({ "proxy-labels": true })).changes).toEqual([])
})

test("a network from before the upgrade gets it only from a file that asks for it", async () => {
  await apply({})
  await dropStoredField(h.store, "proxyLabels")
  await apply({ flows: true })
  expect(isOn()).toBe(false)
  const { id } = stored()
  await apply({ "proxy-labels": true })
  expect(stored()).toMatchObject({ id, proxyLabels: true })
  expect(entryOfNetwork(stored())["proxy-labels"]).toBe(true)
})

test("a network from before the upgrade stays off when a file replaces it, and false is no change for it", async () => {
  await apply({})
  await dropStoredField(h.store, "proxyLabels")
  await apply({ internal: true })
  expect(stored().proxyLabels).toBeUndefined()
  expect((await apply({ internal: true, "proxy-labels": false })).changes).toEqual([])
})

test("off stays off when a file without the key changes or replaces the network", async () => {
  await apply({ "proxy-labels": false })
  await apply({ flows: true })
  await apply({ internal: true })
  expect(stored()).toMatchObject({ internal: true, proxyLabels: false })
  expect(entryOfNetwork(stored())["proxy-labels"]).toBe(false)
})

test("the history offers no undo by a file that would leave the setting as it is", async () => {
  const lastUndo = async () => (await entriesOf(h.local)).at(-1)!.undo
  await apply({})
  await apply({ "proxy-labels": false })
  expect(await lastUndo()).toBeNull()
  await apply({ "proxy-labels": true })
  expect(await lastUndo()).toContain("ovl undo")
})
