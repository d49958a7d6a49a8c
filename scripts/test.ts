/**
 * `make test`: the checks, the unit tests, then everything that spans modules or needs a kernel. The last line is
 * `N passed, N failed, N skipped`, where each check counts as a test.
 *
 * Unit tests share one process. A file below `test/` has one of its own, as root in namespaces of its own, so that
 * several run at a time. A file with a line `// Runs alone: REASON` has the machine to itself: it measures time or load.
 * A file that fails beside others runs once more, alone, and that result counts: real time passes in these tests, and
 * another file may have had the processors.
 *
 *   bun scripts/test.ts [TEXT...]      only files whose path contains one of the texts, once, and no checks
 *
 * OVL_TEST_JOBS is how many processes run at a time: by default two for each processor, since they wait half of the time.
 */
import { readFileSync } from "node:fs"
import { availableParallelism } from "node:os"
import { join } from "node:path"
import { RELEASES, releasedProgram } from "../test/compat/released.ts"
import { ROOT } from "./compile.ts"
import { inParallel } from "./in-parallel.ts"
import { addTally, emptyTally, runTestProcess, type Tally, totalsLine } from "./test-process.ts"
import { guestKernel } from "./vm/kernel.ts"

/** Generous, as several files share the processors. */
const TEST_TIMEOUT_MS = 60_000
const PROCESS_TIMEOUT_MS = 900_000
const JOBS_MAX = 4
const JOBS = Number(process.env.OVL_TEST_JOBS ?? Math.min(availableParallelism() * 2, JOBS_MAX))
/** Files that take minutes and run only when they are named, as by `make dist-test`. */
const LONG = "test/long/"
const RUNS_ALONE = /^\/\/ Runs alone: \S/m
/** The longest first, so that no processor waits for the last one. */
const ORDER = ["test/chaos/", "test/powercut/", "test/compat/", "test/e2e/", "test/netns/", "test/contract/"]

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

function rank(path: string): number {
  const at = ORDER.findIndex((folder) => path.startsWith(folder))
  return at < 0 ? ORDER.length : at
}

/** Loaded only here: the checks import much of the sources, and a single test must run while those are being changed. */
async function checks(): Promise<Tally> {
  const { runChecks } = await import("./check.ts")
  const results = await runChecks()
  const failures = results.filter((result) => !result.ok).map((result) => `check: ${result.name}`)
  return { passed: results.length - failures.length, failed: failures.length, skipped: 0, failures }
}

interface RunOptions {
  isolated: boolean
  /** Prints the output also if all tests pass. */
  showOutput: boolean
}

/** Runs files in one process and prints a line for it, with its whole output if a test failed. */
async function run(title: string, files: string[], options: RunOptions): Promise<Tally> {
  const started = performance.now()
  const { isolated, showOutput } = options
  const { output, processorSeconds, ...tally } = await runTestProcess({
    root: ROOT,
    files,
    output: "collect",
    isolated,
    verbose: showOutput || files.length === 1,
    testTimeoutMs: TEST_TIMEOUT_MS,
    processTimeoutMs: PROCESS_TIMEOUT_MS,
  })
  const seconds = (value: number) => `${value.toFixed(1)} s`.padStart(8)
  const times = `${seconds((performance.now() - started) / 1000)}${seconds(processorSeconds)} cpu`
  console.log(`${tally.failed === 0 ? "ok    " : "FAILED"} ${times}  ${title}: ${totalsLine(tally)}`)
  if (tally.failed > 0 || showOutput) console.log(output)
  else for (const line of output.split("\n")) if (line.startsWith("SKIPPED")) console.log(`         ${line}`)
  return tally
}

async function main(wanted: readonly string[]): Promise<Tally> {
  const total = emptyTally()
  const showOutput = wanted.length > 0
  const unit = [...testFiles("src", wanted), ...testFiles("scripts", wanted)]
  const spanning = testFiles("test", wanted).sort((a, b) => rank(a) - rank(b))
  const runsAlone = (file: string) => RUNS_ALONE.test(sourceOf(file))
  // Prepared here: they may need a package registry, which an isolated process cannot reach.
  if (isRoot && spanning.some((file) => sourceOf(file).includes("releasedProgram")))
    for (const release of RELEASES) releasedProgram(release)
  if (isRoot && spanning.includes("test/e2e/everything.test.ts")) guestKernel()
  const again: (() => Promise<void>)[] = []
  const task = (title: string, files: string[], isolated: boolean) => {
    const alone = async () => addTally(total, await run(title, files, { isolated, showOutput }))
    const besideOthers = async () => {
      const tally = await run(title, files, { isolated, showOutput })
      if (tally.failed === 0 || wanted.length > 0) addTally(total, tally)
      else again.push(alone)
    }
    return { alone, besideOthers }
  }

  const shared = spanning.filter((file) => !runsAlone(file)).map((file) => task(file, [file], isRoot).besideOthers)
  if (unit.length > 0) shared.unshift(task(`unit tests, ${unit.length} files`, unit, false).besideOthers)
  if (wanted.length === 0) shared.unshift(async () => addTally(total, await checks()))
  await inParallel(shared, JOBS)
  const single = spanning.filter(runsAlone).map((file) => task(file, [file], isRoot).alone)
  if (again.length > 0) console.log(`\n${again.length} failed beside others and run again, alone:`)
  await inParallel([...again, ...single], 1)
  if (unit.length + spanning.length === 0) {
    addTally(total, { passed: 0, failed: 1, skipped: 0, failures: [`no test file matches ${wanted.join(" ")}`] })
  }
  return total
}

const SKIP_NOTICE = "SKIPPED, NOT ROOT: the tests on the real kernel make network namespaces; run: sudo make test"

if (!isRoot) console.log(SKIP_NOTICE)
const total = await main(process.argv.slice(2)).catch((error: Error): Tally => {
  const failures = [`the test runner itself: ${error.stack ?? error.message}`]
  return { passed: 0, failed: 1, skipped: 0, failures }
})
console.log("")
for (const failure of total.failures) console.log(`failed: ${failure}`)
if (!isRoot) console.log(SKIP_NOTICE)
console.log(totalsLine(total))
process.exitCode = total.failed === 0 ? 0 : 1
