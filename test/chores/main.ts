/** `make chores`: a seeded random walk through an operator's life, on real daemons (docs/development/chores.md). */
import { readFileSync } from "node:fs"
import { resolve } from "node:path"
import { messageOf } from "../../src/base/errors.ts"
import { choresWithout, simulate } from "./chore-table.ts"
import { mayUseControlGroups } from "./control-groups.ts"
import { LoopDelays } from "./loop-delays.ts"
import { OLD_RELEASE, STORE } from "./model.ts"
import { DEFAULT_STEPS, plansFrom } from "./plan.ts"
import { programsOf } from "./programs.ts"
import { describeFailure, listOf, saveFailure, shorten } from "./report.ts"
import { parseSteps, type Step } from "./step.ts"
import { walk } from "./walk.ts"
import { Watch } from "./watch/watch.ts"
import { whyNoDocker } from "../support/docker-host.ts"
import { CURRENT_WIREGUARD_GO } from "../support/wireguard-go.ts"
import {
  count,
  flag,
  requireRoot,
  runEach,
  runHarness,
  seed,
  text,
  UsageError,
  type Values,
} from "../support/harness.ts"

const OPTIONS = {
  seed: seed("seed of the first walk"),
  seeds: count("number of walks, with this seed and the next ones", 1, 1),
  steps: count("steps of each walk", DEFAULT_STEPS, 1),
  program: text("PATH", "the program under test (dist/ovl)"),
  without: text("A,B", "leave out the steps whose command contains one of these texts"),
  etcd: flag("the servers keep the store in etcd; no host runs an older release"),
  replay: text("FILE", "perform this list of steps instead; - is standard input"),
  "shrink-seconds": count("time for shortening the list after a failure", 600),
  plan: flag("only print the steps"),
  verbose: flag("print each step when it has passed", "v"),
}

type Settings = Values<typeof OPTIONS>

/** The name and the steps of each walk. */
function plansOf({ seed, seeds, steps, without, replay, etcd }: Settings): [string, Step[]][] {
  try {
    const chores = choresWithout([...(without?.split(",") ?? []), ...(etcd ? [`install-${OLD_RELEASE}`] : [])])
    if (replay !== undefined) return [["replay", readSteps(replay)]]
    return Array.from(plansFrom(seed, steps, chores).take(seeds), (plan, at) => [`seed ${seed + at}`, plan])
  } catch (error) {
    throw new UsageError(messageOf(error))
  }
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
async function run(settings: Settings, name: string, plan: Step[]): Promise<boolean> {
  const { program, "shrink-seconds": shrinkSeconds, verbose } = settings
  const print = (text: string) => console.log(`chores: ${name}: ${text}`)
  const seconds = (ms: number) => `${(ms / 1_000).toFixed(1)} s`
  const programs = { ...programsOf(program), wireguardGo: CURRENT_WIREGUARD_GO }
  const started = performance.now()
  const delays = new LoopDelays()
  const watch = new Watch()
  const { steps, failure } = await walk(plan, {
    programs,
    delays,
    watch,
    onStep(step, ms) {
      if (verbose) print(`${seconds(ms).padStart(6)}  ${step.line}`)
    },
  })
  print(delays.describe())
  if (failure === null) {
    const left = steps.length < plan.length ? `; ${plan.length - steps.length} were not possible` : ""
    const { watched, withService } = watch.steps
    print(`clients made ${watch.requests} requests during ${watched} steps, and called a service during ${withService}`)
    print(`passed ${steps.length} steps in ${seconds(performance.now() - started)}${left}`)
    return true
  }
  const folder = name.replace(" ", "-")
  print(describeFailure({ steps, failure }))
  print(`steps and logs: ${saveFailure(folder, { steps, failure })}`)
  const shortest = await shorten({ steps, failure }, programs, shrinkSeconds)
  print(`${shortest.steps.length} steps lead to it; ${shortest.note}:\n${listOf(shortest.steps).trimEnd()}`)
  const options = `--replay ${saveFailure(`${folder}/shortest`, shortest)}/steps${program ? ` --program ${program}` : ""}`
  print(`to repeat it: make chores ARGS='${options}${settings.etcd ? " --etcd" : ""}'`)
  return false
}

async function main(values: Settings): Promise<boolean> {
  STORE.isEtcd = values.etcd
  const plans = plansOf(values)
  const program = values.program && resolve(values.program)
  if (program !== undefined && Bun.which(program) === null)
    throw new UsageError(`--program ${program}: not an executable`)
  if (values.plan) {
    for (const [name, plan] of plans) console.log(`# ${name}\n${listOf(plan).trimEnd()}`)
    return true
  }
  requireRoot("chores")
  const noDocker = plans.some(([, plan]) => plan.some(({ line }) => line.includes("docker"))) ? whyNoDocker() : null
  if (noDocker !== null) throw new UsageError(`the steps need Docker (${noDocker}); --without docker leaves them out`)
  if (!mayUseControlGroups())
    console.log("chores: limits are left out: control groups are read-only, or need OVL_TEST_CGROUPS=1")
  return runEach("chores", plans, ([name, plan]) => run({ ...values, program }, name, plan))
}

await runHarness({ name: "chores", options: OPTIONS, run: main })
