import { afterEach, beforeEach, expect, test } from "bun:test"
import { mkdtempSync, rmSync } from "node:fs"
import { tmpdir } from "node:os"
import { join } from "node:path"
import { silentLog } from "../../base/log.ts"
import { systemClock } from "../../linux/system-clock.ts"
import { StateFiles } from "../host/state-file.ts"
import { UserRules } from "./user-rules.ts"

let dataDir: string
let rules: UserRules
const edit = (count: number) => rules.follow({ family: 4, count, wasReloaded: false })
const reload = (count: number) => rules.follow({ family: 4, count, wasReloaded: true })
const losses = () => rules.problems().map(({ message }) => /\d of \d/.exec(message)?.[0])

function startWith(count: number): void {
  rules = new UserRules(new StateFiles(dataDir, systemClock, silentLog))
  reload(count)
}

beforeEach(() => {
  dataDir = mkdtempSync(join(tmpdir(), "ovl-user-rules-"))
  startWith(2)
})
afterEach(() => rmSync(dataDir, { recursive: true }))

test("a loss is reported until all rules are back", () => {
  reload(0)
  edit(1)
  expect(losses()).toEqual(["1 of 2"])
  edit(2)
  expect(losses()).toEqual([])
})

test("a loss by a reboot is reported, also after a further start", () => {
  startWith(0)
  startWith(0)
  expect(losses()).toEqual(["0 of 2"])
})

test("rules that the administrator deletes are not missed, also after a reboot", () => {
  edit(0)
  startWith(0)
  expect(losses()).toEqual([])
})

test("the removal of the file accepts the remaining rules, and these are still watched", () => {
  reload(1)
  rmSync(join(dataDir, "user-rules.json"))
  expect(losses()).toEqual([])
  startWith(0)
  expect(losses()).toEqual(["0 of 1"])
})
