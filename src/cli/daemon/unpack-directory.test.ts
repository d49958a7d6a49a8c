import { afterEach, beforeEach, expect, test } from "bun:test"
import { mkdtempSync, rmSync, statSync, writeFileSync } from "node:fs"
import { tmpdir } from "node:os"
import { join } from "node:path"
import { importStore } from "./unpack-directory.ts"

const KEY = Symbol.for("ovl.unpack-directory")
let dir = ""

beforeEach(() => {
  dir = mkdtempSync(join(tmpdir(), "ovl-unpack-"))
})

afterEach(() => {
  Reflect.deleteProperty(globalThis, KEY)
  rmSync(dir, { recursive: true })
})

function importing(load: () => unknown): Promise<unknown> {
  return importStore(join(dir, "run"), join(dir, "data"), async () => load())
}

test("the addon is unpacked below the run directory, in a private directory", async () => {
  expect(await importing(() => Reflect.get(globalThis, KEY))).toBe(join(dir, "run/tmp"))
  expect((statSync(join(dir, "run/tmp")).mode & 0o777).toString(8)).toBe("700")
})

test.each([
  ["/lib/x86_64-linux-gnu/libc.so: invalid ELF header", "another C library"],
  ["libc.musl-x86_64.so.1: cannot open shared object file: No such file or directory", "another C library"],
  ["libstdc++.so.6: cannot open shared object file: No such file or directory", "libstdc++6"],
  ["/lib64/libc.so.6: version `GLIBC_2.34' not found (required by lmdb.node)", "glibc 2.34"],
  ["lmdb.node: failed to map segment from shared object", "SELinux"],
])("the dynamic loader's error %p is reported with a hint at %p", async (message, remedy) => {
  const thrown = Object.assign(new Error(message), { code: "ERR_DLOPEN_FAILED" })
  await expect(importing(() => Promise.reject(thrown))).rejects.toMatchObject({
    code: "library_unloadable",
    message: expect.stringContaining(message),
    hint: expect.stringContaining(remedy),
  })
})

test("only a failed write of the addon is reported as a problem of its directory", async () => {
  const write = () => writeFileSync(join(dir, "run/tmp/missing/lmdb.node"), "")
  await expect(importing(write)).rejects.toMatchObject({ code: "tmp_unusable" })
  const bug = new TypeError("x is not a function")
  await expect(importing(() => Promise.reject(bug))).rejects.toBe(bug)
})
