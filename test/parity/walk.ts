/** Performs steps on both hosts, and compares the hosts after each. */
import { messageOf } from "../../src/base/errors.ts"
import { backOff, becomesTrue } from "../support/wait.ts"
import { clearingStep } from "./chance.ts"
import { type Inventories, lostAddresses, staleCaches } from "./continuity.ts"
import type { Coverage } from "./coverage.ts"
import { type Exception, rowFor } from "./exceptions.ts"
import { type Difference, describeDifference, differencesOf, type Fact, keyOf } from "./fact.ts"
import { type Inventory, readInventory } from "./inventory.ts"
import { probedFacts, type Survey } from "./probes.ts"
import { Roles } from "./roles.ts"
import { shownFacts } from "./shown.ts"
import { Side } from "./side.ts"
import { Situation } from "./situation.ts"
import { commandOf, perform } from "./steps.ts"
import { LOOKED_UP } from "./words.ts"

/** The hosts must agree within this time after a step. */
export const PATIENCE_MS = 10_000
/** Probes that differ are sent again, and then wait longer. So a short first wait cannot fail a walk. */
const FIRST_SILENCE_MS = 100
const SILENCE_MS_MAX = 1_200
/** These steps change nothing that is compared. */
const PREPARING = ["narrow-uplink", "write-compose-file"]

/** Gives the lines of the next step, or none at the end. The inventory is that of the host with bridge networks. */
export type StepSource = (inventory: Inventory) => string[]

export interface WalkOptions {
  /** The command for `ovl`. With null, both hosts have bridge networks. */
  program: readonly string[] | null
  exceptions: readonly Exception[]
  coverage: Coverage
  patienceMs?: number
  /** Goes on after a difference, unless that is in an exit status or in a container's state. */
  keepsGoing?: boolean
  onStep?(step: string, ms: number, problems: readonly string[]): void
}

export interface Failure {
  /** The kind of the first difference, or `error`. */
  kind: string
  problems: string[]
  logs: [string, string][]
}

export interface Walked {
  /** The steps up to the end, or up to the failure. */
  steps: string[]
  failure: Failure | null
}

export async function walk(next: StepSource, options: WalkOptions): Promise<Walked> {
  const [bridge, ovl] = await Promise.all([Side.start("bridge", null), Side.start("ovl", options.program)])
  const walker = new Walker(bridge, ovl, options)
  const failure = (kind: string, problems: string[]) => ({ kind, problems, logs: [...bridge.logs(), ...ovl.logs()] })
  try {
    const differences = await walker.follow(next)
    const [first] = differences
    return { steps: walker.steps, failure: first ? failure(first.kind, differences.map(describeDifference)) : null }
  } catch (error) {
    return { steps: walker.steps, failure: failure("error", [messageOf(error)]) }
  } finally {
    await Promise.all([bridge.close(), ovl.close()])
  }
}

export function replayOf(steps: readonly string[]): StepSource {
  const left = [...steps]
  return () => left.splice(0, 1)
}

