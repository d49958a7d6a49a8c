import { afterAll, expect, test } from "bun:test"
import { mkdtempSync, rmSync, writeFileSync } from "node:fs"
import { tmpdir } from "node:os"
import { join } from "node:path"
import { silentLog } from "../../base/log.ts"
import { ManualClock } from "../../base/manual-clock.ts"
import { StateFiles } from "../host/state-file.ts"
import { KeyFile } from "./key-file.ts"

const dir = mkdtempSync(join(tmpdir(), "ovl-keys-"))
afterAll(() => rmSync(dir, { recursive: true }))
const open = () => new KeyFile(new StateFiles(dir, new ManualClock(), silentLog))

test("both keys survive a restart at each step of a rotation", () => {
  const { current } = open()
  const next = open().next()
  expect([open().current, open().next()]).toEqual([current, next])
  open().promote()
  expect(open().current).toEqual(next)
  expect(open().next()).not.toEqual(next)
})

test.each(["", "null", '{"privateKey":"short","nextKey":null}'])("a damaged file is replaced once: %p", (text) => {
  const before = open().current
  writeFileSync(join(dir, "wireguard.json"), text)
  const { current } = open()
  expect(current).not.toEqual(before)
  expect(open().current).toEqual(current)
})
