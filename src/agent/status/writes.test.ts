/** What a node observes of writes to the store and to its directories. */
import { afterAll, beforeEach, describe, expect, test } from "bun:test"
import { mkdirSync, mkdtempSync, rmSync, writeFileSync } from "node:fs"
import { tmpdir } from "node:os"
import { join } from "node:path"
import { OvlError } from "../../base/errors.ts"
import { ManualClock } from "../../base/manual-clock.ts"
import { clusterStateOf, NODE_1, nodeRecord } from "../../overlay/fixture.ts"
import { passTime } from "../observations/test-time.ts"
import { DirectoryWrites } from "./directory-writes.ts"
import { mergeStoreFindings, STORE_IDLE_MS, StoreWrites } from "./store-writes.ts"
import type { Problem } from "../../model/problem.ts"

const NEVER = () => new Promise<void>(() => {})
const codesOf = (problems: Problem[]) => problems.map(({ level, code }) => `${level} ${code}`)

let clock: ManualClock
beforeEach(() => {
  clock = new ManualClock()
})

describe("the store", () => {
  async function observed(write: (maxAgeMs: number) => Promise<void>, { leader = NODE_1, version = "0.5.0" } = {}) {
    const info = { id: "", kvPrefix: "", leader: leader || null, term: 1, index: 1, servers: [], endpoints: 0 }
    const writes = new StoreWrites({
      clock,
      clusterState: clusterStateOf({
        nodes: [nodeRecord(NODE_1, "192.168.1.51", { role: "server", version })],
        networks: [],
        endpoints: [],
      }),
      cluster: { probeStore: ({ maxAgeMs }) => write(maxAgeMs), info: async () => info },
      hasStopped: () => false,
    })
    writes.clusterStateSynced()
    await passTime(clock, 20_000)
    return writes
  }

  test("a write that hangs although there is a leader is an error, until one works", async () => {
    let write = NEVER
    const writes = await observed(() => write())
    expect(codesOf(writes.problems())).toEqual(["error store_not_writable"])
    write = async () => {}
    await passTime(clock, 10_000)
    expect([writes.problems(), writes.observations()[0]?.state]).toEqual([[], "working"])
  })

  test("the probe adds no problem to a missing leader or a full disk", async () => {
    const leaderless = await observed(NEVER, { leader: "" })
    const full = await observed(() => Promise.reject(new OvlError("store_full", "full")))
    expect([leaderless.problems(), full.problems()]).toEqual([[], []])
  })

  test("an idle probe is not answered by the write of the previous one", async () => {
    const writtenAt: number[] = []
    await observed(async (maxAgeMs) => {
      const age = clock.monotonic() - (writtenAt.at(-1) ?? Number.NEGATIVE_INFINITY)
      if (age > maxAgeMs) writtenAt.push(clock.monotonic())
    })
    await passTime(clock, 2 * STORE_IDLE_MS)
    const before = writtenAt.length
    await passTime(clock, 4 * STORE_IDLE_MS)
    expect(writtenAt.length - before).toBe(4)
  })

  test.each([
    ["store_full", "failing"],
    ["no_leader", "failing"],
    ["voter_lost", "working"],
  ] as const)("with the servers' problem %s, the store is %s", async (code, state) => {
    const writes = await observed(async () => {})
    const probed = { observations: writes.observations(), problems: [] }
    const merged = mergeStoreFindings(probed, [{ code, message: "", hint: "", level: "error" }], 0)
    expect(merged.observations[0]?.state).toBe(state)
  })
})

describe("the directories", () => {
  const root = mkdtempSync(join(tmpdir(), "ovl-writes-"))
  const dataDir = join(root, "data")
  const runDir = join(root, "run")
  beforeEach(() => {
    for (const path of [dataDir, join(runDir, "workloads")]) mkdirSync(path, { recursive: true })
    writeFileSync(join(dataDir, "node.json"), "")
  })
  afterAll(() => rmSync(root, { recursive: true }))

  async function problemsWith(write: (directory: string) => Promise<void>): Promise<string[]> {
    const writes = new DirectoryWrites({ dataDir, runDir, clock, write })
    writes.start()
    await passTime(clock, 20_000)
    // The space of the disk on which the test runs does not matter.
    return codesOf(writes.problems().filter(({ code }) => code !== "disk_low"))
  }

  test("a read-only run directory is an error, and a read-only data directory a warning", async () => {
    const readOnly = Object.assign(new Error("read-only"), { code: "EROFS" })
    expect(await problemsWith(() => Promise.reject(readOnly))).toEqual(["error dir_unusable", "warning data_read_only"])
  })

  test("a write that hangs is reported, and is not repeated meanwhile", async () => {
    let count = 0
    const problems = await problemsWith(async (directory) => {
      if (directory !== dataDir) return
      count++
      await NEVER()
    })
    expect({ problems, count }).toEqual({ problems: ["error disk_not_responding"], count: 1 })
  })

  test.each(["/nonexistent", "/proc"])("%s, which is missing or has no size, is not full", (directory) => {
    expect(new DirectoryWrites({ dataDir: directory, runDir, clock }).problems()).toEqual([])
  })

  test("a deleted data directory is reported", async () => {
    rmSync(dataDir, { recursive: true })
    expect(await problemsWith(async () => {})).toEqual(["warning data_unusable"])
  })
})
