/** Tests the network files that ovl writes into a runtime's folder, which holds the user's own networks too. */
import { afterAll, describe, expect, test } from "bun:test"
import { mkdirSync, mkdtempSync, readdirSync, readFileSync, rmSync, writeFileSync } from "node:fs"
import { tmpdir } from "node:os"
import { dirname, join } from "node:path"
import { EventBus } from "../../agent/events/event-bus.ts"
import { silentLog } from "../../base/log.ts"
import { ManualClock } from "../../base/manual-clock.ts"
import { clusterStateOf, NODE_1, networkRecord, RED } from "../../overlay/fixture.ts"
import { CNI_FILES, PODMAN_FILES } from "./integrations.ts"
import { fileProblems, removeNetworkFiles, startNetworkFilesSync, syncNetworkFiles } from "./network-files.ts"
import { nextTurn } from "../../../test/support/wait.ts"

const FOREIGN = '{ "driver": "bridge" }\n'
const red = networkRecord(RED, 256, { name: "red" })

const dir = mkdtempSync(join(tmpdir(), "ovl-network-files-"))
afterAll(() => rmSync(dir, { recursive: true }))

describe.each([CNI_FILES, PODMAN_FILES])("files of $runtime", (files) => {
  /** A host on which another program has written the file of this network. */
  function hostWithForeign(network: string) {
    const root = mkdtempSync(join(dir, "host-"))
    const folder = join(root, files.directory)
    mkdirSync(folder, { recursive: true })
    writeFileSync(join(folder, files.nameOf(network)), FOREIGN)
    return {
      sync: (...networks: (typeof red)[]) =>
        syncNetworkFiles(files, networks, { socket: "/run/other.sock", root })
          .filter(({ path }) => path.endsWith(files.nameOf("red")))
          .map(({ action }) => action),
      remove: () => removeNetworkFiles(files, { root, dryRun: false }),
      texts: () => readdirSync(folder).map((name) => readFileSync(join(folder, name), "utf8")),
    }
  }

  test("only ovl's own are removed", () => {
    const { sync, remove, texts } = hostWithForeign("mine")
    expect([sync(red), sync()]).toEqual([["added"], ["removed"]])
    remove()
    expect(texts()).toEqual([FOREIGN])
  })

  test("a foreign one with a network's name is kept and reported", () => {
    const { sync, remove, texts } = hostWithForeign("red")
    expect(sync(red)).toEqual(["kept"])
    remove()
    expect(texts()).toEqual([FOREIGN])
  })
})

test("the files follow a snapshot of the cluster state at once, although it makes no events", async () => {
  const directory = mkdtempSync(join(dir, "host-"))
  const clusterState = clusterStateOf({ nodes: [], networks: [red], endpoints: [] })
  const sync = startNetworkFilesSync({
    node: { id: NODE_1, clusterState },
    events: new EventBus(new ManualClock(), silentLog, "n1"),
    synced: Promise.resolve(),
    integrations: [{ ...PODMAN_FILES, directory, link: directory }],
    socket: "/run/other.sock",
    log: silentLog,
  })
  await nextTurn()
  expect(readdirSync(directory)).toEqual(["red.json"])
  const snapshot = { revision: clusterState.revision + 1, snapshot: true, changes: [] }
  clusterState.apply(snapshot)
  sync.applyBatch!(snapshot, "cluster")
  await nextTurn()
  await sync.close!()
  expect(readdirSync(directory)).toEqual([])
})

test("the name servers of `podman network update` stay in the file, and are reported", () => {
  const options = { socket: "/run/other.sock", root: mkdtempSync(join(dir, "host-")) }
  const path = join(options.root, PODMAN_FILES.directory, "red.json")
  mkdirSync(dirname(path), { recursive: true })
  writeFileSync(path, JSON.stringify({ driver: "ovl", network_dns_servers: ["192.0.2.53"] }))
  expect([1, 2].map(() => syncNetworkFiles(PODMAN_FILES, [red], options).length)).toEqual([1, 0])
  expect(fileProblems(PODMAN_FILES, [red], options.root)).toMatchObject([
    { code: "container_option_ignored", hint: "podman network update --dns-drop 192.0.2.53 red" },
  ])
})
