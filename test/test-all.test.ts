/** `make test-all` reports no more than has run, and repeats no more than a change concerns. */
import { afterEach, beforeEach, describe, expect, test } from "bun:test"
import { existsSync, mkdirSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from "node:fs"
import { tmpdir } from "node:os"
import { dirname, join } from "node:path"
import { listResults, runResumably, type Step } from "../scripts/resumable-run.ts"
import { ProjectSnapshot } from "../scripts/step-inputs.ts"
import { changedInputs, StepResults } from "../scripts/step-results.ts"
import { STEPS, shardOf, snapshotOf } from "../scripts/steps.ts"
import { ROOT } from "./support/environment.ts"
import { until } from "./support/wait.ts"

let directory = ""
beforeEach(() => {
  directory = mkdtempSync(join(tmpdir(), "test-all-"))
})
afterEach(() => rmSync(directory, { recursive: true }))

function write(files: Record<string, string>): void {
  for (const [path, text] of Object.entries(files)) {
    mkdirSync(dirname(join(directory, path)), { recursive: true })
    writeFileSync(join(directory, path), text)
  }
}

describe("a resumable run", () => {
  beforeEach(() => write({ commit: "c1", "a.in": "", "b.in": "", "c.in": "" }))
  const read = (file: string) => readFileSync(join(directory, file), "utf8")

  /** Each step adds its name to the file `ran`, and has the file `NAME.in` as its input. */
  function planOf(scripts: Record<string, string>, lines: string[]) {
    const steps = Object.entries(scripts).map(([name, script]) => ({
      name,
      command: ["sh", "-c", `printf ${name} >>ran; ${script}`],
    }))
    const snapshot = () => {
      const texts = new Map(steps.map(({ name }) => [name, read(`${name}.in`)]))
      return ({ name }: Step) => ({ [`${name}.in`]: texts.get(name)! })
    }
    const print = (line: string) => {
      const timeless = line.replace(/ +\d+ s /, " ").replaceAll(/\d{4}-\S+Z/g, "DATE")
      lines.push(timeless.replace(`${directory}/`, "").replaceAll(/ +/g, " "))
    }
    return { steps, results: new StepResults(directory), snapshot, print }
  }

  async function run(scripts: Record<string, string>, names: string[] = [], signal = new AbortController().signal) {
    const lines: string[] = []
    const commitOf = () => read("commit")
    return { ok: await runResumably({ ...planOf(scripts, lines), names, cwd: directory, commitOf, signal }), lines }
  }

  function list(...names: string[]): string[] {
    const lines: string[] = []
    listResults(planOf(Object.fromEntries(names.map((name) => [name, ""])), lines))
    return lines.slice(1)
  }

  test("goes on after a failure, and repeats it only when it is named", async () => {
    const failing = { a: "echo broken; echo 'make: *** Error 1'; exit 2", b: "echo fine" }
    const totals = "1 passed, 1 failed, 0 skipped"
    expect(await run(failing)).toEqual({ ok: false, lines: ["FAILED a: broken; see a.log", "ok b: fine", totals] })
    const mended = { ...failing, a: "echo fine" }
    expect(await run(mended)).toEqual({
      ok: false,
      lines: ["FAILED a: broken; see a.log (ran DATE on c1)", "ok b: fine (ran DATE on c1)", totals],
    })
    expect(await run(mended, ["a"])).toEqual({
      ok: true,
      lines: ["ok a: fine; failed before with these inputs: 1", "2 passed, 0 failed, 0 skipped"],
    })
    expect(read("ran")).toBe("aba")
  })

  test("continues with the step that was interrupted, whose processes have ended", async () => {
    const interruption = new AbortController()
    const waits = `sh -c 'trap "touch ended" TERM; touch began; sleep 600 & wait'; true`
    const first = run({ a: "echo fine", b: waits, c: "echo fine" }, [], interruption.signal)
    await until(() => existsSync(join(directory, "began")))
    interruption.abort()
    expect(await first).toEqual({
      ok: false,
      lines: ["ok a: fine", "b: no result: interrupted", "no valid result: b, c", "1 passed, 0 failed, 2 skipped"],
    })
    await until(() => existsSync(join(directory, "ended")))
    const { ok } = await run({ a: "exit 1", b: "true", c: "true" })
    expect({ ok, ran: read("ran") }).toEqual({ ok: true, ran: "abbc" })
  })

  test("repeats only the step whose input has changed", async () => {
    await run({ a: "true", b: "true" })
    write({ "b.in": "changed", commit: "c2" })
    const { ok } = await run({ a: "true", b: "true" })
    expect({ ok, ran: read("ran") }).toEqual({ ok: true, ran: "abb" })
  })

  test("keeps no result of a step whose input changed while it ran, and runs the others", async () => {
    expect(await run({ a: "echo new >a.in", b: "echo fine" })).toEqual({
      ok: false,
      lines: [
        "a: no result: changed while it ran: a.in",
        "ok b: fine",
        "no valid result: a",
        "1 passed, 0 failed, 1 skipped",
      ],
    })
  })

  test("fails if a step that has passed is outdated at the end", async () => {
    const { ok, lines } = await run({ a: "true", b: "echo new >a.in" })
    expect({ ok, last: lines.at(-1) }).toEqual({ ok: false, last: "1 passed, 0 failed, 1 skipped" })
  })

  test("the list has each step's last pass, also after a change or a failure", async () => {
    await run({ a: "echo 5 passed, 0 failed, 2 skipped", b: "true", c: "true" })
    write({ "b.in": "changed", "c.in": "changed", "d.in": "", commit: "c2" })
    await run({ c: "false" })
    expect(list("a", "b", "c", "d")).toEqual([
      "a c1 DATE valid; tests skipped: 2",
      "b c1 DATE outdated by b.in",
      "c c1 DATE failed DATE on c2",
      "d - - - not run",
      "1 passed, 1 failed, 2 skipped",
    ])
  })
})

describe("the inputs of a step", () => {
  const PAGE = "# Title\n\nSome prose.\n\n```sh\novl lab up labs/one.yaml\n```\n"
  const TREE = {
    "src/main.ts": "",
    "src/main.test.ts": "",
    "package.json": "",
    "README.md": "",
    "docs/topics/rules.md": PAGE,
    "docs/topics/names.md": PAGE,
    "labs/one.yaml": "files: {conf: one/bird.conf}",
    "labs/one/bird.conf": "",
    "labs/two.yaml": "",
    "scripts/outer.sh": '# Unlike unused.sh:\nsh "$root/scripts/inner.sh"',
    "scripts/inner.sh": "",
    "scripts/unused.sh": "",
    "test/e2e/one.test.ts": `// two.test.ts has more, and so has docs/topics/names.md.
      import { start } from "../support/start.ts"
      start("docs/topics/rules.md", \`\${import.meta.dir}/testdata/\${process.pid}\`)`,
    "test/e2e/two.test.ts": 'import "../support/other.ts"',
    "test/e2e/testdata/a/b.json": "",
    "test/support/start.ts": 'export const start = () => Bun.spawn([join(import.meta.dir, "program.py")])',
    "test/support/program.py": "",
    "test/support/other.ts": "",
  }
  const inputs = () => new ProjectSnapshot(directory).inputsOf(["test/e2e/one.test.ts"], "sh scripts/outer.sh")
  beforeEach(() => write(TREE))

  function outdatedBy(files: Record<string, string>): string[] {
    const before = inputs()
    write(files)
    return changedInputs(before, inputs())
  }

  test("are the program, and what its tests and commands import or name", () => {
    expect(Object.keys(inputs())).toEqual([
      "docs/topics/rules.md",
      "labs/one.yaml",
      "labs/one/bird.conf",
      "package.json",
      "scripts/inner.sh",
      "scripts/outer.sh",
      "src/main.ts",
      "test/e2e/one.test.ts",
      "test/e2e/testdata/a/b.json",
      "test/support/program.py",
      "test/support/start.ts",
    ])
  })

  test("include the headings and commands of a page that it runs, but not the prose", () => {
    expect(outdatedBy({ "docs/topics/rules.md": PAGE.replace("Some prose", "Other words") })).toEqual([])
    expect(outdatedBy({ "docs/topics/rules.md": PAGE.replace("Title", "Other") })).toEqual(["docs/topics/rules.md"])
    write({ "docs/topics/rules.md": PAGE })
    expect(outdatedBy({ "docs/topics/rules.md": PAGE.replace("lab up", "lab verify") })).toEqual([
      "docs/topics/rules.md",
    ])
  })

  test("include a new file of the program and new settings of npm, but no notes and no other test", () => {
    const added = { "src/new.ts": "", ".npmrc": "", "notes.txt": "", "src/testdata/a": "", "test/e2e/new.test.ts": "" }
    expect(outdatedBy(added)).toEqual([".npmrc", "src/new.ts"])
  })
})

describe("the steps of this project", () => {
  const inputsOf = snapshotOf(ROOT, {})
  const stepsWith = (path: string) => STEPS.filter((step) => path in inputsOf(step)).map(({ name }) => name)

  test("all depend on the program and on its build", () => {
    for (const path of ["src/main.ts", "scripts/compile.ts", "package-lock.json", "labs/red-green.yaml"])
      expect(stepsWith(path), path).toHaveLength(STEPS.length)
  })

  test("only the check depends on the changelog, the figures and the table of suites", () => {
    for (const path of ["CHANGELOG.md", "docs/benchmarks.md", "test/suites.ts"])
      expect(stepsWith(path), path).toEqual(["check"])
  })

  test("a test or a harness concerns only the steps that run it", () => {
    expect({
      secure: stepsWith("test/long/secure.test.ts"),
      docker: stepsWith("test/e2e/docker-names.test.ts"),
      soak: stepsWith("test/soak/main.ts"),
      data: stepsWith("test/compat/testdata/0.4.0/cluster.json"),
      page: stepsWith("docs/topics/rules.md"),
      readme: stepsWith("README.md"),
    }).toEqual({
      secure: ["check", "secure"],
      docker: ["check", "rare", "old-docker"],
      soak: ["check", "soak"],
      data: ["check", "quick", "ci", "releases"],
      page: ["check", "manual"],
      readme: ["check", "secure", "applications"],
    })
  })

  test("a script that another one starts, and data beside a source, count for their steps", () => {
    expect(stepsWith("scripts/everything-guest.ts")).toContain("everything")
    expect(stepsWith("scripts/debian-suite.sh")).toContain("debian-13")
    expect(stepsWith("src/netlink/testdata/iproute2.json")).toContain("quick")
    expect(stepsWith("src/netlink/testdata/iproute2.json")).not.toContain("soak")
  })

  test("another seed outdates a step, and another number of jobs does not", () => {
    const step = STEPS.find(({ name }) => name === "sim")!
    const changedBy = (env: Record<string, string>) => changedInputs(inputsOf(step), snapshotOf(ROOT, env)(step))
    expect(changedBy({ SEED: "7", OVL_TEST_JOBS: "2" })).toEqual(["variable SEED"])
  })

  test.each([1, 2, 4, 6])("%d shards have each step once, and differ by at most a fifth", (count) => {
    const shards = Array.from({ length: count }, (_, at) => shardOf(STEPS, at + 1, count))
    const names = (steps: readonly Step[]) => steps.map(({ name }) => name).sort()
    expect(names(shards.flat())).toEqual(names(STEPS))
    const minutes = shards.map((steps) => steps.reduce((sum, step) => sum + step.minutes, 0))
    expect(Math.max(...minutes) / Math.min(...minutes)).toBeLessThanOrEqual(1.2)
  })
})
