/** The steps of a seed. They depend on the model only, never on what the daemons do. */
import { PROFILE_NAMES } from "../support/profiles.ts"
import { SeededRandom } from "../support/seeded-random.ts"
import { type Chore, EXIT } from "./chore.ts"
import { advance, CHORES, choreOf, isPossible, simulate, statusOf } from "./chore-table.ts"
import { HOSTS, hasQuorum, type Model, OLD_RELEASE } from "./model.ts"
import { parseSteps, Step } from "./step.ts"
import { useProfile } from "./steps/profiles.ts"
import { TENANTS } from "./tenancy.ts"

const DRAWS_PER_HOST = 3
const FAVOUR_FACTOR = 5
export const DEFAULT_STEPS = 100
/** Seeds form rounds of this size, so that any thirty consecutive seeds contain a whole round. */
const SEEDS_PER_ROUND = 15
/** From this step on, a plan takes each due chore as soon as that chore is possible. */
const DUE_FROM_STEP = 50
/** How often a step that must fail is accepted. */
const REFUSAL_PROBABILITY = { withQuorum: 0.1, without: 0.5 }

/**
 * Every walk begins with a service for the clients to call, and with a route, a WireGuard client, a record and a zone
 * that must last.
 */
export const APPLICATION = parseSteps(`
  h1: ovl network create red --subnet=10.65.1.0/24
  h1: ovl run -d --name=w1 --network=red --alias=web --restart=always --publish=8001:7 --publish=8001:7/udp -- chores-service w1
  h2: ovl run -d --name=w2 --network=red --alias=web --restart=always -- chores-service w2
  h3: ovl run -d --name=w3 --network=red --alias=db --restart=always -- chores-service w3
  h1: ovl service create s1 --network=red --select=web --check=none --port=70:7,70:7/udp --vip=10.65.1.191 --publish=9001:70,9001:70/udp
  h1: ovl name add red nas.lan --to=198.18.9.1
  h1: ovl name add red home.arpa --forward=198.18.9.2
  h1: route-by-node red --to=198.18.4.1/32 --node=h2
  h1: attach-client red
`)

/**
 * Yields the plans of `firstSeed` and the following seeds. A chore is due until a seed of the round has used it, so a
 * round needs no luck with the weights to use every chore that becomes possible.
 */
export function* plansFrom(firstSeed: number, count: number, chores: readonly Chore[] = CHORES): Generator<Step[]> {
  let due = chores
  for (let seed = firstSeed - (firstSeed % SEEDS_PER_ROUND); ; seed++) {
    if (seed % SEEDS_PER_ROUND === 0) due = chores
    const plan = planSteps(seed, Math.max(count, DEFAULT_STEPS), chores, { first: APPLICATION, due })
    due = unusedBy(plan.slice(0, DEFAULT_STEPS), due)
    if (seed >= firstSeed) yield plan.slice(0, count)
  }
}

export function unusedBy(steps: readonly Step[], chores: readonly Chore[]): Chore[] {
  const used = new Set(steps.map((step) => choreOf(step).command))
  return chores.filter(({ command }) => !used.has(command))
}

/** `first` follows the opening. Ends early only if `chores` has no possible step. */
export function planSteps(
  seed: number,
  count: number,
  chores: readonly Chore[] = CHORES,
  { first = [], due = [] }: { first?: Step[]; due?: readonly Chore[] } = {},
): Step[] {
  const random = new SeededRandom(seed).fork("plan")
  const allowed = first.filter((step) => chores.includes(choreOf(step)))
  let { possible: steps, model } = simulate([...profiles(seed, chores), ...opening(random, chores), ...allowed])
  const preparing = chores.filter(({ command }) => due.some(({ follows }) => follows?.includes(command)))
  let lacking = [...unusedBy(steps, due), ...preparing]
  while (steps.length < count) {
    const overdue = steps.length < DUE_FROM_STEP ? null : nextStep(random, model, lacking)
    const step = overdue ?? nextStep(random, model, chores)
    if (step === null) break
    steps.push(step)
    if (overdue || !preparing.includes(choreOf(step))) lacking = unusedBy([step], lacking)
    model = advance(model, step)
  }
  return steps.slice(0, count)
}

/** Each host gets one of the profiles, or stays bare. */
function profiles(seed: number, chores: readonly Chore[]): Step[] {
  if (!chores.includes(useProfile)) return []
  const random = new SeededRandom(seed).fork("profiles")
  return HOSTS.flatMap((host) => {
    const name = random.pick([null, ...PROFILE_NAMES])
    return name === null ? [] : new Step(`${host}: ${useProfile.command} ${name}`)
  })
}

/** Three nodes, of which one or all are servers. Two tenants and a limited node follow. */
function opening(random: SeededRandom, chores: readonly Chore[]): Step[] {
  const install = `install-${OLD_RELEASE}`
  const old = random.sample(HOSTS, random.pick([0, 0, 0, 1, 2, 3]))
  const role = random.happens(0.4) ? " --server" : ""
  const installs = chores.some(({ command }) => command === install) ? old.map((host) => `${host}: ${install}`) : []
  const hasTenants = chores.some(({ command }) => command === "join-limited")
  const tenants = [...TENANTS.map((name) => `h1: ovl tenant create ${name}`), `h4: join-limited --tenant=${TENANTS[0]}`]
  const isUnattended = random.happens(0.5) && chores.some(({ command }) => command === "found-unattended")
  const [found, join] = isUnattended ? ["found-unattended", "join-unattended"] : ["ovl serve", "ovl join"]
  return [...installs, `h1: ${found}`, `h2: ${join}${role}`, `h3: ovl join${role}`, ...(hasTenants ? tenants : [])].map(
    (line) => new Step(line),
  )
}

function nextStep(random: SeededRandom, model: Model, chores: readonly Chore[]): Step | null {
  const weightOf = (chore: Chore) => chore.weight * (chore.isFavoured?.(model) ? FAVOUR_FACTOR : 1)
  const weights = Object.fromEntries(chores.filter(weightOf).map((chore) => [chore.command, weightOf(chore)]))
  const mayFail = random.happens(REFUSAL_PROBABILITY[hasQuorum(model) ? "withQuorum" : "without"])
  while (Object.keys(weights).length > 0) {
    const command = random.weighted(weights)
    const chore = chores.find((each) => each.command === command)!
    for (const host of random.shuffled(model.hosts)) {
      for (let drawn = 0; drawn < DRAWS_PER_HOST; drawn++) {
        const words = (chore.draw?.(random, model, host) ?? []).filter((word) => typeof word === "string")
        const step = new Step([`${host.name}:`, command, ...words].join(" "))
        if (isPossible(model, step) && (mayFail || statusOf(model, step) === EXIT.done)) return step
      }
    }
    delete weights[command]
  }
  return null
}
