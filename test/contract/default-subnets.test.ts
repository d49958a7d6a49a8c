/** Networks without a subnet of their own, beside many others. */
import { afterEach, beforeEach, expect, spyOn, test } from "bun:test"
import { allRecords } from "../../src/cluster/records.ts"
import { recordsPrefix } from "../../src/model/resources.ts"
import { openMemoryStore } from "../../src/store/open-memory.ts"
import { type Harness, localHarness } from "./cluster-harness.ts"

let h: Harness
beforeEach(async () => {
  h = await localHarness(async (clock) => openMemoryStore({ clock }))
  for (const id of [h.node, h.otherNode]) await h.local.updateNode({ id, facts: { version: "0.4.0" } })
})
afterEach(() => h.close())

const subnets = () => new Map(allRecords(h.store, "networks").map(({ name, subnets }) => [name, subnets[0]!.subnet]))

test("each network of a file gets another one, without a read of the other networks", async () => {
  const networks = Object.fromEntries(Array.from({ length: 200 }, (_, n) => [`net${n}`, {}]))
  using range = spyOn(h.store, "range")
  await h.local.applyFile({ networks: { ...networks, own: { subnet: "10.0.7.0/24" } } })
  expect(range.mock.calls.filter(([prefix]) => prefix === recordsPrefix("networks")).length).toBeLessThan(5)
  expect(new Set(subnets().values()).size).toBe(201)
})

test("a subnet that a file gives up is free for its other networks", async () => {
  await h.local.applyFile({ name: "file", networks: { all: { subnet: "10.0.0.0/8", internal: true } } })
  await expect(h.local.createNetwork({ name: "early" })).rejects.toMatchObject({ code: "subnets_exhausted" })
  await h.local.applyFile({ name: "file", prune: true, networks: { next: {} } })
  expect([...subnets()]).toEqual([["next", expect.stringMatching(/^10\..*\/24$/)]])
})
