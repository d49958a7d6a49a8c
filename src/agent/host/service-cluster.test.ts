import { afterEach, beforeEach, expect, test } from "bun:test"
import { mkdirSync, mkdtempSync, rmSync } from "node:fs"
import { tmpdir } from "node:os"
import { join } from "node:path"
import { forgetServiceCluster, recordServiceCluster, refuseSecondFounding } from "./service-cluster.ts"

let root = ""
let dataDir = ""
let path = ""
beforeEach(() => {
  root = mkdtempSync(join(tmpdir(), "ovl-service-cluster-"))
  ;[dataDir, path] = [join(root, "data"), join(root, "etc/cluster.json")]
  recordServiceCluster(dataDir, "c1", path)
})
afterEach(() => rmSync(root, { recursive: true }))

test("only the recorded data directory is refused, and only while it is empty", () => {
  expect(() => refuseSecondFounding(`${dataDir}/`, path)).toThrow("had the cluster c1 there")
  expect(() => refuseSecondFounding(join(root, "other"), path)).not.toThrow()
  mkdirSync(join(dataDir, "store"), { recursive: true })
  expect(() => refuseSecondFounding(dataDir, path)).not.toThrow()
})

test("the record ends with its own data directory, and not with that of another node", () => {
  forgetServiceCluster(join(root, "other"), path)
  expect(() => refuseSecondFounding(dataDir, path)).toThrow("has no data")
  forgetServiceCluster(dataDir, path)
  expect(() => refuseSecondFounding(dataDir, path)).not.toThrow()
})
