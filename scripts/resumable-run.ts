/**
 * Runs long commands one after another, each with a log, and keeps their results on disk. A later run on the same sources
 * continues with those that have no result. A failed command is repeated only when it is named, and its line says so.
 */
import { closeSync, existsSync, mkdirSync, openSync, readFileSync, renameSync, writeFileSync } from "node:fs"
import { join } from "node:path"

export interface Step {
  name: string
  command: string[]
}

export interface ResumableRun {
  steps: readonly Step[]
  /** These steps run, with or without a result. Empty: all that have none. */
  names: readonly string[]
  cwd: string
  /** For results and logs. */
  directory: string
  /** Identifies what is tested. Results of other sources do not count. */
  sources: () => string
  /** Ends the running step, which then has no result. */
  signal: AbortSignal
  print: (line: string) => void
}

interface Result {
  ok: boolean
  seconds: number
  /** RFC 3339. */
  ended: string
  lastLine: string
  /** Earlier runs on the same sources that failed. */
  failedBefore: number
}

interface Saved {
  sources: string
  results: Record<string, Result>
}

export const RESULTS_FILE = "results.json"

/** Resolves to true if each step that was asked for has passed. The last line counts all steps. */
export async function runResumably(run: ResumableRun): Promise<boolean> {
  const { steps, names, signal, print } = run
  mkdirSync(run.directory, { recursive: true })
  const saved = load(run)
  const { results } = saved
  const asked = steps.filter(({ name }) => names.length === 0 || names.includes(name))
  for (const step of asked) {
    const earlier = results[step.name]
    if (earlier && names.length === 0) {
      print(`${lineOf(run, step, earlier)} (ran ${earlier.ended})`)
      continue
    }
    const outcome = await runStep(run, step)
    if (signal.aborted || run.sources() !== saved.sources) {
      print(`${step.name}: no result: ${signal.aborted ? "interrupted" : "the sources have changed meanwhile"}`)
      break
    }
    const result = { ...outcome, failedBefore: earlier ? earlier.failedBefore + Number(!earlier.ok) : 0 }
    results[step.name] = result
    save(run, saved)
    print(lineOf(run, step, result))
  }

  const open = steps.filter(({ name }) => !results[name]).map(({ name }) => name)
  const passed = steps.filter(({ name }) => results[name]?.ok).length
  if (open.length > 0) print(`not run yet: ${open.join(", ")}`)
  print(`${passed} passed, ${steps.length - open.length - passed} failed, ${open.length} skipped`)
  return !signal.aborted && run.sources() === saved.sources && asked.every(({ name }) => results[name]?.ok)
}

function load({ directory, sources, print }: ResumableRun): Saved {
  const [file, fresh] = [join(directory, RESULTS_FILE), { sources: sources(), results: {} }]
  if (!existsSync(file)) return fresh
  const saved = JSON.parse(readFileSync(file, "utf8")) as Saved
  if (saved.sources === fresh.sources) return saved
  print("the saved results are of other sources, and do not count")
  return fresh
}

function save({ directory }: ResumableRun, saved: Saved): void {
  const file = join(directory, RESULTS_FILE)
  writeFileSync(`${file}.new`, `${JSON.stringify(saved, null, 2)}\n`, { flush: true })
  renameSync(`${file}.new`, file)
}

function logOf({ directory }: ResumableRun, { name }: Step): string {
  return join(directory, `${name}.log`)
}

async function runStep(run: ResumableRun, step: Step): Promise<Omit<Result, "failedBefore">> {
  const started = performance.now()
  const log = openSync(logOf(run, step), "w")
  // In a process group of its own, so that an interruption reaches all its processes.
  const child = Bun.spawn(step.command, { cwd: run.cwd, stdio: ["ignore", log, log], detached: true })
  const interrupt = () => process.kill(-child.pid, "SIGTERM")
  run.signal.addEventListener("abort", interrupt)
  const status = await child.exited
  run.signal.removeEventListener("abort", interrupt)
  closeSync(log)
  const lines = readFileSync(logOf(run, step), "utf8").split("\n")
  return {
    ok: status === 0,
    seconds: Math.round((performance.now() - started) / 1000),
    ended: new Date().toISOString().replace(/\.\d+/, ""),
    lastLine: lines.findLast((line) => line.trim() !== "" && !/^make(\[\d+\])?: /.test(line)) ?? "no output",
  }
}

function lineOf(run: ResumableRun, step: Step, { ok, seconds, lastLine, failedBefore }: Result): string {
  const notes = [
    ...(failedBefore > 0 ? [`; failed before on these sources: ${failedBefore}`] : []),
    ...(ok ? [] : [`; see ${logOf(run, step)}`]),
  ]
  return `${ok ? "ok    " : "FAILED"} ${`${seconds} s`.padStart(7)}  ${step.name}: ${lastLine}${notes.join("")}`
}
