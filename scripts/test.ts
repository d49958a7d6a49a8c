/**
 * `make test`: runs a suite of test/suites.ts, by default `quick`, which includes the checks. The last line is
 * `N passed, N failed, N skipped`, where each check counts as a test.
 *
 * Files that need no real kernel share a few processes, because loading the sources takes longer than most of their tests.
 * Any other file has a process of its own, so that several run at a time. As root, each process is in a sandbox.
 * A file with a line `// Runs alone: REASON` has the machine to itself: it measures load.
 * Every test runs once.
 *
 *   bun scripts/test.ts [--suite NAME] [--without-tree-checks] [TEXT...] [-t PATTERN]
 *
 * With texts, only the files whose path contains one, of any suite unless one is named. With a pattern, only the tests
 * whose title matches. Both leave out the checks.
 * --without-tree-checks leaves out the checks and TREE_TESTS, which are a step of their own in `make test-all`.
 * SEED chooses other input for the property tests.
 * OVL_TEST_JOBS is how many processes run at a time at most: by default three for each processor, since they mostly wait.
 * Beyond one for each processor, a further one starts only while a processor is idle.
 */
import { mkdirSync, readFileSync } from "node:fs"
import { availableParallelism, constants } from "node:os"
import { join } from "node:path"
import { parseArgs } from "node:util"
import { RELEASES, releasedProgram } from "../test/compat/released.ts"
import { SOFTWARE } from "../test/software.ts"
import { SUITES, type Suite, TREE_TESTS } from "../test/suites.ts"
import { ROOT, SAVED_RUNS, SHARED_MACHINE } from "../test/support/environment.ts"
import { findSoftware } from "./software-versions.ts"
import { allTestFiles, filesOf } from "./suite-files.ts"
import { addTally, emptyTally, runTestProcess, type Tally, totalsLine } from "./test-process.ts"
import { giveToTreeOwner } from "./tree-owner.ts"
import { runWhenIdle } from "./when-idle.ts"

