/**
 * Runs test files in a process of `bun test` and counts the results from the report that it writes. Whatever is not in
 * the report counts as failed: a file that cannot be loaded, one without a test, a process that was killed or ended
 * itself. So does a test that is skipped without a reason (test/support/needs.ts).
 */
import {
  closeSync,
  existsSync,
  mkdirSync,
  mkdtempSync,
  openSync,
  readFileSync,
  realpathSync,
  rmSync,
  statSync,
} from "node:fs"
import { tmpdir } from "node:os"
import { delimiter, dirname, isAbsolute, join } from "node:path"
import { CALLER_HOME_VARIABLE, FORGET_RUN, ROOT, SANDBOX_VARIABLE } from "../test/support/environment.ts"

export interface Tally {
  passed: number
  /** One line for each failure, with its cause: the end of a log may be all that a reader has. */
  failures: string[]
  /** The reason of each skipped test. */
  skips: string[]
  /** One line for each test that passed, but used most of its time limit. */
  slow: string[]
}

export interface TestProcess {
  /** Where the files are; paths in `files` and in the result are relative to it. */
  root: string
  files: string[]
  /** One test may last this long. */
  testTimeoutMs: number
  /** The process is killed after this. */
  processTimeoutMs: number
  /** Only tests whose title matches this regular expression run and count. */
  pattern?: string
  /** Shows every test, not only the failed ones. */
  verbose: boolean
  /** Existing directories that the sandbox may write to, besides its temporary ones. */
  writable?: string[]
  /** Further variables. */
  env?: Record<string, string>
  /** Kills the process, unless it ends by itself within INTERRUPTION_GRACE_MS. */
  signal?: AbortSignal
}

export interface TestRun extends Tally {
  /** What the process printed. */
  output: string
  /** Processor time of the process and its descendants. */
  processorSeconds: number
}

const CAUSE_CHARS_MAX = 600
/** A test that needs this share of its time limit fails on a slower machine. */
const SLOW_SHARE = 0.5
/** For the `exit` handlers of tests that a signal to the process group has reached. A sandbox that is starting ignores it. */
const INTERRUPTION_GRACE_MS = 2_000

/**
 * The first process of the sandbox: network, mount, process and host-name namespaces. /run and the directories for temporary
 * files are empty, the machine's own directories of ovl are hidden, and the rest is read-only. The arguments before `--`
 * are pairs of `ro` or `rw` and a directory of the machine that is to be seen so.
 *
 * It waits for the tests instead of becoming them, as the kernel ignores signals
 * without a handler that a first process sends itself.
 */
const FIRST_PROCESS = `
${FORGET_RUN}
mount -t tmpfs -o mode=0755 run /run && mkdir -p /run/netns /run/lock && ip link set lo up || exit 70
findmnt -rn -o TARGET -O rw | grep -vE '^/(proc|sys|dev|run)(/|$)' | while read -r escaped; do
  # findmnt writes a space as \\x20, which only the program printf reads. A mount below another one has no path.
  dir=$(env printf %b "$escaped")
  ! mountpoint -q "$dir" || mount -n -o remount,bind,ro "$dir" || exit 70
done || exit 70
mkdir /run/machine && mount -n --rbind / /run/machine || exit 70
for dir in /tmp /var/tmp /dev/shm; do mount -n -t tmpfs private $dir || exit 70; done
while [ "$1" != -- ]; do
  mkdir -p "$2" && mount -n --rbind "/run/machine$2" "$2" && mount -n -o "remount,bind,$1" "$2" || exit 70
  shift 2
done
shift
umount -n -l /run/machine && rmdir /run/machine && cd "$PWD" || exit 70
for dir in /etc/ovl /var/lib/ovl; do
  if [ -d $dir ]; then mount -n -t tmpfs -o ro hidden $dir || exit 70; fi
done
${SANDBOX_VARIABLE}=1 "$@"
status=$?
cp /proc/self/mountinfo "$TMPDIR.mounts"
exit $status`
const SANDBOX = [
  ...["unshare", "--fork", "--kill-child", "--pid", "--mount-proc", "--net", "--ipc", "--uts", "--mount"],
  ...["--propagation", "private", "sh", "-c", FIRST_PROCESS, "sh"],
]

