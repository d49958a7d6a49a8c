import { afterEach, beforeEach, expect, test } from "bun:test"
import {
  mkdirSync,
  mkdtempSync,
  readdirSync,
  readFileSync,
  renameSync,
  rmSync,
  statSync,
  truncateSync,
  writeFileSync,
} from "node:fs"
import { tmpdir } from "node:os"
import { join } from "node:path"
import type { AuditLine } from "../../api/audit.ts"
import { AuditFile, AUDIT_FILES_KEPT } from "./audit-file.ts"

let dir: string
let path: string
const logged: string[] = []
const log = {
  debug() {},
  info() {},
  warn: (message: string, fields = {}) => void logged.push(`${message} ${JSON.stringify(fields)}`),
  error: (message: string) => void logged.push(message),
}
const open = (maxBytes?: number) => new AuditFile({ path, now: () => 0, log, maxBytes })
const line = (object: string): AuditLine => ({
  who: "socket",
  from: "local",
  node: "n",
  what: "network rm",
  object,
  revision: 4,
})
const label = ({ missing, object }: { missing?: number; object?: string }) => object ?? `missing ${missing}`
const read = (name: string) => readFileSync(join(dir, name), "utf8").trim().split("\n")

beforeEach(() => {
  dir = mkdtempSync(join(tmpdir(), "ovl-audit-"))
  path = join(dir, "audit.log")
  logged.length = 0
})
afterEach(() => rmSync(dir, { recursive: true }))

test.each<[string, () => void]>([
  ["renamed", () => renameSync(path, `${path}.old`)],
  ["truncated", () => truncateSync(path)],
  [
    "replaced",
    () => {
      renameSync(path, `${path}.old`)
      writeFileSync(path, "")
    },
  ],
])("continues at its path after the file was %s", (_how, rotate) => {
  const file = open(300)
  file.write(line("before"))
  rotate()
  for (const name of ["red", "green"]) file.write(line(name))
  file.close()
  expect(read("audit.log").map((text) => label(JSON.parse(text)))).toEqual(["red", "green"])
})

test("one JSON object per line, readable by root only, appended after restarts", () => {
  for (const name of ["red", "green"]) {
    const file = open()
    file.write(line(name))
    file.close()
  }
  expect(read("audit.log")).toEqual(
    ["red", "green"].map(
      (object) =>
        `{"time":"1970-01-01T00:00:00.000Z","who":"socket","from":"local","node":"n","what":"network rm","object":"${object}","revision":4}`,
    ),
  )
  expect(statSync(path).mode & 0o777).toBe(0o600)
})

test("a full file is rotated, and the oldest is deleted", () => {
  const file = open(200)
  for (let i = 0; i < 9; i++) file.write(line(`network-${i}`))
  file.omitted(3, "refused")
  file.close()
  const kept = ["audit.log", ...Array.from({ length: AUDIT_FILES_KEPT - 1 }, (_, i) => `audit.log.${i + 1}`)]
  expect(readdirSync(dir).sort()).toEqual(kept)
  const object = (name: string) => JSON.parse(read(name)[0]!).object
  expect([object("audit.log"), object("audit.log.1"), object("audit.log.4")]).toEqual([
    "network-8",
    "network-7",
    "network-4",
  ])
  expect(read("audit.log")[1]).toContain('"leftOut":3,"of":"refused"')
})

test("lines that cannot be written are counted, and the count is written later", () => {
  const file = open(200)
  file.write(line("first"))
  const inTheWay = join(dir, `audit.log.${AUDIT_FILES_KEPT - 1}`)
  mkdirSync(inTheWay)
  for (const name of ["second", "third"]) file.write(line(name))
  rmSync(inTheWay, { recursive: true })
  file.write(line("fourth"))
  file.close()
  expect(logged).toEqual(["cannot write the audit log", `audit log is writable again {"path":"${path}","missing":2}`])
  expect(read("audit.log").map((each) => label(JSON.parse(each)))).toEqual(["missing 2", "fourth"])
})

test("lost lines are a problem of the status, which ends with the repair", () => {
  const file = open()
  expect(file.problems()).toEqual([])
  rmSync(dir, { recursive: true })
  for (const name of ["red", "green"]) file.write(line(name))
  const problem = { code: "audit_log_unwritable", message: expect.stringMatching(/ENOENT.*records lost: 2$/) }
  for (const _ of [1, 2]) expect(file.problems()).toMatchObject([problem])
  mkdirSync(dir)
  expect(file.problems()).toEqual([])
  file.close()
  expect(read("audit.log").map((each) => label(JSON.parse(each)))).toEqual(["missing 2"])
})

test("an unwritable path is refused at the start", () => {
  path = join(dir, "none", "audit.log")
  expect(() => open()).toThrow(`cannot write the audit log to ${path}: ENOENT`)
  path = dir
  expect(() => open()).toThrow("EISDIR")
})
