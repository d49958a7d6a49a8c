/** The steps of `make test-all`: the suites and proofs of test/suites.ts with their commands, inputs and shards. */
import { readFileSync } from "node:fs"
import { join } from "node:path"
import { SOFTWARE } from "../test/software.ts"
import { PROOFS, type Proof, SUITES, type Suite, TREE_CHECK, TREE_TESTS } from "../test/suites.ts"
import type { Step } from "./resumable-run.ts"
import { hashOf, type Inputs, ProjectSnapshot } from "./step-inputs.ts"
import { allTestFiles, filesOf } from "./suite-files.ts"

export interface ProjectStep extends Step {
  minutes: number
  /** The row of test/suites.ts. */
  row: Suite | Proof
}

/** The variables of the `make` that started this process would otherwise reach every step. */
const MAKE = ["env", "-u", "MAKEFLAGS", "-u", "ARGS", "-u", "SUITE", "-u", "SHARD", "make", "--no-print-directory"]
/** These variables change what tests do. */
const SETTINGS = /^(SEED|OVL_CONFORMANCE|OVL_TEST_(?!JOBS$)\w+)$/
/** Every process of `bun test` loads this file (bunfig.toml). */
const PRELOAD = "test/support/preload.ts"

export const STEPS: readonly ProjectStep[] = [TREE_CHECK, ...SUITES, ...PROOFS].map((row) => ({
  name: row.name,
  minutes: row.minutes,
  command: [...MAKE, ...makeArguments(row)],
  row,
}))

function makeArguments(row: Suite | Proof): string[] {
  return "make" in row ? row.make : ["test", `SUITE=${row.name}`, "ARGS=--without-tree-checks"]
}

/** Returns a function that gives the inputs of a step, as the files below `root` are now. */
export function snapshotOf(root: string, env = process.env): (step: ProjectStep) => Inputs {
  const project = new ProjectSnapshot(root)
  const testFiles = allTestFiles(root).filter((file) => !TREE_TESTS.includes(file))
  const makefile = readFileSync(join(root, "Makefile"), "utf8")
  const settings = Object.entries(env).flatMap(([name, value = ""]) =>
    SETTINGS.test(name) && value !== "" ? [[`variable ${name}`, hashOf(value)] as const] : [],
  )
  return ({ name, row }) => {
    if (row === TREE_CHECK) return project.allInputs()
    const runs = testsRunBy(row, testFiles)
    const suites = "make" in row ? SUITES.filter((suite) => filesOf(suite, runs).length > 0) : [row]
    const entries = [...runs, ...(runs.length > 0 ? [PRELOAD] : []), ...suites.flatMap((each) => each.pages?.() ?? [])]
    // The lists of files are left out, because `runs` has their effect.
    const definition = {
      make: makeArguments(row),
      prepare: suites.flatMap(({ prepare = [] }) => prepare),
      env: suites.map(({ env }) => env),
      software: SOFTWARE.filter(({ runs }) => runs.includes(name)).map(({ version, probe }) => [version, probe]),
    }
    const commands = ["scripts/install.sh", recipeOf(makefile, definition.make[0]!), ...definition.prepare].join("\n")
    return {
      ...project.inputsOf(entries, commands),
      ...Object.fromEntries(settings),
      "its row in test/suites.ts": hashOf(JSON.stringify(definition)),
    }
  }
}

/** The files among `testFiles` that a suite has, or that a proof passes to `make test`. */
function testsRunBy(row: Suite | Proof, testFiles: readonly string[]): string[] {
  if (!("make" in row)) return filesOf(row, testFiles)
  if (row.make[0] !== "test") return []
  const texts = row.make.flatMap((word) => (word.startsWith("ARGS=") ? word.slice("ARGS=".length).split(" ") : []))
  return testFiles.filter((file) => texts.some((text) => file.includes(text)))
}

function recipeOf(makefile: string, target: string): string {
  const recipe = new RegExp(`^${target}:.*\\n((?:\\t.*\\n)+)`, "m").exec(makefile)?.[1]
  if (recipe === undefined) throw new Error(`the Makefile has no target ${target}`)
  return recipe
}

/**
 * The steps of shard `number` of `count`, in their order. The longest step goes first, each into the shard that is shortest
 * so far. Only the table decides, so that every machine makes the same division.
 */
export function shardOf<S extends { minutes: number }>(steps: readonly S[], number: number, count: number): S[] {
  const shards = Array.from({ length: count }, () => ({ minutes: 0, steps: new Set<S>() }))
  for (const step of steps.toSorted((a, b) => b.minutes - a.minutes)) {
    const shortest = shards.reduce((best, shard) => (shard.minutes < best.minutes ? shard : best))
    shortest.minutes += step.minutes
    shortest.steps.add(step)
  }
  return steps.filter((step) => shards[number - 1]!.steps.has(step))
}
