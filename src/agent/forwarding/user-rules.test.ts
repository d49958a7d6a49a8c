import { afterEach, beforeEach, expect, test } from "bun:test"
import { mkdirSync, mkdtempSync, rmSync } from "node:fs"
import { tmpdir } from "node:os"
import { join } from "node:path"
import { silentLog } from "../../base/log.ts"
import { ManualClock } from "../../base/manual-clock.ts"
import { dataDisk } from "../../linux/files/disk-thread.ts"
import { StateFiles } from "../host/state-file.ts"
import { until } from "../../../test/support/wait.ts"
import { UserRules } from "./user-rules.ts"

let dataDir: string
let rules: UserRules
let files: StateFiles
const clock = new ManualClock()
const edit = (...fingerprints: string[]) => rules.follow({ family: 4, fingerprints, wasReloaded: false })
const reload = (...fingerprints: string[]) => rules.follow({ family: 4, fingerprints, wasReloaded: true })
const losses = () => rules.problems().map(({ message }) => /lost \d/.exec(message)?.[0])

async function startWith(...fingerprints: string[]): Promise<void> {
  await dataDisk.commit()
  files = new StateFiles(dataDir, clock, silentLog)
  rules = new UserRules(files)
  reload(...fingerprints)
  await dataDisk.commit()
}

beforeEach(async () => {
  dataDir = mkdtempSync(join(tmpdir(), "ovl-user-rules-"))
  await startWith("a", "b")
})
afterEach(() => {
  files.close()
  rmSync(dataDir, { recursive: true })
})

test("a loss is reported until all rules are back", () => {
  reload()
  edit("a")
  expect(losses()).toEqual(["lost 1"])
  edit("a", "b")
  expect(losses()).toEqual([])
})

test("a loss by a reboot is reported, also after a further start", async () => {
  await startWith()
  await startWith()
  expect(losses()).toEqual(["lost 2"])
})

test("rules that the administrator deletes are not missed, also after a reboot", async () => {
  edit()
  await startWith()
  expect(losses()).toEqual([])
})

test("the removal of the file accepts the remaining rules, and these are still watched", async () => {
  reload("a")
  await dataDisk.commit()
  rmSync(join(dataDir, "user-rules.json"))
  expect(losses()).toEqual([])
  await startWith()
  expect(losses()).toEqual(["lost 1"])
})

test("other rules do not stand in for lost ones", () => {
  reload("a", "c")
  edit("a", "c", "d")
  expect(losses()).toEqual(["lost 1"])
})

test("a write that has failed is repeated", async () => {
  edit()
  rmSync(dataDir, { recursive: true })
  edit("a")
  await dataDisk.commit()
  mkdirSync(dataDir)
  await until(() => {
    clock.advance(1_000)
    return files.marked.size === 0
  }, "the file is written")
  await startWith()
  expect(losses()).toEqual(["lost 1"])
})