/** Ends a test that hangs. No test sets a shorter limit, which would assert a time on a busy machine. */
const TEST_TIMEOUT_MS = 120_000
const PROCESS_TIMEOUT_MS = 900_000
/** The longest file of the long suites takes 14 minutes on two free cores. */
const LONG_PROCESS_TIMEOUT_MS = 2_400_000
const JOBS_MAX = 6
const JOBS = Number(process.env.OVL_TEST_JOBS ?? Math.min(availableParallelism() * 3, JOBS_MAX))
const EXPENSIVE_SHOWN = 10
/** Files whose daemons have the runtime's settings of a real host. */
const LONG = "test/long/"
/** The first pattern that matches a file chooses its process. */
const SHARED_PROCESSES = [
  { title: "unit tests", pattern: /^(src|bench|scripts)\// },
  { title: "contracts of the API", pattern: /^test\/contract\/api-/ },
  { title: "contracts of the store", pattern: /^test\/contract\/(store|raft|transport)/ },
  { title: "other contracts", pattern: /^test\/contract\/(?!kernel-linux)/ },
  { title: "tests of the project and its tools", pattern: /^test\/((linearize|soak|support)\/)?[^/]+$/ },
]
const RUNS_ALONE = /^\/\/ Runs alone: \S/m
/** The longest first, so that no processor waits for the last one. */
const ORDER = [
  ...[
    "test/sim/",
    "test/chores/",
    "test/parity/walk",
    "test/closing/walk",
    "test/compat/",
    "test/netns/lab",
    "test/e2e/docker",
    "test/e2e/page",
  ],
  ...["test/e2e/servers", "test/e2e/secure", "test/e2e/disk", "test/e2e/workload", "test/e2e/guests"],
  ...["test/netns/egress", "test/netns/overlay", "test/contract/kernel-linux", "test/e2e/", "test/powercut/"],
]
const WRITABLE = Object.values(SAVED_RUNS)
/** USER_HZ, the unit of times in /proc (proc(5)). */
const TICKS_PER_SECOND = 100

const isRoot = process.getuid?.() === 0
const interruption = new AbortController()
/** An interruption waits for these, so that no sandbox and no temporary directory is left. */
const processes: Promise<unknown>[] = []

/** The command line asks for what cannot run here. */
class Refusal extends Error {}

interface Selection {
  /** The suites that have one of the files. */
  suites: Suite[]
  files: string[]
  pattern: string | undefined
  /** One suite with all its tests. */
  isWhole: boolean
  checksTree: boolean
}

function select(): Selection {
  const { positionals: texts, values } = parseArgs({
    allowPositionals: true,
    options: {
      suite: { type: "string" },
      pattern: { type: "string", short: "t" },
      "without-tree-checks": { type: "boolean" },
    },
  })
  const name = values.suite ?? (texts.length === 0 ? "quick" : undefined)
  const candidates = SUITES.filter((suite) => (name === undefined ? !suite.isRepetition : suite.name === name))
  if (candidates.length === 0) {
    const list = SUITES.map((suite) => `  ${suite.name.padEnd(11)} ${suite.about}`)
    throw new Refusal(`no suite ${name}; these exist:\n${list.join("\n")}`)
  }
  if (!isRoot && candidates.every((suite) => suite.needsRoot))
    throw new Refusal(`not permitted: root is required for network namespaces\nhint: sudo make test SUITE=${name}`)

  const checksTree = !values["without-tree-checks"]
  const wanted = allTestFiles(ROOT)
    .filter((file) => checksTree || !TREE_TESTS.includes(file))
    .filter((file) => texts.length === 0 || texts.some((text) => file.includes(text)))
  const files = name === undefined ? wanted : filesOf(candidates[0]!, wanted)
  const unknown = texts.find((text) => !files.some((file) => file.includes(text)))
  if (unknown !== undefined) throw new Refusal(`no test file${name ? ` of suite ${name}` : ""} matches ${unknown}`)
  const suites = candidates.filter((suite) => filesOf(suite, files).length > 0)
  return {
    suites,
    files,
    pattern: values.pattern,
    isWhole: texts.length === 0 && values.pattern === undefined,
    checksTree,
  }
}

/** Does what the sandbox cannot: it has no network, and cannot write to the project. */
async function prepare({ suites, files }: Selection): Promise<void> {
  for (const directory of WRITABLE) mkdirSync(directory, { recursive: true })
  giveToTreeOwner(ROOT, WRITABLE)
  if (files.some((file) => /releasedProgram|requireRelease|describe(WithRelease|AllAtOnce)/.test(sourceOf(file))))
    for (const release of RELEASES) releasedProgram(release)
  for (const command of new Set(suites.flatMap((suite) => suite.prepare ?? []))) {
    const status = await Bun.spawn(["sh", "-c", command], { cwd: ROOT, stdio: ["ignore", "inherit", "inherit"] }).exited
    if (status !== 0) throw new Refusal(`preparation ended with status ${status}: ${command}`)
  }
}

/** A whole suite says what it runs, and is refused if docs/reference/versions.md would be untrue. */
function checkSoftware({ name }: Suite): void {
  const rows = SOFTWARE.filter(({ runs }) => runs.includes(name))
  const { found, problems } = findSoftware(rows, ROOT)
  if (found.length > 0) console.log(`software: ${found.join(", ")}`)
  const engine = process.env.OVL_TEST_DOCKER
  if (engine !== undefined) console.log(`software: OVL_TEST_DOCKER replaces the suite's Docker by ${engine}`)
  if (problems.length > 0) throw new Refusal(problems.join("; "))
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

/** Files that share one process. */
interface Group {
  title: string
  files: string[]
}

function groupsOf(files: readonly string[]): Group[] {
  const processOf = (file: string) => SHARED_PROCESSES.find(({ pattern }) => pattern.test(file))
  const shared = SHARED_PROCESSES.map((each) => {
    const members = files.filter((file) => processOf(file) === each)
    return { title: members.length === 1 ? members[0]! : `${each.title}, ${members.length} files`, files: members }
  })
  const single = files.filter((file) => !processOf(file)).sort((a, b) => rank(a) - rank(b))
  return [...shared, ...single.map((file) => ({ title: file, files: [file] }))].filter(({ files }) => files.length > 0)
}

/** Loaded only here: the checks import much of the sources, and a single test must run while those are being changed. */
async function checksTask(total: Tally): Promise<() => Promise<void>> {
  const { runChecks } = await import("./check.ts")
  return async () => {
    const results = await runChecks()
    const failures = results.filter((result) => !result.ok).map((result) => `check: ${result.name}`)
    addTally(total, { ...emptyTally(), passed: results.length - failures.length, failures })
  }
}

function secondsText(value: number): string {
  return `${value.toFixed(1)} s`.padStart(8)
}

/** Runs a group and prints a line for it, with its whole output if a test failed or only some tests were chosen. */
async function run({ title, files }: Group, { suites, pattern, isWhole }: Selection) {
  if (interruption.signal.aborted) await exitInterrupted()
  const started = performance.now()
  const runtime = files.some((file) => file.startsWith(LONG) || runsAlone(file)) ? {} : SHARED_MACHINE
  const ofSuite = Object.entries(suites.find((suite) => filesOf(suite, files).length > 0)?.env ?? {})
  const ending = runTestProcess({
    root: ROOT,
    files,
    pattern,
    env: { ...runtime, ...Object.fromEntries(ofSuite.filter(([name]) => !(name in process.env))) },
    writable: WRITABLE,
    verbose: !isWhole || files.length === 1,
    testTimeoutMs: TEST_TIMEOUT_MS,
    processTimeoutMs: files.some((file) => file.startsWith(LONG)) ? LONG_PROCESS_TIMEOUT_MS : PROCESS_TIMEOUT_MS,
    signal: interruption.signal,
  })
  processes.push(ending)
  const { output, processorSeconds, ...tally } = await ending
  if (interruption.signal.aborted) await exitInterrupted()
  const times = `${secondsText((performance.now() - started) / 1000)}${secondsText(processorSeconds)} cpu`
  const failed = tally.failures.length > 0
  console.log(`${failed ? "FAILED" : "ok    "} ${times}  ${title}: ${totalsLine(tally)}`)
  if (failed || !isWhole) console.log(output)
  return { tally, processorSeconds }
}

async function exitInterrupted(): Promise<never> {
  await Promise.allSettled(processes)
  process.exit(128 + constants.signals[interruption.signal.reason as NodeJS.Signals])
}

/** Of this process and its descendants that have ended: utime, stime, cutime and cstime. */
function processorSecondsInAll(): number {
  const fields = readFileSync("/proc/self/stat", "utf8").split(") ").at(-1)!.split(" ")
  return fields.slice(11, 15).reduce((sum, ticks) => sum + Number(ticks), 0) / TICKS_PER_SECOND
}

function printCosts(ran: Suite, costs: ReadonlyMap<string, number>): void {
  console.log("\nmost processor time:")
  for (const [title, seconds] of [...costs].sort((a, b) => b[1] - a[1]).slice(0, EXPENSIVE_SHOWN))
    console.log(`${secondsText(seconds)}  ${title}`)
  const [wall, processor] = [process.uptime(), processorSecondsInAll()].map((seconds) => seconds.toFixed(0))
  console.log(`suite ${ran.name}: ${wall} s, ${processor} s of processor time`)
  const others = SUITES.filter((suite) => suite !== ran).map(({ name }) => name)
  console.log(`not run: ${others.join(", ")} (make test SUITE=NAME; make test-all runs these and the proofs)`)
}

async function main(): Promise<Tally> {
  const selection = select()
  if (isRoot) await prepare(selection)
  if (isRoot && selection.isWhole) checkSoftware(selection.suites[0]!)
  const total = emptyTally()
  const costs = new Map<string, number>()
  const task = (group: Group) => async () => {
    const { tally, processorSeconds } = await run(group, selection)
    addTally(total, tally)
    costs.set(group.title, processorSeconds)
  }

  const { alone = [], shared = [] } = Object.groupBy(selection.files, (file) => (runsAlone(file) ? "alone" : "shared"))
  const tasks = groupsOf(shared).map(task)
  const whole = selection.isWhole ? selection.suites[0] : undefined
  if (whole?.level === "quick" && selection.checksTree) tasks.unshift(await checksTask(total))
  // After the import: a handler runs only when that has ended, and the checks' tools would start after the signal.
  for (const name of ["SIGINT", "SIGTERM", "SIGHUP"])
    process.on(name, () => {
      interruption.abort(name)
      void exitInterrupted()
    })
  await runWhenIdle(tasks, { least: availableParallelism(), most: JOBS })
  for (const group of groupsOf(alone)) await task(group)()

  if (whole) printCosts(whole, costs)
  if (total.passed + total.failures.length + total.skips.length === 0) total.failures.push("no test matches")
  return total
}

const total = await main().catch((error: Error): Tally => {
  const failure = error instanceof Refusal ? error.message : `the test runner itself: ${error.stack ?? error.message}`
  return { ...emptyTally(), failures: [failure] }
})
console.log("")
for (const test of total.slow) console.log(`slow: ${test}`)
for (const failure of total.failures) console.log(`failed: ${failure}`)
for (const [reason, tests] of Map.groupBy(total.skips, (each) => each))
  console.log(`${tests.length} skipped: ${reason}`)
if (!isRoot && total.skips.length > 0)
  console.log("hint: the tests on the real kernel create network namespaces; run: sudo make test")
console.log(totalsLine(total))
process.exitCode = total.failures.length === 0 ? 0 : 1
