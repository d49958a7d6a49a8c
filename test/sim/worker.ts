/**
 * A process that runs simulations. Its argument is a `WorkerTask` as JSON; it prints each result as a line of JSON. It patches
 * sources while they are loaded, so no module that imports them may be imported statically.
 */
import type { SimulationResult } from "./simulation.ts"
import { MUTANTS } from "./mutants.ts"
import { patchSources, StalePatch } from "./patches.ts"
import { boundsSetter, tuningPatches } from "./tuning.ts"

export interface WorkerTask {
  /** Seeds: `first`, `first + step`, ..., `count` of them. */
  readonly first: number
  readonly step: number
  readonly count: number
  /** Stops after the first failure. */
  readonly untilFailure: boolean
  /** Events before the faults stop; null: as planned from the seed. */
  readonly events: number | null
  /** Faults that are switched off (`FAULTS` in plan.ts). */
  readonly off: readonly string[]
  /** Name of a mutant to run (mutants.ts). */
  readonly mutant: string | null
}

export type WorkerOutput = { readonly result: SimulationResult } | { readonly stale: string }

async function work({ first, step, count, untilFailure, events, off, mutant }: WorkerTask): Promise<void> {
  const patches = mutant === null ? [] : (MUTANTS.find(({ name }) => name === mutant)?.patches ?? [])
  try {
    patchSources([...tuningPatches(), ...patches])
  } catch (error) {
    if (!(error instanceof StalePatch)) throw error
    return print({ stale: error.message })
  }
  const tune = await boundsSetter()
  const { simulate } = await import("./simulation.ts")
  for (let i = 0; i < count; i++) {
    const result = simulate({ seed: first + i * step, events: events ?? undefined, off, tune })
    print({ result })
    if (untilFailure && result.failure !== null) return
  }
}

function print(line: WorkerOutput): void {
  process.stdout.write(`${JSON.stringify(line)}\n`)
}

await work(JSON.parse(process.argv[2] ?? "") as WorkerTask)
