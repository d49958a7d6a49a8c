/** Performs steps on real hosts, and compares them with the model after each. */
import type { CommandResult } from "../support/host.ts"
import { type Check, differences, type Problem } from "./checks/check.ts"
import { docker } from "./checks/docker.ts"
import { egressNames } from "./checks/egress-names.ts"
import { endedAccess } from "./checks/ended-access.ts"
import { gatewayBridge } from "./checks/gateway-bridge.ts"
import { health, leader, lostNetworks, warnings } from "./checks/health.ts"
import { clients } from "./checks/clients.ts"
import { hostMembers } from "./checks/host-members.ts"
import { inside } from "./checks/inside.ts"
import { inventories, leftovers } from "./checks/leftovers.ts"
import { listeners } from "./checks/listeners.ts"
import { listings } from "./checks/listings.ts"
import { names } from "./checks/names.ts"
import { packets } from "./checks/packets.ts"
import { processes, terminations } from "./checks/processes.ts"
import { lastBackup } from "./checks/reminders.ts"
import { routes } from "./checks/routes.ts"
import { rules, fastPaths } from "./checks/rules.ts"
import { services } from "./checks/services.ts"
import { tenants } from "./checks/tenants.ts"
import { framesWithoutSubnet } from "./checks/no-subnet.ts"
import { EXIT } from "./chore.ts"
import { advance, choreOf, isPossible, simulate, situationOf, statusOf } from "./chore-table.ts"
import type { LoopDelays } from "./loop-delays.ts"
import { emptyModel, HOSTS, type Model } from "./model.ts"
import { type Programs, Site } from "./site.ts"
import type { Step } from "./step.ts"
import { NAME_ADDRESSES, NAME_IN_ZONE } from "./steps/own-names.ts"
import { profilesIn } from "./steps/profiles.ts"
import type { Watch } from "./watch/watch.ts"
import { backOff } from "../support/wait.ts"

/** In this order: the listings tell the model the addresses that the probes use. */
const CHECKS: Check[] = [
  terminations,
  listings,
  tenants,
  listeners,
  docker,
  processes,
  leader,
  warnings,
  lostNetworks,
  health,
  lastBackup,
  endedAccess,
  inside,
  rules,
  routes,
  fastPaths,
  packets,
  gatewayBridge,
  services,
  hostMembers,
  clients,
  framesWithoutSubnet,
  names,
  egressNames,
]
/** From the end of a step until all checks must hold. It is the time within which `status` reports a fault. */
export const PATIENCE_MS = 30_000
const PAUSE_MS = { first: 20, longest: 500 }
/** How a failed command says that it may have had its effect. */
const UNKNOWN_OUTCOME = /outcome_unknown|\bmay have\b/

export interface WalkOptions {
  programs: Programs
  /** Called when a step and its checks have passed. */
  onStep?(step: Step, ms: number): void
  /** Reads the daemons' metrics after each step. */
  delays?: LoopDelays
  /** Keeps clients calling during each step. */
  watch?: Watch
  /** Less patience after the last step, for replays that expect a failure there. */
  lastPatienceMs?: number
  /** Leaves out the final `ovl down --all` and its check. */
  skipsEnd?: boolean
}

export interface Failure {
  problems: Problem[]
  /** It was found after the last step, by the final `ovl down --all`. */
  isAtEnd: boolean
  logs: Record<string, string>
}

export interface Walked {
  /** The steps that were performed. After a failure, the last is the one that failed. */
  steps: Step[]
  failure: Failure | null
}

/** Steps that are not possible at their turn are left out. */
export async function walk(plan: readonly Step[], options: WalkOptions): Promise<Walked> {
  const hosts = HOSTS.filter((host) => plan.some((step) => step.host === host))
  const site = await Site.start(hosts, options.programs, profilesIn(simulate(plan).possible))
  const steps: Step[] = []
  const failed = (problems: Problem[], isAtEnd = false) => ({
    steps,
    failure: { problems, isAtEnd, logs: site.logs() },
  })
  try {
    if (plan.some((step) => step.has("closed-egress"))) await site.startResolver()
    if (plan.some((step) => step.value("forward"))) await site.startZoneServers(NAME_IN_ZONE, NAME_ADDRESSES)
    const before = options.skipsEnd ? null : inventories(site)
    // More than one while the outcome of a step is unknown.
    let models = [emptyModel()]
    for (const step of plan) {
      if (!models.every((model) => isPossible(model, step))) continue
      steps.push(step)
      site.identities.keep(models[0]!)
      const started = performance.now()
      const verdict = await performAndCheck(
        site,
        models,
        step,
        step === plan.at(-1) ? options.lastPatienceMs : undefined,
        options.watch,
      )
      const tookMs = performance.now() - started
      options.delays?.read(site, step)
      if (verdict.models.length === 0) return failed(verdict.problems)
      models = verdict.models
      options.onStep?.(step, tookMs)
    }
    const problems = before === null ? [] : await problemsOf(() => leftovers(site, before, steps))
    return problems.length > 0 ? failed(problems, true) : { steps, failure: null }
  } finally {
    await site.close()
  }
}

