/** The test runner: a test that does not pass must not count as passed. */
import { afterAll, beforeAll, expect, test } from "bun:test"
import { existsSync, mkdirSync, mkdtempSync, readdirSync, readlinkSync, rmSync, writeFileSync } from "node:fs"
import { tmpdir } from "node:os"
import { join } from "node:path"
import * as fc from "fast-check"
import { ROOT, SANDBOX_VARIABLE } from "./support/environment.ts"
import { runTestProcess, totalsLine } from "../scripts/test-process.ts"
import { NOT_ROOT, testUnless } from "./support/needs.ts"
import { SEED } from "./support/seed.ts"

const FILES: Record<string, string> = {
  "mixed.test.ts": `test("a", () => {}); test("b & c", () => { expect(1).toBe(2) }); testUnless(null, "no (such) disk")("d", () => {})
    describeUnless("no tape")("f", () => { describe("g", () => { test("h", () => {}); test("i", () => {}) }) })
    describeUnless(null)("j", () => testUnless()("k", () => expect(1).toBe(2)))`,
  "good.test.ts": `test("a", () => {})`,
  "skipped.test.ts": `test.skip("a", () => {}); test.todo("b"); describe.skip("c", () => test("d", () => {}))`,
  "missing.test.ts": `import "./nothing.ts"; test("a", () => {})`,
  "empty.test.ts": `export const x = 1`,
  "killed.test.ts": `test("a", () => {}); test("b", () => process.kill(process.pid, "SIGKILL"))`,
  "exits.test.ts": `test("a", () => {}); test("b", () => process.exit(0))`,
  "slow.test.ts": `test("a", () => Bun.sleep(60_000))`,
  "late.test.ts": `test("a", () => Bun.sleep(600), 60_000); test("b", () => Bun.sleep(60_000))`,
  "private.test.ts": `test("a", () => {
    expect(readdirSync("/run").sort()).toEqual(["lock", "netns"])
    expect(readlinkSync("/proc/self/ns/net")).not.toBe("${readlinkSync("/proc/self/ns/net")}")
    for (const dir of ["/var/lib", "/etc", "/usr/sbin", "/var/log", "", "${ROOT}", "."])
      expect(() => mkdirSync(dir + "/ovl-test")).toThrow("EROFS")
    for (const dir of ["/run", "/tmp", "/dev/shm", "/var/tmp", process.env.TMPDIR, process.env.HOME, "saved"]) mkdirSync(dir + "/ovl-test")
  })`,
  "inherited.test.ts": `test("a", () => {
    const { OVL_JSON, http_proxy, GIT_DIR, LC_ALL, OVL_TEST_AGENT } = process.env
    expect({ OVL_JSON, http_proxy, GIT_DIR, LC_ALL, OVL_TEST_AGENT }).toEqual({ OVL_TEST_AGENT: "consul" })
  })`,
  "umask.test.ts": `import "${join(ROOT, "test/support/preload.ts")}"; test("a", () => expect(process.umask()).toBe(0o022))`,
  "mounts.test.ts": `test("a", () => void Bun.spawnSync(["sh", "-c", "mkdir $TMPDIR/m && mount -t tmpfs t $TMPDIR/m"]))`,
}

let root = ""

beforeAll(() => {
  root = mkdtempSync(join(tmpdir(), "runner-"))
  mkdirSync(join(root, "saved"))
  for (const [name, text] of Object.entries(FILES)) {
    const imports = `import { describe, expect, test } from "bun:test"
      import { mkdirSync, readdirSync, readlinkSync } from "node:fs"
      import { describeUnless, testUnless } from "${join(ROOT, "test/support/needs.ts")}"`
    writeFileSync(join(root, name), `${imports}\n${text}\n`)
  }
})

afterAll(() => rmSync(root, { recursive: true, force: true }))

/** Totals, failures and reasons for skipping of one process. */
async function outcome(...files: string[]): Promise<string[]> {
  const slow = files.includes("slow.test.ts")
  const tally = await runTestProcess({
    root,
    files,
    testTimeoutMs: 120_000,
    processTimeoutMs: slow ? 1_500 : 60_000,
    verbose: false,
    writable: [join(root, "saved")],
  })
  return [totalsLine(tally), ...tally.failures, ...tally.skips]
}

test("passed, failed and skipped tests are counted separately", async () => {
  expect(await outcome("mixed.test.ts", "good.test.ts")).toEqual([
    "2 passed, 2 failed, 3 skipped",
    "mixed.test.ts: b & c: line 4: expect(received).toBe(expected) Expected: 2 Received: 1",
    "mixed.test.ts: j > k: expect(received).toBe(expected) Expected: 2 Received: 1",
    ...["no (such) disk", "no tape", "no tape"],
  ])
})

