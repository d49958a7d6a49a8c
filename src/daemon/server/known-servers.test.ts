import { afterEach, expect, spyOn, test } from "bun:test"
import { openDirectory, removeDataDirs, serverRecord } from "../../agent/servers/directory-fixture.ts"
import { ManualClock } from "../../base/manual-clock.ts"
import { put } from "../../cluster/records.ts"
import { FakeReplication } from "../../cluster/servers/replication-fake.ts"
import { recordKey } from "../../model/resources.ts"
import { openMemoryStore } from "../../store/open-memory.ts"
import { KnownServers } from "./known-servers.ts"
import type { ServerMesh } from "./server-mesh.ts"

afterEach(removeDataDirs)

test("follows revisions that are applied together without reading all nodes again", async () => {
  const store = openMemoryStore({ clock: new ManualClock() })
  const { directory } = openDirectory("a", "server", [])
  const mesh = { searchSoon: () => {} } as ServerMesh
  const servers = new KnownServers({ store, replication: new FakeReplication("a"), directory, mesh })
  servers.update()
  const range = spyOn(store, "range")
  const add = (id: string) =>
    store.transact({ operations: [put(recordKey("nodes", id), serverRecord(id, "10.0.0.1"))] })
  await Promise.all(["a", "b", "c"].map(add))
  await add("d")
  expect([directory.ids(), range.mock.calls.length]).toEqual([["a", "b", "c", "d"], 0])
  servers.close()
  await store.close()
})
