import { afterEach, beforeEach, expect, test } from "bun:test"
import { mkdirSync, mkdtempSync, readdirSync, readFileSync, rmSync, writeFileSync } from "node:fs"
import { tmpdir } from "node:os"
import { join } from "node:path"
import { deleteRecord, WorkloadPaths, workloadNames } from "./record.ts"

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
