/** `make test-all` and `make test-results`: every suite and proof, a line for each (docs/development/proofs.md). */
import { existsSync } from "node:fs"
import { join, relative, resolve } from "node:path"
import { ROOT } from "../test/support/environment.ts"
import { flag, oneOf, runHarness, text, UsageError } from "../test/support/harness.ts"
import { git } from "./git.ts"
import { listResults, runResumably } from "./resumable-run.ts"
import type { Inputs } from "./step-inputs.ts"
import { StepResults } from "./step-results.ts"
import { type ProjectStep, STEPS, shardOf, snapshotOf } from "./steps.ts"

const RESULTS = ".cache/test-all"

/** The short hash of HEAD, followed by `+` if one of the inputs differs from it. */
function commitOf(inputs: Inputs): string {
  const head = git(ROOT, "rev-parse", "--short=8", "HEAD")
  if (head === null) return "unknown"
  const paths = (...args: string[]) => (git(ROOT, ...args, "-z") ?? "").split("\0")
  const changed = [
    ...paths("diff", "--name-only", "--no-renames", "HEAD"),
    ...paths("ls-files", "-o", "--exclude-standard"),
  ]
  // A removed file is no longer among the inputs.
  return changed.some((path) => path in inputs || !existsSync(join(ROOT, path))) ? `${head}+` : head
}

function stepsOf(shard: string | undefined): readonly ProjectStep[] {
  if (shard === undefined) return STEPS
  const [number, count] = /^(\d+)\/(\d+)$/.exec(shard)?.slice(1).map(Number) ?? []
  if (!number || !count || number > count || count > STEPS.length)
    throw new UsageError(`SHARD must be K/N with 1 <= K <= N <= ${STEPS.length}, such as 2/6, not ${shard}`)
  const steps = shardOf(STEPS, number, count)
  const minutes = steps.reduce((sum, step) => sum + step.minutes, 0)
  console.log(`shard ${shard}, about ${minutes} minutes: ${steps.map(({ name }) => name).join(", ")}`)
  return steps
}

await runHarness({
  name: "test-all",
  options: {
    list: flag("run nothing; list each step with its last pass"),
    shard: text("K/N", "only part K of N parts of about equal length"),
    restart: flag("first discard the saved results of the steps that are asked for"),
    results: text("DIR", `where results and logs are kept (${RESULTS})`),
  },
  positionals: {
    placeholder: "[NAME...]",
    help: `only these, also if they have a result: ${STEPS.map(({ name }) => name).join(" ")}`,
  },
  run({ list, shard, restart, results: directory = RESULTS }, words) {
    if (list && restart) throw new UsageError("--restart discards results, and --list only reads them")
    const steps = stepsOf(shard)
    const known = steps.map(({ name }) => name)
    const names = words.map((word) => oneOf(known, word, "step"))
    const asked = steps.filter(({ name }) => names.length === 0 || names.includes(name))
    const results = new StepResults(resolve(ROOT, directory))
    if (!/^(\.\.|\.cache|dist)(\/|$)/.test(relative(ROOT, results.directory)))
      throw new UsageError("--results: inside the project, the folder must be below .cache or dist")
    const plan = { results, snapshot: () => snapshotOf(ROOT), print: console.log }
    if (list) {
      listResults({ ...plan, steps: asked })
      return true
    }

    if (restart) for (const { name } of asked) results.discard(name)
    const interruption = new AbortController()
    for (const name of ["SIGINT", "SIGTERM", "SIGHUP"]) process.on(name, () => interruption.abort())
    console.log(`logs: ${results.directory}; after an interruption, the same command continues`)
    return runResumably({ ...plan, steps, names, cwd: ROOT, commitOf, signal: interruption.signal })
  },
})
