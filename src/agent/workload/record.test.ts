import { afterEach, beforeEach, expect, test } from "bun:test"
import { mkdirSync, mkdtempSync, readdirSync, readFileSync, rmSync, writeFileSync } from "node:fs"
import { tmpdir } from "node:os"
import { join } from "node:path"
import { deleteRecord, NOTHING_REQUESTED, recordSchema, WorkloadPaths, workloadNames } from "./record.ts"

let runDir: string
beforeEach(() => {
  runDir = mkdtempSync(join(tmpdir(), "ovl-records-"))
})
afterEach(() => rmSync(runDir, { recursive: true }))

function create(name: string): void {
  const paths = new WorkloadPaths(runDir, { name })
  mkdirSync(paths.dir, { recursive: true })
  writeFileSync(paths.log, name)
}

const logOf = (name: string) => readFileSync(new WorkloadPaths(runDir, { name }).log, "utf8")
const NAMES = ["web", "web.log", "web.log.log"]

test.each([[NAMES], [NAMES.toReversed()]])("the files of %p do not collide", (names) => {
  for (const name of names) create(name)
  expect(workloadNames(runDir).sort()).toEqual(NAMES)
  expect(NAMES.map((name) => readFileSync(join(runDir, "workloads", `${name}.log`), "utf8"))).toEqual(NAMES)
  deleteRecord(runDir, { name: "web.log" })
  expect(["web", "web.log.log"].map(logOf)).toEqual(["web", "web.log.log"])
  for (const name of names) deleteRecord(runDir, { name })
  expect(readdirSync(join(runDir, "workloads"))).toEqual([])
})

test("the folder of an older version stays in use, and outlasts the workload whose log would be there", () => {
  const old = join(runDir, "workloads", "web.log")
  mkdirSync(old, { recursive: true })
  create("web")
  deleteRecord(runDir, { name: "web" })
  expect([new WorkloadPaths(runDir, { name: "web.log" }).dir, workloadNames(runDir)]).toEqual([old, ["web.log"]])
  create("web")
  deleteRecord(runDir, { name: "web.log" })
  expect([logOf("web"), workloadNames(runDir)]).toEqual(["web", ["web"]])
})

const FIXED = { ip: "10.65.10.7", ip6: null, mac: null }
const RECORD_OF_0_2 = {
  id: "ab".repeat(32),
  name: "web",
  hostname: "web",
  command: [],
  env: [],
  cwd: "/",
  networks: [
    { id: "1", name: "red" },
    { id: "2", name: "green" },
  ],
  requested: FIXED,
  netns: "/run/netns/ovl-web",
  status: "running",
  process: null,
  exitCode: null,
  foreground: false,
  created: "2026-01-01T00:00:00.000Z",
}

test("the addresses that a record of 0.2.0 requests belong to its first network", () => {
  const { networks } = recordSchema.parse(RECORD_OF_0_2)
  expect(networks.map(({ requested }) => requested)).toEqual([FIXED, NOTHING_REQUESTED])
})

test("a converted record keeps its requested addresses when it is saved and read again", () => {
  const saved = JSON.stringify(recordSchema.parse(RECORD_OF_0_2))
  expect(recordSchema.parse(JSON.parse(saved)).networks[0]?.requested).toEqual(FIXED)
})
