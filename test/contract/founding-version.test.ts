/** Nodes of 0.6.0 choose their defaults by the founding version in the node records, so servers still write it. */
import { afterEach, beforeEach, expect, test } from "bun:test"
import { clusterRecord } from "../../src/cluster/context.ts"
import { nodeRecords } from "../../src/cluster/nodes/node-records.ts"
import { openMemoryStore } from "../../src/store/open-memory.ts"
import { type Harness, localHarness } from "./cluster-harness.ts"

let h: Harness
beforeEach(async () => {
  h = await localHarness(async (clock) => openMemoryStore({ clock }))
})
afterEach(() => h.close())

const recordOf = (id: string) => nodeRecords(h.store).get(id)!

test("the records of the first server and of a joined node each name the founding version", () => {
  const { foundedBy } = clusterRecord(h.store)
  expect(foundedBy).toBeString()
  expect([h.node, h.otherNode].map((id) => recordOf(id).foundedBy)).toEqual([foundedBy, foundedBy])
})