class Walker {
  readonly steps: string[] = []
  /** What the hosts had after the last comparison. */
  #last: Inventories = {
    bridge: { containers: [], networks: [] },
    ovl: { containers: [], networks: [] },
  }

  constructor(
    private readonly bridge: Side,
    private readonly ovl: Side,
    private readonly options: WalkOptions,
  ) {}

  /** Returns the differences that have ended the walk. */
  async follow(next: StepSource): Promise<Difference[]> {
    const found: Difference[] = []
    for (let lines = next(this.#last.bridge); lines.length > 0; lines = next(this.#last.bridge))
      for (const step of lines) {
        const started = performance.now()
        this.steps.push(step)
        const differences = await this.#perform(step)
        this.options.onStep?.(step, performance.now() - started, differences.map(describeDifference))
        found.push(...differences)
        const hasDiverged = differences.some(({ kind }) => kind === "exit status" || kind === "state")
        if (hasDiverged || (found.length > 0 && !this.options.keepsGoing)) return found
      }
    // No later step would show what has gone wrong after the last comparison, or has answered too late for it.
    return found.length > 0 || this.bridge.version === 0 ? found : this.#awaitAgreement(SILENCE_MS_MAX)
  }

  get #patienceMs(): number {
    return this.options.patienceMs ?? PATIENCE_MS
  }

  async #perform(step: string): Promise<Difference[]> {
    const [onBridge, onOvl] = await Promise.all([perform(this.bridge, step), perform(this.ovl, step)])
    if (onBridge.status !== onOvl.status) {
      const describe = ({ status, stderr }: typeof onOvl) =>
        `${status} ${stderr.trim().split("\n\n")[0]!.slice(-400)}`.trim()
      const topic = { kind: "exit status", subject: "host", detail: commandOf(step) } as const
      return [{ ...topic, bridge: describe(onBridge), ovl: describe(onOvl) }]
    }
    this.options.coverage.addStep(step, onBridge.status)
    return PREPARING.includes(commandOf(step)) ? [] : this.#compare(step, onBridge.status !== 0)
  }

  async #compare(step: string, hasFailed: boolean): Promise<Difference[]> {
    const before = this.#last
    await this.#readInventories()
    const clearing = clearingStep(step, hasFailed, this.#last)
    if (clearing !== null) return this.#perform(clearing)
    const stale = () => staleCaches(this.bridge, this.ovl, this.#last)
    await becomesTrue(async () => stale().length === 0, this.#patienceMs)
    const once = [...lostAddresses(step, before, this.#last), ...stale()]
    return [...this.#unexcused(once, new Set()), ...(await this.#awaitAgreement())]
  }

  /** Observes both hosts until they agree. Only the probes that have differed are sent again. */
  async #awaitAgreement(firstSilenceMs = FIRST_SILENCE_MS): Promise<Difference[]> {
    const deadline = performance.now() + this.#patienceMs
    const settled = new Set<string>()
    for (let silenceMs = firstSilenceMs; ; silenceMs = Math.min(2 * silenceMs, SILENCE_MS_MAX)) {
      const isLast = performance.now() >= deadline
      const existing = this.#last.bridge.containers.map(({ Name }) => Name)
      const survey = { names: [...new Set([...LOOKED_UP, ...existing])], skipped: settled, silenceMs }
      const [onBridge, onOvl] = await Promise.all([
        factsOf(this.bridge, this.#last.bridge, survey),
        factsOf(this.ovl, this.#last.ovl, survey),
      ])
      const differences = differencesOf(onBridge, onOvl)
      const differing = new Set(differences.map(keyOf))
      for (const fact of onBridge) {
        const key = keyOf(fact)
        if (differing.has(key) || settled.has(key)) continue
        settled.add(key)
        this.options.coverage.addEqual(fact)
      }
      const open = this.#unexcused(differences, settled)
      if (open.length === 0 || isLast) return open
      await backOff(silenceMs / 2)
      await this.#readInventories()
    }
  }

  /** Returns the differences that no row of the manual allows, and adds the keys of the others to `settled`. */
  #unexcused(differences: readonly Difference[], settled: Set<string>): Difference[] {
    const situation = new Situation(this.#last, this.bridge.version, this.steps)
    return differences.filter((difference) => {
      const row = rowFor(difference, situation, this.options.exceptions)
      if (row === null) return true
      if (!settled.has(keyOf(difference))) this.options.coverage.addExcused(row)
      settled.add(keyOf(difference))
      return false
    })
  }

  async #readInventories(): Promise<void> {
    const [bridge, ovl] = await Promise.all([readInventory(this.bridge), readInventory(this.ovl)])
    this.#last = { bridge, ovl }
  }
}

async function factsOf(side: Side, inventory: Inventory, survey: Survey): Promise<Fact[]> {
  const roles = new Roles(side, inventory)
  return [...shownFacts(side, inventory, roles), ...(await probedFacts(side, inventory, roles, survey))]
}
