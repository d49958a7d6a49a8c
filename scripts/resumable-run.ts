/**
 * Runs long commands one after another, each with a log, and saves their results. A result is valid while the inputs of
 * its step are unchanged, and a later run continues with the steps that have no valid result. A failed step is repeated
 * only when it is named or its inputs change.
 */
import { closeSync, mkdirSync, openSync, readFileSync } from "node:fs"
import type { Inputs } from "./step-inputs.ts"
import { changedInputs, type Result, type Run, type StepResults, summaryOf } from "./step-results.ts"

export interface Step {
  name: string
  command: string[]
}

/** The steps of a run or of a listing. */
export interface Plan<S extends Step> {
  steps: readonly S[]
  results: StepResults
  /** Returns a function that gives the inputs of a step as they are at the time of this call. */
  snapshot: () => (step: S) => Inputs
  print: (line: string) => void
}

export interface ResumableRun<S extends Step> extends Plan<S> {
  /** The steps to run, with or without a result. An empty list means all that have no valid result. */
  names: readonly string[]
  cwd: string
  /** The commit to record for a run with these inputs. */
  commitOf: (inputs: Inputs) => string
  /** Ends the running step, which then has no result. */
  signal: AbortSignal
}

/** Resolves to true if each step that was asked for has passed with its present inputs. The last line counts all steps. */
export async function runResumably<S extends Step>(run: ResumableRun<S>): Promise<boolean> {
  const { steps, names, results, signal, print } = run
  const asked = steps.filter(({ name }) => names.length === 0 || names.includes(name))
  let inputsOf = run.snapshot()
  for (const step of asked) {
    const inputs = inputsOf(step)
    const earlier = validResult(results, step, inputs)
    if (earlier && names.length === 0) {
      print(`${lineOf(results, step, earlier)} (ran ${earlier.last.ended} on ${earlier.last.commit})`)
      continue
    }
    const commit = run.commitOf(inputs)
    const outcome = await runStep(run, step)
    inputsOf = run.snapshot()
    if (signal.aborted) {
      print(`${step.name}: no result: interrupted`)
      break
    }
    const changed = changedInputs(inputs, inputsOf(step))
    if (changed.length > 0) print(`${step.name}: no result: changed while it ran: ${summaryOf(changed)}`)
    else print(lineOf(results, step, results.record(step.name, inputs, { ...outcome, commit })))
  }

  const valid = new Map(steps.map((step) => [step.name, validResult(results, step, inputsOf(step))]))
  const open = steps.map(({ name }) => name).filter((name) => valid.get(name) === null)
  if (open.length > 0) print(`no valid result: ${open.join(", ")}`)
  print(totalsOf([...valid.values()]))
  return !signal.aborted && asked.every(({ name }) => valid.get(name)?.last.ok)
}

/** Prints a row for each step, with its last pass and whether that still counts. Runs nothing. */
export function listResults<S extends Step>({ steps, results, snapshot, print }: Plan<S>): void {
  const inputsOf = snapshot()
  const row = (name: string, commit: string, date: string, time: string, state: string) =>
    print(`${name.padEnd(16)}${commit.padEnd(11)}${date.padEnd(22)}${time.padStart(7)}   ${state}`)
  row("STEP", "LAST PASS", "DATE", "TIME", "NOW")
  for (const step of steps) {
    const result = results.of(step.name)
    const pass = result?.lastPass
    const state = result ? stateOf(result, inputsOf(step)) : "not run"
    row(step.name, pass?.commit ?? "-", pass?.ended ?? "-", pass ? `${pass.seconds} s` : "-", state)
  }
  print(totalsOf(steps.map((step) => validResult(results, step, inputsOf(step)))))
}

function stateOf({ inputs, last, failedBefore }: Result, now: Inputs): string {
  const changed = changedInputs(inputs, now)
  const failure = `failed ${last.ended} on ${last.commit}`
  if (changed.length > 0) return `outdated by ${summaryOf(changed)}${last.ok ? "" : `; ${failure}`}`
  const skipped = /, ([1-9]\d*) skipped$/.exec(last.lastLine)?.[1]
  return `${last.ok ? "valid" : failure}${skipped ? `; tests skipped: ${skipped}` : ""}${failedBeforeNote(failedBefore)}`
}

function validResult(results: StepResults, { name }: Step, inputs: Inputs): Result | null {
  const result = results.of(name)
  return result && changedInputs(result.inputs, inputs).length === 0 ? result : null
}

/** A step without a valid result counts as skipped. */
function totalsOf(results: readonly (Result | null)[]): string {
  const count = (ok: boolean | undefined) => results.filter((result) => result?.last.ok === ok).length
  return `${count(true)} passed, ${count(false)} failed, ${count(undefined)} skipped`
}

async function runStep<S extends Step>(run: ResumableRun<S>, step: S): Promise<Omit<Run, "commit">> {
  const started = performance.now()
  const logFile = run.results.logOf(step.name)
  mkdirSync(run.results.directory, { recursive: true })
  const log = openSync(logFile, "w")
  // The step has a process group of its own, so that an interruption reaches all its processes.
  const child = Bun.spawn(step.command, { cwd: run.cwd, stdio: ["ignore", log, log], detached: true })
  const interrupt = () => process.kill(-child.pid, "SIGTERM")
  run.signal.addEventListener("abort", interrupt)
  const status = await child.exited
  run.signal.removeEventListener("abort", interrupt)
  closeSync(log)
  const lines = readFileSync(logFile, "utf8").split("\n")
  return {
    ok: status === 0,
    seconds: Math.round((performance.now() - started) / 1000),
    ended: new Date().toISOString().replace(/\.\d+/, ""),
    lastLine: lines.findLast((line) => line.trim() !== "" && !/^make(\[\d+\])?: /.test(line)) ?? "no output",
  }
}

function failedBeforeNote(failedBefore: number): string {
  return failedBefore > 0 ? `; failed before with these inputs: ${failedBefore}` : ""
}

function lineOf(results: StepResults, { name }: Step, { last, failedBefore }: Result): string {
  const notes = `${failedBeforeNote(failedBefore)}${last.ok ? "" : `; see ${results.logOf(name)}`}`
  return `${last.ok ? "ok    " : "FAILED"} ${`${last.seconds} s`.padStart(7)}  ${name}: ${last.lastLine}${notes}`
}