export function emptyTally(): Tally {
  return { passed: 0, failures: [], skips: [], slow: [] }
}

export function addTally(into: Tally, more: Tally): void {
  into.passed += more.passed
  into.failures.push(...more.failures)
  into.skips.push(...more.skips)
  into.slow.push(...more.slow)
}

/** The last line of a test run: the numbers of passed, failed and skipped tests. */
export function totalsLine(tally: Tally): string {
  return `${tally.passed} passed, ${tally.failures.length} failed, ${tally.skips.length} skipped`
}

/**
 * Runs the files in one process that has a temporary directory of its own. As root it runs in the sandbox; another user
 * can neither create one nor start a daemon.
 */
export async function runTestProcess(options: TestProcess): Promise<TestRun> {
  const scratch = mkdtempSync(join(realpathSync(tmpdir()), "ovl-test-"))
  const temporary = join(scratch, "tmp")
  const report = join(scratch, "report.xml")
  for (const directory of [temporary, `${temporary}.home`]) mkdirSync(directory)
  const { ending, ...rest } = await spawnTests(options, temporary, report)
  const tally = tallyOf(options, readIfExists(report), ending)
  const mounts = "/proc/self/mountinfo"
  if ([mounts, `${temporary}.mounts`].some((file) => readIfExists(file).includes(` ${temporary}/`)))
    tally.failures.push(`${options.files.join(" ")}: left a mount below ${temporary}`)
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

/** The variables that tests read. Any other of the caller's, such as OVL_JSON or http_proxy, would change their results. */
const TEST_VARIABLES = /^(OVL_TEST_\w+|OVL_CONFORMANCE|OVL_WRITE_DOCS|SEED|CI)$/

function inheritedVariables(): NodeJS.ProcessEnv {
  return Object.fromEntries(Object.entries(process.env).filter(([name]) => TEST_VARIABLES.test(name)))
}

function sandbox({ root, writable = [] }: TestProcess, scratch: string): string[] {
  // Each may be below /tmp. Variables such as OVL_CONFORMANCE name data and programs.
  const named = Object.entries(inheritedVariables()).flatMap(([name, value = ""]) =>
    name.startsWith("OVL_") && isAbsolute(value) && existsSync(value) ? value : [],
  )
  const readable = [ROOT, root, ...named.map((path) => (statSync(path).isDirectory() ? path : dirname(path)))]
  const pairs = (mode: string, paths: string[]) => [...new Set(paths)].flatMap((path) => [mode, realpathSync(path)])
  return [...SANDBOX, ...pairs("ro", readable), ...pairs("rw", [scratch, ...writable]), "--"]
}

async function spawnTests(options: TestProcess, temporary: string, report: string): Promise<Ending> {
  const log = `${temporary}.log`
  const descriptor = openSync(log, "w")
  const child = Bun.spawn(
    [
      ...(process.getuid?.() === 0 ? sandbox(options, dirname(temporary)) : []),
      process.execPath,
      "test",
      `--timeout=${options.testTimeoutMs}`,
      "--reporter=junit",
      `--reporter-outfile=${report}`,
      ...(options.pattern === undefined ? [] : [`--test-name-pattern=${options.pattern}`, "--pass-with-no-tests"]),
      ...(options.verbose ? [] : ["--only-failures"]),
      ...options.files.map((file) => `./${file}`),
    ],
    {
      cwd: options.root,
      env: {
        ...inheritedVariables(),
        LANG: "C.UTF-8",
        // Without root there is no sandbox that hides /etc/ovl.
        ...(process.getuid?.() !== 0 && { OVL_CONFIG: "/dev/null" }),
        ...options.env,
        TMPDIR: temporary,
        HOME: `${temporary}.home`,
        [CALLER_HOME_VARIABLE]: process.env.HOME,
        PATH: [process.env.PATH, "/usr/local/sbin", "/usr/sbin", "/sbin"].join(delimiter),
      },
      stdin: "ignore",
      // A file keeps stdout and stderr in order, and unlike a pipe it cannot block this process when a leftover child
      // holds it open.
      stdout: descriptor,
      stderr: descriptor,
    },
  )
  let late = false
  const watchdog = setTimeout(() => {
    late = true
    child.kill("SIGKILL")
  }, options.processTimeoutMs)
  const killSoon = () => void setTimeout(() => child.kill("SIGKILL"), INTERRUPTION_GRACE_MS).unref()
  options.signal?.addEventListener("abort", killSoon)
  await child.exited
  options.signal?.removeEventListener("abort", killSoon)
  clearTimeout(watchdog)
  closeSync(descriptor)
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
function tallyOf({ files, pattern, testTimeoutMs }: TestProcess, report: string, ending: string | null): Tally {
  const tally = emptyTally()
  for (const { title, result, seconds, cause } of testCases(report)) {
    const reason = /\(skipped: (.+?)\)(?: > |$)/.exec(title)?.[1]
    if (result === "passed") tally.passed += 1
    else if (result === "failed") tally.failures.push(`${title}: ${cause}`)
    else if (reason !== undefined) tally.skips.push(reason)
    else if (pattern === undefined) tally.failures.push(`${title}: skipped without a reason`)
    if (result === "passed" && seconds * 1000 > testTimeoutMs * SLOW_SHARE)
      tally.slow.push(`${title}: ${seconds.toFixed(0)} s of ${testTimeoutMs / 1000}`)
  }

  const filesWithTests = report.matchAll(/^ {2}<testsuite name="[^"]*" file="([^"]*)" tests="[1-9]/gm)
  const reported = new Set([...filesWithTests].map((m) => m[1]))
  const why = ending === null ? "there is no test in it" : `not loaded, or not run to its end (bun test ${ending})`
  for (const file of files.filter((each) => !reported.has(each))) tally.failures.push(`${file}: ${why}`)
  if (ending !== null && tally.failures.length === 0) tally.failures.push(`${files.join(" ")}: bun test ${ending}`)
  return tally
}

interface TestCase {
  title: string
  result: "passed" | "failed" | "skipped"
  seconds: number
  cause: string
}

function testCases(report: string): TestCase[] {
  const cases = report.matchAll(/<testcase ([^>]*)>(?:\s*<(failure|error|skipped)([^>]*)>([^<]*))?/g)
  return [...cases].map(([, own = "", child, ofChild = "", trace]) => {
    const names = [attribute(own, "classname"), attribute(own, "name")].filter(Boolean)
    return {
      title: `${attribute(own, "file")}: ${names.join(" > ")}`,
      result: child === undefined ? "passed" : child === "skipped" ? "skipped" : "failed",
      seconds: Number(attribute(own, "time")),
      cause: causeOf(attribute(ofChild, "message"), readEntities(trace)),
    }
  })
}

/** The beginning of the message on one line, and the line of the test if the trace has it. */
function causeOf(message: string, trace: string): string {
  const line = /\.test\.tsx?:(\d+):/.exec(trace)?.[1]
  return `${line ? `line ${line}: ` : ""}${message.trim().replaceAll(/\s+/g, " ").slice(0, CAUSE_CHARS_MAX)}`
}

function attribute(attributes: string, name: string): string {
  return readEntities(new RegExp(`\\b${name}="([^"]*)"`).exec(attributes)?.[1])
}

const ENTITIES: Record<string, string> = { amp: "&", lt: "<", gt: ">", quot: '"', apos: "'" }

function readEntities(text: string | undefined): string {
  return (text ?? "").replaceAll(/&(?:#(\d+)|(\w+));/g, (whole, code, name) =>
    code ? String.fromCodePoint(Number(code)) : (ENTITIES[name] ?? whole),
  )
}
