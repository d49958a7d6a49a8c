/** The saved results of the steps of `make test-all`: a file for each step, so that several shards can share a folder. */
import { existsSync, mkdirSync, readFileSync, renameSync, rmSync, writeFileSync } from "node:fs"
import { join } from "node:path"
import type { Inputs } from "./step-inputs.ts"

export interface Run {
  ok: boolean
  /** The commit that was checked out, followed by `+` if an input differed from it. */
  commit: string
  /** RFC 3339. */
  ended: string
  seconds: number
  lastLine: string
}

export interface Result {
  /** The inputs of the last run. */
  inputs: Inputs
  last: Run
  /** The number of earlier runs with the same inputs that failed. */
  failedBefore: number
  /** The last run that passed, with whatever inputs. */
  lastPass: Run | null
}

export class StepResults {
  constructor(readonly directory: string) {}

  /** Null if the step has not run. */
  of(step: string): Result | null {
    const file = this.#fileOf(step)
    try {
      return existsSync(file) ? (JSON.parse(readFileSync(file, "utf8")) as Result) : null
    } catch (cause) {
      throw new Error(`${file} cannot be read: ${(cause as Error).message}\nhint: remove it`, { cause })
    }
  }

  record(step: string, inputs: Inputs, run: Run): Result {
    const earlier = this.of(step)
    const isRepeated = earlier !== null && changedInputs(earlier.inputs, inputs).length === 0
    const result = {
      inputs,
      last: run,
      failedBefore: isRepeated ? earlier.failedBefore + Number(!earlier.last.ok) : 0,
      lastPass: run.ok ? run : (earlier?.lastPass ?? null),
    }
    const file = this.#fileOf(step)
    mkdirSync(this.directory, { recursive: true })
    writeFileSync(`${file}.new`, `${JSON.stringify(result, null, 2)}\n`, { flush: true })
    renameSync(`${file}.new`, file)
    return result
  }

  discard(step: string): void {
    rmSync(this.#fileOf(step), { force: true })
  }

  logOf(step: string): string {
    return join(this.directory, `${step}.log`)
  }

  #fileOf(step: string): string {
    return join(this.directory, `${step}.result.json`)
  }
}

/** The names of the inputs that were changed, added or removed. */
export function changedInputs(before: Inputs, now: Inputs): string[] {
  return Object.keys({ ...before, ...now }).filter((name) => before[name] !== now[name])
}

/** Such as `src/main.ts and 2 more`. */
export function summaryOf([first = "", ...others]: readonly string[]): string {
  return others.length === 0 ? first : `${first} and ${others.length} more`
}
