import { afterAll, afterEach, expect, test } from "bun:test"
import { existsSync, mkdtempSync, readdirSync, rmSync, writeFileSync } from "node:fs"
import { tmpdir } from "node:os"
import { join } from "node:path"
import { SavedHostState } from "./saved-host-state.ts"

const directory = mkdtempSync(join(tmpdir(), "ovl-remembered-"))
const file = join(directory, "deep", "kernel.json")
afterEach(() => rmSync(file, { force: true }))
afterAll(() => rmSync(directory, { recursive: true, force: true }))

test("saved state outlives the process, and an empty state removes the file", () => {
  new SavedHostState(file).update((facts) => {
    facts.sysctls["net.ipv4.conf.eth0.forwarding"] = "0"
  })
  const later = new SavedHostState(file)
  expect(later.read().sysctls).toEqual({ "net.ipv4.conf.eth0.forwarding": "0" })
  expect(readdirSync(join(directory, "deep"))).toEqual(["kernel.json"])
  later.update((facts) => {
    facts.sysctls = {}
  })
  expect(existsSync(file)).toBe(false)
})

test.each(["{", "", "{}", '{"other":1}'])("an invalid file is an error, not an empty state: %p", (text) => {
  new SavedHostState(file).update((facts) => {
    facts.tables = ["4/nat"]
  })
  writeFileSync(file, text)
  expect(() => new SavedHostState(file).read()).toThrow(expect.objectContaining({ code: "state_unreadable" }))
})
