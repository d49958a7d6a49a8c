import { afterEach, beforeEach, expect, test } from "bun:test"
import { mkdirSync, mkdtempSync, rmSync } from "node:fs"
import { tmpdir } from "node:os"
import { join } from "node:path"
import { silentLog } from "../../base/log.ts"
import { systemClock } from "../../linux/runtime/system-clock.ts"
import { StateFiles } from "../host/state-file.ts"
import { UserRules } from "./user-rules.ts"

let dataDir: string
let rules: UserRules
const edit = (...fingerprints: string[]) => rules.follow({ family: 4, fingerprints, wasReloaded: false })
const reload = (...fingerprints: string[]) => rules.follow({ family: 4, fingerprints, wasReloaded: true })
const losses = () => rules.problems().map(({ message }) => /lost \d/.exec(message)?.[0])

function startWith(...fingerprints: string[]): void {
  rules = new UserRules(new StateFiles(dataDir, systemClock, silentLog))
  reload(...fingerprints)
}

beforeEach(() => {
  dataDir = mkdtempSync(join(tmpdir(), "ovl-user-rules-"))
  startWith("a", "b")
})
afterEach(() => rmSync(dataDir, { recursive: true }))

test("a loss is reported until all rules are back", () => {
  reload()
  edit("a")
  expect(losses()).toEqual(["lost 1"])
  edit("a", "b")
  expect(losses()).toEqual([])
})

test("a loss by a reboot is reported, also after a further start", () => {
  startWith()
  startWith()
  expect(losses()).toEqual(["lost 2"])
})

test("rules that the administrator deletes are not missed, also after a reboot", () => {
  edit()
  startWith()
  expect(losses()).toEqual([])
})

test("the removal of the file accepts the remaining rules, and these are still watched", () => {
  reload("a")
  rmSync(join(dataDir, "user-rules.json"))
  expect(losses()).toEqual([])
  startWith()
  expect(losses()).toEqual(["lost 1"])
})

test("other rules do not stand in for lost ones", () => {
  reload("a", "c")
  edit("a", "c", "d")
  expect(losses()).toEqual(["lost 1"])
})

test("a write that has failed is repeated at the next reading", () => {
  edit()
  rmSync(dataDir, { recursive: true })
  edit("a")
  mkdirSync(dataDir)
  edit("a")
  startWith()
  expect(losses()).toEqual(["lost 1"])
})
