/** The setting `proxy-labels` of a network: its default, `apply` and the history. */
import { afterEach, beforeEach, expect, test } from "bun:test"
import { VERSION } from "../../src/base/version.ts"
import { entryOfNetwork } from "../../src/model/file/entries.ts"
import type { NetworkEntry } from "../../src/model/file/schema.ts"
import { openMemoryStore } from "../../src/store/open-memory.ts"
import { type Harness, localHarness } from "./cluster-harness.ts"
import { entriesOf } from "./history-fixture.ts"

let h: Harness
beforeEach(async () => {
  h = await localHarness(async (clock) => openMemoryStore({ clock }))
  for (const id of [h.node, h.otherNode]) await h.local.updateNode({ id, facts: { version: VERSION } })
})
afterEach(() => h.close())

const stored = () => h.local.storedClusterState().get("networks", "red")
const isOn = () => Boolean(stored().proxyLabels)
const apply = (red: NetworkEntry) => h.local.applyFile({ name: "shop", networks: { red } })
const setVersion = (version: string) => h.local.updateNode({ id: h.otherNode, facts: { version } })

test("a new network has it, and its export stays one that 0.5.0 reads", async () => {
  await apply({})
  expect({ isOn: isOn(), exported: entryOfNetwork(stored())["proxy-labels"] }).toEqual({
    isOn: true,
    exported: undefined,
  })
  expect((await apply({ "proxy-labels": true })).changes).toEqual([])
})

test("a network from before the upgrade gets it only from a file that asks for it", async () => {
  await setVersion("0.5.0")
  await apply({})
  await expect(apply({ "proxy-labels": true })).rejects.toMatchObject({ code: "nodes_too_old" })
  await setVersion(VERSION)
  await apply({ flows: true })
  expect(isOn()).toBe(false)
  const { id } = stored()
  await apply({ "proxy-labels": true })
  expect(stored()).toMatchObject({ id, proxyLabels: true })
  expect(entryOfNetwork(stored())["proxy-labels"]).toBe(true)
})

test("a network from before the upgrade stays off when a file replaces it, and false is no change for it", async () => {
  await setVersion("0.5.0")
  await apply({})
  await setVersion(VERSION)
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
