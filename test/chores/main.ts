/**
 * A seeded random walk through an operator's life, on real daemons and the real kernel: docs/development/chores.md.
 *
 *     bun scripts/chores.ts [--seed N] [--seeds N] [--steps N] [--program PATH] [--replay FILE] ...
 *
 * The exit status is 0 if every walk passed, 1 if one failed, 2 for a usage error.
 */
import { readFileSync } from "node:fs"
import { resolve } from "node:path"
import { parseArgs } from "node:util"
import { CHORES, simulate } from "./chore-table.ts"
import { mayUseControlGroups } from "./control-groups.ts"
import { planSteps } from "./plan.ts"
import { programsOf } from "./programs.ts"
import { describeFailure, listOf, saveFailure, shorten } from "./report.ts"
import { parseSteps, type Step } from "./step.ts"
import { walk } from "./walk.ts"

const USAGE = `usage: chores.ts [options]
  --seed N            seed of the first walk (random, printed)
  --seeds N           number of walks, with this seed and the next ones (1)
  --steps N           steps of each walk (100)
  --program PATH      the program under test (dist/ovl)
  --without A,B       leave out the steps whose command contains one of these texts
  --replay FILE       perform this list of steps instead; - is standard input
  --shrink-seconds N  time for shortening the list after a failure (600)
  --plan              only print the steps
  -v, --verbose       print each step when it has passed`

interface Settings {
  /** The steps of each walk, by its name. */
  plans: Map<string, Step[]>
  program: string | undefined
  shrinkSeconds: number
  planOnly: boolean
  verbose: boolean
}

function readArguments(argv: string[]): Settings | null {
  const text = (value: string) => ({ type: "string", default: value }) as const
  const { values } = parseArgs({
    args: argv,
    options: {
      seed: text(String(Math.floor(Math.random() * 1_000_000))),
      seeds: text("1"),
      steps: text("100"),
      program: { type: "string" },
      without: { type: "string" },
      replay: { type: "string" },
      "shrink-seconds": text("600"),
      plan: { type: "boolean", default: false },
      verbose: { type: "boolean", short: "v", default: false },
      help: { type: "boolean", short: "h", default: false },
    },
  })
  if (values.help) return null
  const number = (name: "seed" | "seeds" | "steps" | "shrink-seconds", least: number) => {
    if (/^\d+$/.test(values[name]) && Number(values[name]) >= least) return Number(values[name])
    throw new Error(`--${name} requires a number from ${least}, not ${values[name]}`)
  }
  const chores = choresWithout(values.without?.split(",") ?? [])
  const seeds = Array.from({ length: number("seeds", 1) }, (_, at) => number("seed", 0) + at)
  const plans =
    values.replay === undefined
      ? new Map(seeds.map((seed) => [`seed ${seed}`, planSteps(seed, number("steps", 1), chores)]))
      : new Map([["replay", readSteps(values.replay)]])
  const program = values.program && resolve(values.program)
  if (program !== undefined && Bun.which(program) === null) throw new Error(`--program ${program}: not an executable`)
  return { plans, program, shrinkSeconds: number("shrink-seconds", 0), planOnly: values.plan, verbose: values.verbose }
}

function choresWithout(texts: readonly string[]) {
  const unknown = texts.find((text) => !CHORES.some(({ command }) => command.includes(text)))
  if (unknown !== undefined) throw new Error(`--without: no command contains ${unknown}`)
  return CHORES.filter(({ command }) => !texts.some((text) => command.includes(text)))
}

function readSteps(file: string): Step[] {
  const steps = parseSteps(readFileSync(file === "-" ? 0 : file, "utf8"))
  if (steps.length === 0) throw new Error(`--replay ${file}: no steps`)
  const { possible } = simulate(steps)
  const impossible = steps.find((step) => !possible.includes(step))
  if (impossible !== undefined) throw new Error(`the model does not allow this step at its place: ${impossible.line}`)
  return steps
}

/** Whether the walk passed. */
async function run({ program, shrinkSeconds, verbose }: Settings, name: string, plan: Step[]): Promise<boolean> {
  const print = (text: string) => console.log(`chores: ${name}: ${text}`)
  const seconds = (ms: number) => `${(ms / 1_000).toFixed(1)} s`
  const programs = programsOf(program)
  const started = performance.now()
  const { steps, failure } = await walk(plan, {
    programs,
    onStep(step, ms) {
      if (verbose) print(`${seconds(ms).padStart(6)}  ${step.line}`)
    },
  })
  if (failure === null) {
    const left = steps.length < plan.length ? `; ${plan.length - steps.length} were not possible` : ""
    print(`passed ${steps.length} steps in ${seconds(performance.now() - started)}${left}`)
    return true
  }
  const folder = name.replace(" ", "-")
  print(describeFailure({ steps, failure }))
  print(`steps and logs: ${saveFailure(folder, { steps, failure })}`)
  const shortest = await shorten({ steps, failure }, programs, shrinkSeconds)
  print(`${shortest.steps.length} steps lead to it; ${shortest.note}:\n${listOf(shortest.steps).trimEnd()}`)
  const options = `--replay ${saveFailure(`${folder}/shortest`, shortest)}/steps${program ? ` --program ${program}` : ""}`
  print(`to repeat it: make chores ARGS='${options}'`)
  return false
}

async function main(argv: string[]): Promise<number> {
  let settings: Settings | null
  try {
    settings = readArguments(argv)
  } catch (error) {
    console.error(`chores: ${(error as Error).message}\n${USAGE}`)
    return 2
  }
  if (settings === null) {
    console.log(USAGE)
    return 0
  }
  if (settings.planOnly) {
    for (const [name, plan] of settings.plans) console.log(`# ${name}\n${listOf(plan).trimEnd()}`)
    return 0
  }
  if (process.getuid?.() !== 0) {
    console.error("chores: not permitted: root is required for network namespaces\nhint: sudo make chores")
    return 1
  }
  if (!mayUseControlGroups())
    console.log("chores: limits are left out: control groups are read-only, or need OVL_TEST_CGROUPS=1")
  let passed = 0
  for (const [name, plan] of settings.plans) if (await run(settings, name, plan)) passed++
  if (settings.plans.size > 1) console.log(`chores: ${passed} of ${settings.plans.size} walks passed`)
  return passed === settings.plans.size ? 0 : 1
}

main(process.argv.slice(2)).then(
  (status) => process.exit(status),
  (error) => {
    console.error(`chores: ${error instanceof Error ? error.message : error}`)
    process.exit(1)
  },
)
