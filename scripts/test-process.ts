/**
 * Runs test files in a process of `bun test` and counts the results from the report that it writes. Whatever is not in
 * the report counts as failed: a file that cannot be loaded, one without a test, a process that was killed or ended
 * itself.
 */
import { closeSync, existsSync, mkdirSync, mkdtempSync, openSync, readFileSync, rmSync } from "node:fs"
import { tmpdir } from "node:os"
import { delimiter, join } from "node:path"

export interface Tally {
  passed: number
  failed: number
  skipped: number
  /** One line for each failure. */
  failures: string[]
}

export interface TestProcess {
  /** Where the files are; paths in `files` and in the result are relative to it. */
  root: string
  files: string[]
  /** One test may last this long. */
  testTimeoutMs: number
  /** The process is killed after this. */
  processTimeoutMs: number
  /** Shows every test, not only the failed ones. */
  verbose: boolean
  /** Where the output goes: to this process's own at once, or into the result. */
  output: "inherit" | "collect"
  /** In network, mount, process and host-name namespaces of its own, with an empty /run; requires root. */
  isolated: boolean
}

export interface TestRun extends Tally {
  /** What the process printed, where it is collected. */
  output: string
  /** Processor time of the process and its descendants. */
  processorSeconds: number
}

/**
 * The first process of an isolated run. It waits for the tests instead of becoming them, as the kernel ignores signals
 * without a handler that a first process sends itself.
 */
const FIRST_PROCESS = `
mount -t tmpfs -o mode=0755 run /run && mkdir -p /run/netns /run/lock && ip link set lo up || exit 70
"$@"
status=$?
cp /proc/self/mountinfo "$TMPDIR.mounts"
exit $status`
const ISOLATED = [
  ...["unshare", "--fork", "--kill-child", "--pid", "--mount-proc", "--net", "--ipc", "--uts", "--mount"],
  ...["--propagation", "private", "sh", "-c", FIRST_PROCESS, "sh"],
]

export function emptyTally(): Tally {
  return { passed: 0, failed: 0, skipped: 0, failures: [] }
}

export function addTally(into: Tally, more: Tally): void {
  into.passed += more.passed
  into.failed += more.failed
  into.skipped += more.skipped
  into.failures.push(...more.failures)
}

/** The last line of a test run: the numbers of passed, failed and skipped tests. */
export function totalsLine(tally: Tally): string {
  return `${tally.passed} passed, ${tally.failed} failed, ${tally.skipped} skipped`
}

/** Runs the files in one process that has a temporary directory of its own. */
export async function runTestProcess(options: TestProcess): Promise<TestRun> {
  const scratch = mkdtempSync(join(tmpdir(), "ovl-test-"))
  const temporary = join(scratch, "tmp")
  const report = join(scratch, "report.xml")
  mkdirSync(temporary)
  const { ending, ...rest } = await spawnTests(options, temporary, report)
  const tally = tallyOf(options.files, readIfExists(report), ending)
  const mounts = "/proc/self/mountinfo"
  if ([mounts, `${temporary}.mounts`].some((file) => readIfExists(file).includes(` ${temporary}/`))) {
    tally.failed += 1
    tally.failures.push(`${options.files.join(" ")}: left a mount below ${temporary}`)
  }
  // Nothing is removed through a mount that a test left inside: it leads out of the directory.
  if (!readIfExists(mounts).includes(` ${temporary}/`)) rmSync(scratch, { recursive: true, force: true })
  return { ...tally, ...rest }
}

function readIfExists(file: string): string {
  return existsSync(file) ? readFileSync(file, "utf8") : ""
}

interface Ending extends Pick<TestRun, "output" | "processorSeconds"> {
  /** Null when the process ended with status 0, or how it ended instead. */
  ending: string | null
}

async function spawnTests(options: TestProcess, temporary: string, report: string): Promise<Ending> {
  const log = `${temporary}.log`
  const descriptor = options.output === "collect" ? openSync(log, "w") : null
  const child = Bun.spawn(
    [
      ...(options.isolated ? ISOLATED : []),
      process.execPath,
      "test",
      `--timeout=${options.testTimeoutMs}`,
      "--reporter=junit",
      `--reporter-outfile=${report}`,
      ...(options.verbose ? [] : ["--only-failures"]),
      ...options.files.map((file) => `./${file}`),
    ],
    {
      cwd: options.root,
      env: {
        ...process.env,
        TMPDIR: temporary,
        PATH: [process.env.PATH, "/usr/local/sbin", "/usr/sbin", "/sbin"].join(delimiter),
      },
      stdin: "ignore",
      // A file keeps stdout and stderr in order, and unlike a pipe it cannot block this process when a leftover child
      // holds it open.
      stdout: descriptor ?? "inherit",
      stderr: descriptor ?? "inherit",
    },
  )
  let late = false
  const watchdog = setTimeout(() => {
    late = true
    child.kill("SIGKILL")
  }, options.processTimeoutMs)
  await child.exited
  clearTimeout(watchdog)
  if (descriptor !== null) closeSync(descriptor)
  return {
    ending: late ? `took longer than ${options.processTimeoutMs / 1000} s and was killed` : endingOf(child),
    output: readIfExists(log),
    processorSeconds: Number(child.resourceUsage()?.cpuTime.total ?? 0) / 1e6,
  }
}

function endingOf({ signalCode, exitCode }: Bun.Subprocess): string | null {
  if (signalCode) return `ended by ${signalCode}`
  return exitCode === 0 ? null : `ended with status ${exitCode}`
}

/**
 * Counts the results for `files` in the JUnit `report`. `ending` is null if the process exited with 0; an abnormal exit
 * that the report does not explain counts as a failure.
 */
function tallyOf(files: string[], report: string, ending: string | null): Tally {
  const totals = /<testsuites [^>]*>/.exec(report)?.[0] ?? ""
  const count = (name: string): number => Number(new RegExp(` ${name}="(\\d+)"`).exec(totals)?.[1] ?? 0)
  const failed = count("failures")
  const skipped = count("skipped")
  const tally = { passed: count("tests") - failed - skipped, failed, skipped, failures: failedTests(report) }

  const reported = new Set([...report.matchAll(/^ {2}<testsuite name="[^"]*" file="([^"]*)"/gm)].map((m) => m[1]))
  const why = ending === null ? "there is no test in it" : `not loaded, or not run to its end (bun test ${ending})`
  for (const file of files.filter((each) => !reported.has(each))) {
    tally.failed += 1
    tally.failures.push(`${file}: ${why}`)
  }
  if (ending !== null && tally.failed === 0) {
    tally.failed += 1
    tally.failures.push(`${files.join(" ")}: bun test ${ending}`)
  }
  return tally
}

function failedTests(report: string): string[] {
  const cases = report.matchAll(/<testcase name="([^"]*)" classname="([^"]*)"[^>]*file="([^"]*)"[^>]*[^/]>\s*<failure/g)
  return [...cases].map(
    ([, name, group, file]) => `${file}: ${[group, name].filter(Boolean).map(readEntities).join(" > ")}`,
  )
}

const ENTITIES: Record<string, string> = { amp: "&", lt: "<", gt: ">", quot: '"', apos: "'" }

function readEntities(text: string | undefined): string {
  return (text ?? "").replaceAll(/&(?:#(\d+)|(\w+));/g, (whole, code, name) =>
    code ? String.fromCodePoint(Number(code)) : (ENTITIES[name] ?? whole),
  )
}
