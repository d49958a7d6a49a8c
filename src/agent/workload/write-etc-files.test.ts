import { afterEach, beforeEach, expect, test } from "bun:test"
import { appendFileSync, mkdirSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from "node:fs"
import { tmpdir } from "node:os"
import { join } from "node:path"
import { WorkloadPaths } from "./record.ts"
import { writeEtcFiles } from "./etc-files.ts"

let dir: string
let paths: WorkloadPaths
beforeEach(() => {
  dir = mkdtempSync(join(tmpdir(), "ovl-etc-"))
  paths = new WorkloadPaths(dir, { name: "web" })
  mkdirSync(paths.dir, { recursive: true })
})
afterEach(() => rmSync(dir, { recursive: true }))

const write = (hosts: string, resolvConf = "nameserver 10.0.0.1\n") =>
  writeEtcFiles(paths, { hosts, resolvConf, hostname: "web" })
const read = (path: string) => readFileSync(path, "utf8")

test("lines added to hosts stay when the workload's own lines change", () => {
  write("127.0.0.1\tlocalhost\n10.0.0.2\tweb\n")
  appendFileSync(paths.hosts, "198.51.100.9 license-server\n")
  write("127.0.0.1\tlocalhost\n10.0.0.2\tweb\n")
  expect(read(paths.hosts)).toBe("127.0.0.1\tlocalhost\n10.0.0.2\tweb\n198.51.100.9 license-server\n")
  write("127.0.0.1\tlocalhost\n10.0.0.7\tweb\n")
  expect(read(paths.hosts)).toBe("127.0.0.1\tlocalhost\n10.0.0.7\tweb\n198.51.100.9 license-server\n")
})

test("an edited line stays beside the new one; a last line without its end is kept whole", () => {
  write("10.0.0.2\tweb\n")
  writeFileSync(paths.hosts, "10.0.0.2\tweb www\n192.0.2.1 a")
  write("10.0.0.2\tweb\n")
  expect(read(paths.hosts)).toBe("10.0.0.2\tweb\n10.0.0.2\tweb www\n192.0.2.1 a\n")
})

test("an edited resolv.conf is left alone, an unchanged one follows the networks", () => {
  write("", "nameserver 10.0.0.1\n")
  write("", "nameserver 10.0.0.2\n")
  expect(read(paths.resolvConf)).toBe("nameserver 10.0.0.2\n")
  writeFileSync(paths.resolvConf, "nameserver 9.9.9.9\n")
  write("", "nameserver 10.0.0.3\n")
  expect(read(paths.resolvConf)).toBe("nameserver 9.9.9.9\n")
})

test("files of an older version are replaced", () => {
  writeFileSync(paths.hosts, "10.0.0.9\told\n")
  write("10.0.0.2\tweb\n")
  expect(read(paths.hosts)).toBe("10.0.0.2\tweb\n")
})
