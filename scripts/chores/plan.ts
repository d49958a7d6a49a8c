/** The steps of a seed. They depend on the model only, never on what the daemons do. */
import { SeededRandom } from "../seeded-random.ts"
import { type Chore, EXIT } from "./chore.ts"
import { advance, CHORES, isPossible, simulate, statusOf } from "./chore-table.ts"
import { HOSTS, hasQuorum, liveWorkloads, type Model, OLD_RELEASE } from "./model.ts"
import { Step } from "./step.ts"

const DRAWS_PER_CHORE = 12
const CHORES_PER_STEP_MAX = 10_000
const FOCUS_FACTOR = 6
/** How often a step that must fail is accepted. */
const REFUSAL_PROBABILITY = { withQuorum: 0.1, without: 0.5 }

/** Ends early only if `chores` has no possible step. */
export function planSteps(seed: number, count: number, chores: readonly Chore[] = CHORES): Step[] {
  const random = new SeededRandom(seed).fork("plan")
  let { possible: steps, model } = simulate(opening(random, chores))
  while (steps.length < count) {
    const step = nextStep(random, model, focus(model, chores))
    if (step === null) break
    steps.push(step)
    model = advance(model, step)
  }
  return steps.slice(0, count)
}

/** Three nodes, of which one or all are servers. The fourth host joins later. */
function opening(random: SeededRandom, chores: readonly Chore[]): Step[] {
  const install = `install-${OLD_RELEASE}`
  const old = random.sample(HOSTS.slice(0, 3), random.pick([0, 0, 1, 2]))
  const join = random.happens(0.4) ? "ovl join --server" : "ovl join"
  const installs = chores.some(({ command }) => command === install) ? old.map((host) => `${host}: ${install}`) : []
  return [...installs, "h1: ovl serve", `h2: ${join}`, `h3: ${join}`].map((line) => new Step(line))
}

/** Little else can be observed without networks and workloads, so their chores count more while there are few. */
function focus(model: Model, chores: readonly Chore[]): Chore[] {
  const isLacking: Record<string, boolean> = {
    "ovl network create": model.networks.length < 2,
    "ovl run -d": liveWorkloads(model).length < 3,
  }
  return chores.map((chore) => (isLacking[chore.command] ? { ...chore, weight: chore.weight * FOCUS_FACTOR } : chore))
}

function nextStep(random: SeededRandom, model: Model, chores: readonly Chore[]): Step | null {
  const weights = Object.fromEntries(chores.map(({ command, weight }) => [command, weight]))
  const mayFail = random.happens(REFUSAL_PROBABILITY[hasQuorum(model) ? "withQuorum" : "without"])
  for (let tried = 0; tried < CHORES_PER_STEP_MAX; tried++) {
    const command = random.weighted(weights)
    const chore = chores.find((each) => each.command === command)!
    for (let drawn = 0; drawn < DRAWS_PER_CHORE; drawn++) {
      const host = random.pick(model.hosts)
      const words = (chore.draw?.(random, model, host) ?? []).filter((word) => typeof word === "string")
      const step = new Step([`${host.name}:`, command, ...words].join(" "))
      if (isPossible(model, step) && (mayFail || statusOf(model, step) === EXIT.done)) return step
    }
  }
  return null
}
