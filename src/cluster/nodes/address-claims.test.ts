import { afterEach, beforeEach, expect, test } from "bun:test"
import { ManualClock } from "../../base/manual-clock.ts"
import { aliveKey, nodeAddressKey } from "../../model/store/keys.ts"
import type { NodeRecord } from "../../model/nodes/node.ts"
import { openMemoryStore } from "../../store/open-memory.ts"
import type { Store } from "../../store/store.ts"
import { entriesWithPrefix, put, read, readRecord, remove, writeRecord } from "../records.ts"
import { type Claim, claimOfKnownNode, claimOfNewNode } from "./address-claims.ts"

const NOW = Date.parse("2026-01-02")
let store: Store

beforeEach(() => {
  store = openMemoryStore({ clock: new ManualClock() })
})
afterEach(() => store.close())

const recordOf = (id: string) => readRecord(store, "nodes", id)!
const holderOf = (address: string) => read<string>(store, nodeAddressKey(address))

async function commit({ node, compare, operations }: Claim, before?: NodeRecord): Promise<void> {
  await store.transact({
    compare,
    operations: [...operations, ...writeRecord("nodes", node, before), put(aliveKey(node.id), true)],
  })
}

async function join(id: string, address: string, more: Partial<NodeRecord> = {}, source = address): Promise<void> {
  const node = {
    id,
    name: id,
    address,
    role: "server",
    state: "member",
    version: "0.7.0",
    joined: "2026-01-01",
    ...more,
  }
  await commit(claimOfNewNode(store, node as NodeRecord, source, NOW))
}

async function report(id: string, address: string, wantsBack = false): Promise<void> {
  await commit(claimOfKnownNode(store, recordOf(id), { ...recordOf(id), address }, wantsBack), recordOf(id))
}

test("two nodes swap their addresses", async () => {
  await join("a", "10.0.0.1")
  await join("b", "10.0.0.2")
  await report("a", "10.0.0.2")
  expect([holderOf("10.0.0.2"), recordOf("b").displaced]).toEqual(["a", true])
  await report("b", "10.0.0.1")
  expect([holderOf("10.0.0.1"), holderOf("10.0.0.2")]).toEqual(["b", "a"])
  expect([...entriesWithPrefix(store, nodeAddressKey(""))]).toHaveLength(2)
})

test("a displaced node gets its address back only when that is free", async () => {
  await join("a", "10.0.0.1")
  await join("b", "10.0.0.1", {}, "203.0.113.2")
  await report("b", "10.0.0.1", true)
  expect([holderOf("10.0.0.1"), recordOf("b").displaced]).toEqual(["a", true])
  await report("a", "10.0.0.9")
  await report("b", "10.0.0.1", true)
  expect([holderOf("10.0.0.1"), recordOf("b").displaced]).toEqual(["b", undefined])
})

test("a new node takes the address of a failed one, but not of one that has just joined", async () => {
  await join("a", "10.0.0.1")
  await join("new", "10.0.0.2", { joined: new Date(NOW).toISOString() })
  await store.transact({ operations: [remove(aliveKey("a")), remove(aliveKey("new"))] })
  await join("b", "10.0.0.1")
  expect([holderOf("10.0.0.1"), recordOf("a").displaced]).toEqual(["b", true])
  await expect(join("c", "10.0.0.2")).rejects.toMatchObject({ code: "address_taken" })
})

test("a live node's address is refused in its own LAN, and a public one everywhere", async () => {
  await join("a", "10.0.0.1", { observed: ["203.0.113.1"] })
  await join("public", "198.51.100.1")
  for (const [address, source] of [
    ["10.0.0.1", "10.0.0.1"],
    ["10.0.0.1", "203.0.113.1"],
    ["198.51.100.1", "203.0.113.2"],
  ] as const)
    await expect(join("b", address, {}, source)).rejects.toMatchObject({ code: "address_taken" })
})

test("a client beside a server at a second site may have the address of a server at the first", async () => {
  await join("a", "10.0.0.1", { observed: ["203.0.113.1"] })
  await join("b", "10.0.0.2", { observed: ["203.0.113.2"] })
  await join("c", "10.0.0.1", { role: "client" })
  expect(recordOf("c").displaced).toBe(true)
})

test("a limited node takes no address, also when it is narrowed or widened", async () => {
  const setTenants = (id: string, tenants: string[] | undefined) =>
    commit(claimOfKnownNode(store, recordOf(id), { ...recordOf(id), tenants }, false), recordOf(id))
  await join("a", "10.0.0.1")
  await join("b", "fd00::1", { role: "client", tenants: ["acme"] })
  await join("c", "10.0.0.3")
  await report("b", "10.0.0.1")
  expect([holderOf("10.0.0.1"), recordOf("a").displaced, recordOf("b").address]).toEqual(["a", undefined, "10.0.0.1"])
  await setTenants("b", undefined)
  expect([holderOf("10.0.0.1"), recordOf("a").displaced, recordOf("b").displaced]).toEqual(["a", undefined, true])
  await setTenants("b", ["acme"])
  expect([recordOf("b").tenants, recordOf("b").displaced]).toEqual([["acme"], undefined])
  await setTenants("c", ["acme"])
  expect(holderOf("10.0.0.3")).toBeUndefined()
  await setTenants("c", undefined)
  expect(holderOf("10.0.0.3")).toBe("c")
})