interface Verdict {
  /** Those that match the hosts; none after a failure. */
  models: Model[]
  problems: Problem[]
}

export async function performAndCheck(
  site: Site,
  models: Model[],
  step: Step,
  patienceMs = PATIENCE_MS,
  watch?: Watch,
): Promise<Verdict> {
  const before = models[0]!
  const act = () => perform(site, before, step)
  const { result, problems: losses } =
    watch && models.length === 1
      ? await watch.during(site, { before, after: advance(before, step), step }, act)
      : { result: await act(), problems: [] }
  const successors = models.flatMap((model) => successorsOf(model, step, result))
  if (successors.length === 0) return { models: [], problems: resultProblems(models[0]!, step, result) }
  if (losses.length > 0) return { models: [], problems: losses }
  return settle(site, successors, performance.now() + patienceMs)
}

/** The status of a step that has no exit status: a daemon did not get ready, or a command did not end. */
const NO_STATUS = -1

async function perform(site: Site, model: Model, step: Step): Promise<CommandResult> {
  const { perform: custom } = choreOf(step)
  try {
    if (custom === undefined) return site.run(step)
    return (await custom(site, situationOf(model, step))) || { status: EXIT.done, stdout: "", stderr: "" }
  } catch (error) {
    return { status: NO_STATUS, stdout: "", stderr: (error as Error).message }
  }
}

function resultProblems(model: Model, step: Step, { status, stdout, stderr }: CommandResult): Problem[] {
  const expected = statusOf(model, step)
  if (status !== expected)
    return [{ kind: `exit status ${status}`, text: `expected ${expected}: ${`${stderr} ${stdout}`.trim()}` }]
  const listed = choreOf(step).lists?.(situationOf(model, step))
  if (listed === undefined) return []
  const printed = (JSON.parse(stdout) as { name: string; state?: string }[]).filter(({ state }) => state !== "left")
  return differences(
    "output",
    step.host,
    listed,
    printed.map(({ name }) => name),
  )
}

/** The models that the result of a step allows. */
export function successorsOf(model: Model, step: Step, result: CommandResult): Model[] {
  if (resultProblems(model, step, result).length > 0) return []
  const mayHaveEffect = result.status === EXIT.unavailable && UNKNOWN_OUTCOME.test(result.stderr)
  return mayHaveEffect ? [advance(model, step, false), advance(model, step, true)] : [advance(model, step)]
}

/** Repeats each check until it holds for some of the models, or the time is over. */
async function settle(site: Site, candidates: Model[], end: number): Promise<Verdict> {
  let models = candidates
  for (const check of CHECKS) {
    for (let pauseMs = PAUSE_MS.first; ; pauseMs = Math.min(2 * pauseMs, PAUSE_MS.longest)) {
      const isLate = performance.now() > end
      const found: Problem[][] = []
      for (const model of models) found.push(await problemsOf(() => check(site, model)))
      if (found.some((problems) => problems.length === 0)) {
        models = models.filter((_, at) => found[at]!.length === 0)
        break
      }
      const final = found.map((problems) => problems.filter((problem) => problem.isFinal))
      if (final.every((problems) => problems.length > 0)) return { models: [], problems: final[0]! }
      if (isLate) return { models: [], problems: found[0]! }
      await backOff(pauseMs)
    }
  }
  return { models, problems: [] }
}

/** An error, such as that of a node that does not answer, is a problem too. */
async function problemsOf(check: () => ReturnType<Check>): Promise<Problem[]> {
  try {
    return await check()
  } catch (error) {
    return [{ kind: "no answer", text: (error as Error).message }]
  }
}
