/**
 * `make test`: the checks, the unit tests, then everything that spans modules or needs a kernel. The last line is
 * `N passed, N failed, N skipped`, where each check counts as a test.
 *
 * Unit tests share one process. So do those of the API, which load the same modules. Any other file below `test/` has
 * one of its own, so that several run at a time. As root, each process is in a sandbox.
 * A file with a line `// Runs alone: REASON` has the machine to itself: it measures load.
 * Every test runs once.
 *
 *   bun scripts/test.ts [TEXT...] [-t PATTERN]      only files whose path contains one of the texts, only tests whose
 *                                                   title matches, and no checks
 *
 * SEED chooses other input for the property tests.
 * OVL_TEST_JOBS is how many processes run at a time: by default three for each processor, since they mostly wait.
 */
import { readFileSync } from "node:fs"
import { availableParallelism } from "node:os"
import { join } from "node:path"
import { parseArgs } from "node:util"
import { RELEASES, releasedProgram } from "../test/compat/released.ts"
import { ROOT } from "./compile.ts"
import { SHARED_MACHINE } from "../test/support/environment.ts"
import { inParallel } from "../test/support/in-parallel.ts"
import { addTally, emptyTally, runTestProcess, type Tally, totalsLine } from "./test-process.ts"

/** Ends a test that hangs. No test sets a shorter limit, which would assert a time on a busy machine. */
const TEST_TIMEOUT_MS = 120_000
const PROCESS_TIMEOUT_MS = 900_000
const JOBS_MAX = 6
const JOBS = Number(process.env.OVL_TEST_JOBS ?? Math.min(availableParallelism() * 3, JOBS_MAX))
/** Files that take minutes and run only when they are named, as by `make dist-test`. */
const LONG = "test/long/"
const API = "test/contract/api-"
const RUNS_ALONE = /^\/\/ Runs alone: \S/m
/** The longest first, so that no processor waits for the last one. */
const ORDER = [
  ...["test/chaos/", "test/powercut/", "test/compat/", "test/e2e/", "test/chores/", "test/sim/", "test/packages"],
  ...["test/netns/lab", "test/netns/", "test/contract/kernel-linux", "test/contract/store", "test/contract/"],
]

const isRoot = process.getuid?.() === 0

function testFiles(below: string, wanted: readonly string[]): string[] {
  const paths = [...new Bun.Glob(`${below}/**/*.test.{ts,tsx}`).scanSync({ cwd: ROOT })]
  const isWanted = (path: string) =>
    wanted.length === 0 ? !path.startsWith(LONG) : wanted.some((text) => path.includes(text))
  return paths.filter(isWanted).sort()
}

function sourceOf(file: string): string {
  return readFileSync(join(ROOT, file), "utf8")
}

function runsAlone(file: string): boolean {
  return RUNS_ALONE.test(sourceOf(file))
}

function rank(path: string): number {
  const at = ORDER.findIndex((folder) => path.startsWith(folder))
  return at < 0 ? ORDER.length : at
}

/** Loaded only here: the checks import much of the sources, and a single test must run while those are being changed. */
async function checks(): Promise<Tally> {
  const { runChecks } = await import("./check.ts")
  const results = await runChecks()
  const failures = results.filter((result) => !result.ok).map((result) => `check: ${result.name}`)
  return { ...emptyTally(), passed: results.length - failures.length, failures }
}

/** Runs files in one process and prints a line for it, with its whole output if a test failed or `showOutput` is set. */
async function run(title: string, files: string[], showOutput: boolean, pattern: string | undefined): Promise<Tally> {
  const started = performance.now()
  const { output, processorSeconds, ...tally } = await runTestProcess({
    root: ROOT,
    files,
    pattern,
    env: files.some((file) => file.startsWith(LONG) || runsAlone(file)) ? {} : SHARED_MACHINE,
    verbose: showOutput || files.length === 1,
    testTimeoutMs: TEST_TIMEOUT_MS,
    processTimeoutMs: PROCESS_TIMEOUT_MS,
  })
  const seconds = (value: number) => `${value.toFixed(1)} s`.padStart(8)
  const times = `${seconds((performance.now() - started) / 1000)}${seconds(processorSeconds)} cpu`
  const failed = tally.failures.length > 0
  console.log(`${failed ? "FAILED" : "ok    "} ${times}  ${title}: ${totalsLine(tally)}`)
  if (failed || showOutput) console.log(output)
  return tally
}

async function main(): Promise<Tally> {
  const { positionals: wanted, values } = parseArgs({
    allowPositionals: true,
    options: { pattern: { type: "string", short: "t" } },
  })
  const total = emptyTally()
  const isWhole = wanted.length === 0 && values.pattern === undefined
  const unit = [...testFiles("src", wanted), ...testFiles("bench", wanted)]
  const spanning = testFiles("test", wanted).sort((a, b) => rank(a) - rank(b))
  // Prepared here: they may need a package registry, which cannot be reached from the sandbox.
  if (isRoot && spanning.some((file) => /releasedProgram|requireRelease/.test(sourceOf(file))))
    for (const release of RELEASES) releasedProgram(release)
  if (isRoot && spanning.includes("test/e2e/everything.test.ts")) (await import("../test/vm/kernel.ts")).guestKernel()
  const task = (title: string, files: string[]) => async () =>
    addTally(total, await run(title, files, !isWhole, values.pattern))

  const api = spanning.filter((file) => file.startsWith(API))
  const shared = spanning.filter((file) => !runsAlone(file) && !api.includes(file)).map((file) => task(file, [file]))
  if (api.length > 0) shared.unshift(task(`${API}*, ${api.length} files`, api))
  if (unit.length > 0) shared.unshift(task(`unit tests, ${unit.length} files`, unit))
  if (isWhole) shared.unshift(async () => addTally(total, await checks()))
  await inParallel(shared, JOBS)
  for (const file of spanning.filter(runsAlone)) await task(file, [file])()

  const paths = [...unit, ...spanning]
  for (const text of wanted.filter((each) => !paths.some((path) => path.includes(each))))
    total.failures.push(`no test file matches ${text}`)
  if (total.passed + total.failures.length + total.skips.length === 0) total.failures.push("no test matches")
  return total
}

const total = await main().catch(
  (error: Error): Tally => ({ ...emptyTally(), failures: [`the test runner itself: ${error.stack ?? error.message}`] }),
)
console.log("")
for (const test of total.slow) console.log(`slow: ${test}`)
for (const failure of total.failures) console.log(`failed: ${failure}`)
for (const [reason, tests] of Map.groupBy(total.skips, (each) => each))
  console.log(`${tests.length} skipped: ${reason}`)
if (!isRoot) console.log("hint: the tests on the real kernel create network namespaces; run: sudo make test")
console.log(totalsLine(total))
process.exitCode = total.failures.length === 0 ? 0 : 1
