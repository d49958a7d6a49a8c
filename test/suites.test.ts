/** Every test file runs in one suite, and `make test-all` reports no more than has run. */
import { afterEach, beforeEach, describe, expect, test } from "bun:test"
import { existsSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from "node:fs"
import { tmpdir } from "node:os"
import { join } from "node:path"
import { runResumably } from "../scripts/resumable-run.ts"
import { findSoftware } from "../scripts/software-versions.ts"
import { suiteProblems } from "../scripts/suite-files.ts"
import { SOFTWARE, type Software } from "./software.ts"
import { PROOFS, SUITES } from "./suites.ts"
import { ROOT } from "./support/environment.ts"
import { until } from "./support/wait.ts"

const read = (path: string) => readFileSync(join(ROOT, path), "utf8")

test("a file in no suite or in two, and a pattern without a file, are reported", () => {
  const suites = [
    { name: "a", files: ["test/*", "test/e2e/one"], except: ["test/slow"] },
    { name: "b", files: ["test/e2e/{one,two}", "test/e2e/gone", "test/slow"] },
  ]
  const files = ["test/top", "test/slow", "test/e2e/one", "test/e2e/two", "test/e2e/new"].map(
    (path) => `${path}.test.ts`,
  )
  expect(suiteProblems(suites, files)).toEqual([
    "test/e2e/one.test.ts: in several suites: a, b",
    "test/e2e/new.test.ts: in no suite: add it to test/suites.ts",
    "suite b: no file is test/e2e/gone",
  ])
})

test("every harness is among the proofs, and each name is used once", () => {
  const harnesses = [...read("Makefile").matchAll(/scripts\/([\w-]+)\.ts/g)]
    .map(([, name]) => name!)
    .filter((name) => /^import "\.\.\/test\//m.test(read(`scripts/${name}.ts`)))
  expect(new Set(PROOFS.map(({ make }) => make[0]))).toEqual(new Set([...harnesses, "test"]))
  const names = [...SUITES, ...PROOFS].map(({ name }) => name)
  expect([...new Set(names)]).toEqual(names)
})

test("the page on tests names every suite, and .ci/run those of its levels", () => {
  for (const { name, level } of SUITES) {
    expect(read("docs/development/tests.md")).toContain(`\`${name}\``)
    expect(read(".ci/run").includes(`make test SUITE=${name} `), name).toBe(level === "ci")
  }
})

test("each tested version is run by a suite or proof that exists", () => {
  const names = [...SUITES, ...PROOFS].map(({ name }) => name)
  for (const { name, runs } of SOFTWARE) {
    expect(runs, name).not.toBeEmpty()
    for (const run of runs) expect(names, name).toContain(run)
  }
})

test("a fetched program of another version than its row's is a problem", () => {
  const problemsOf = (origin: Software["origin"], output: string) =>
    findSoftware([{ name: "Docker", version: "26.10", origin, runs: [], probe: `echo ${output}` }], "/").problems
  expect(problemsOf("Debian 13", "Docker version 26.10.5+dfsg1")).toEqual([])
  expect(problemsOf("Debian 13", "27.0.1")).toEqual(["Docker of Debian 13 is 27.0.1, test/software.ts has 26.10"])
  expect(problemsOf("Debian unstable", "27.0.1")).toEqual([])
  expect(problemsOf("Debian unstable", "26.9.1")).toHaveLength(1)
  expect(problemsOf("conda-forge", "")).toEqual(["Docker of conda-forge is missing, test/software.ts has 26.10"])
  expect(problemsOf("Debian 12", "28.0.1")).toEqual([])
})

describe("a resumable run", () => {
  let directory = ""
  beforeEach(() => {
    directory = mkdtempSync(join(tmpdir(), "resumable-"))
    writeFileSync(join(directory, "sources"), "one")
  })
  afterEach(() => rmSync(directory, { recursive: true }))

  /** Whether it passed, and its lines without durations and dates. Each step adds its name to the file `ran`. */
  async function run(scripts: Record<string, string>, names: string[] = [], signal = new AbortController().signal) {
    const lines: string[] = []
    const ok = await runResumably({
      steps: Object.entries(scripts).map(([name, script]) => ({
        name,
        command: ["sh", "-c", `printf ${name} >>ran; ${script}`],
      })),
      names,
      cwd: directory,
      directory,
      sources: () => readFileSync(join(directory, "sources"), "utf8"),
      signal,
      print: (line) => lines.push(line.replace(/ +\d+ s /, "").replace(/\(ran .*\)/, "(earlier)")),
    })
    return [ok, ...lines.map((line) => line.replace(`${directory}/`, ""))]
  }

  const ran = () => readFileSync(join(directory, "ran"), "utf8")

  test("goes on after a failure, and repeats it only when it is named", async () => {
    const failing = { a: "echo broken; echo 'make: *** Error 1'; exit 2", b: "echo fine" }
    const totals = "1 passed, 1 failed, 0 skipped"
    expect(await run(failing)).toEqual([false, "FAILED a: broken; see a.log", "ok b: fine", totals])
    const mended = { ...failing, a: "echo fine" }
    expect(await run(mended)).toEqual([false, "FAILED a: broken; see a.log (earlier)", "ok b: fine (earlier)", totals])
    expect(await run(mended, ["a"])).toEqual([
      true,
      "ok a: fine; failed before on these sources: 1",
      "2 passed, 0 failed, 0 skipped",
    ])
    expect(ran()).toBe("aba")
  })

  test("continues with the step that was interrupted, whose processes have ended", async () => {
    const interruption = new AbortController()
    const waits = `sh -c 'trap "touch ended" TERM; touch began; sleep 600 & wait'; true`
    const first = run({ a: "echo fine", b: waits, c: "echo fine" }, [], interruption.signal)
    await until(() => existsSync(join(directory, "began")))
    interruption.abort()
    expect(await first).toEqual([
      false,
      "ok a: fine",
      "b: no result: interrupted",
      "not run yet: b, c",
      "1 passed, 0 failed, 2 skipped",
    ])
    await until(() => existsSync(join(directory, "ended")))
    expect((await run({ a: "exit 1", b: "true", c: "true" }))[0]).toBe(true)
    expect(ran()).toBe("abbc")
  })

  test("counts no result of other sources", async () => {
    expect(await run({ a: "echo fine", b: "echo two >sources" })).toEqual([
      false,
      "ok a: fine",
      "b: no result: the sources have changed meanwhile",
      "not run yet: b",
      "1 passed, 0 failed, 1 skipped",
    ])
    expect((await run({ a: "true", b: "true" }))[1]).toBe("the saved results are of other sources, and do not count")
    expect(ran()).toBe("abab")
  })
})
