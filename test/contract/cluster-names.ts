/** The contract of `Cluster`: the records and zones of networks, by commands and in files. */
import { expect, test } from "bun:test"
import { allRecords } from "../../src/cluster/records.ts"
import { NETWORK_NAMES_MAX } from "../../src/model/dns/settings.ts"
import { fileText, readClusterFile } from "../../src/model/file/cluster-file.ts"
import type { NameEntry } from "../../src/model/file/schema.ts"
import { withFiles } from "./cluster-apply.ts"
import { type Harness, outcome } from "./cluster-harness.ts"

const red = (names: Record<string, NameEntry>) => ({ red: { subnet: "10.1.0.0/24", names } })

async function withNames(harness: Harness, names: Record<string, NameEntry> = {}) {
  const world = await withFiles(harness)
  await world.apply(red(names))
  const networkId = world.idOf("red")
  const add = async (name: string, ...to: string[]) => (await world.cluster.addName({ networkId, name, to })).record
  return { ...world, networkId, add, stored: () => [...allRecords(world.store, "names")] }
}

export function ownNamesContract(harness: () => Harness): void {
  test("a record is added once, whatever its spelling, and other targets are refused", async () => {
    const { add } = await withNames(harness())
    const [first, second] = await Promise.all([add("nas.lan", "db", "fd00::1"), add("NAS.lan.", "FD00:0::1", "DB")])
    expect(second).toEqual(first)
    expect(await outcome(add("nas.lan", "db"))).toContain("name_exists")
  })

  test("a network with the most records takes no more, is not pruned, and is removed with them", async () => {
    const most = Array.from({ length: NETWORK_NAMES_MAX }, (_, at) => [`n${at}.lan`, { to: "db" }])
    const { cluster, networkId: id, add, stored } = await withNames(harness(), Object.fromEntries(most))
    expect(await outcome(add("more.lan", "db"))).toContain("has 256 names")
    expect(await outcome(cluster.removeNetwork({ id, force: false, prune: { exceptNode: null } }))).toContain("records")
    await Promise.all([cluster.removeNetwork({ id, force: false }), outcome(add("late.lan", "db"))])
    expect(stored()).toEqual([])
  })

  test("an export of records changes nothing, and a file turns a record into a zone in one revision", async () => {
    const names = { "*.apps.lan": { to: ["db", "fd00::"] }, lan: { to: "db" } }
    const { store, apply, exported } = await withNames(harness(), names)
    expect(await apply(readClusterFile("-", fileText({ networks: exported() })).networks, { prune: true })).toEqual([])
    const revision = store.revision
    const zone = { lan: { forward: ["10.9.0.2", "10.9.0.1"] } }
    await apply(red(zone), { prune: true })
    expect({ names: exported().red!.names, revisions: store.revision - revision }).toEqual({
      names: zone,
      revisions: 1,
    })
  })
}