test("a test that exceeds its time limit fails, and one that uses most of it is named", async () => {
  const limits = { testTimeoutMs: 1_000, processTimeoutMs: 60_000 }
  expect(await runTestProcess({ root, files: ["late.test.ts"], verbose: false, ...limits })).toMatchObject({
    failures: ["late.test.ts: b: test timed out"],
    slow: [expect.stringMatching(/^late.test.ts: a: \d+ s of 1$/)],
  })
})

test("a test that is skipped without a reason fails", async () => {
  expect(await outcome("skipped.test.ts")).toEqual([
    "0 passed, 3 failed, 0 skipped",
    ...["a", "b", "c > d"].map((title) => `skipped.test.ts: ${title}: skipped without a reason`),
  ])
})

test("a file that cannot be loaded fails; the other files still count", async () => {
  expect(await outcome("good.test.ts", "missing.test.ts")).toEqual([
    "1 passed, 1 failed, 0 skipped",
    expect.stringContaining("missing.test.ts: (unhandled error): Cannot find module './nothing.ts'"),
  ])
})

test("a file without a test fails", async () => {
  expect(await outcome("empty.test.ts")).toEqual([
    "0 passed, 1 failed, 0 skipped",
    "empty.test.ts: there is no test in it",
  ])
})

test("a process that is killed or ends itself fails", async () => {
  expect(await outcome("killed.test.ts")).toEqual([
    "0 passed, 1 failed, 0 skipped",
    // The sandbox's shell turns the signal into a status.
    expect.stringMatching(/^killed.test.ts: not loaded, .* \(bun test ended (by SIGKILL|with status 137)\)$/),
  ])
  expect((await outcome("exits.test.ts"))[0]).toBe("0 passed, 1 failed, 0 skipped")
})

test("a process that does not end is killed", async () => {
  expect(await outcome("slow.test.ts")).toEqual([
    "0 passed, 1 failed, 0 skipped",
    "slow.test.ts: not loaded, or not run to its end (bun test took longer than 1.5 s and was killed)",
  ])
})

test("an interruption kills a process that no signal has reached, and removes its directory", async () => {
  const interruption = new AbortController()
  const limits = { testTimeoutMs: 120_000, processTimeoutMs: 30_000 }
  const run = runTestProcess({ root, files: ["slow.test.ts"], verbose: false, signal: interruption.signal, ...limits })
  interruption.abort()
  expect((await run).failures).toEqual(["slow.test.ts: not loaded, or not run to its end (bun test ended by SIGKILL)"])
  expect(readdirSync(tmpdir()).filter((name) => name.startsWith("ovl-test-"))).toEqual([])
})

testUnless(NOT_ROOT)(
  "a process has its own network and /run, cannot write outside its sandbox, and must not leave a mount",
  async () => {
    expect(await outcome("private.test.ts")).toEqual(["1 passed, 0 failed, 0 skipped"])
    const dirs = ["/run", "/tmp", "/dev/shm", "/var/tmp", join(root, "saved")]
    expect(dirs.filter((dir) => existsSync(join(dir, "ovl-test")))).toEqual([join(root, "saved")])
    const [totals, failure] = await outcome("mounts.test.ts")
    expect(totals).toBe("1 passed, 1 failed, 0 skipped")
    expect(failure).toContain("mounts.test.ts: left a mount below")
  },
)

testUnless(NOT_ROOT)("a plain `bun test` is refused as root", () => {
  const { [SANDBOX_VARIABLE]: _, ...env } = process.env
  const { exitCode, stderr } = Bun.spawnSync([process.execPath, "test", "./test/pains.test.ts"], { cwd: ROOT, env })
  expect([exitCode, stderr.toString()]).toEqual([1, expect.stringContaining("outside the sandbox")])
})

test("a property that names no seed gets the fixed one", async () => {
  await expect(fc.assert(fc.property(fc.nat(), () => false))).rejects.toThrow(`seed: ${SEED},`)
})

test("tests get the caller's variables for tests, but neither its other variables nor its umask", async () => {
  const variables = { OVL_JSON: "1", http_proxy: "x", GIT_DIR: "/x", LC_ALL: "de_DE", OVL_TEST_AGENT: "consul" }
  const before = { ...process.env }
  const umask = process.umask(0o077)
  Object.assign(process.env, variables)
  try {
    expect(await outcome("inherited.test.ts", "umask.test.ts")).toEqual(["2 passed, 0 failed, 0 skipped"])
  } finally {
    for (const name of Object.keys(variables)) delete process.env[name]
    Object.assign(process.env, before)
    process.umask(umask)
  }
})
