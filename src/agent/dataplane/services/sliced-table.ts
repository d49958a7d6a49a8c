/**
 * Writes and repairs the table of one network's services in the background, where one transaction would hold up the daemon.
 * Each address changes in one transaction. Changes that arrive meanwhile wait, and those of one address are joined.
 */
import { setImmediate as nextTurn } from "node:timers/promises"
import { SerialJob, type Steps, slowCall } from "../../../base/steps.ts"
import type { BalancerDriver } from "../../../kernel/kernel.ts"
import type { NamespacePath } from "../../../model/kernel/dataplane.ts"
import { type BalancerState, fitsOneSlice, sizeOf, slicesOf } from "../../../model/services/tables.ts"

export interface SlicedTableOptions {
  driver: BalancerDriver
  netns: NamespacePath
  /** With all changes so far. */
  state: () => BalancerState
  /** Once it is false, nothing more is written. */
  isWanted: () => boolean
  /** Called after a repair that has written something. `difference` is the result of `BalancerDriver.repairInSteps`. */
  onRepaired: (difference: string[] | null, isFirst: boolean) => void
  onFailed: (error: unknown) => void
}

interface Change {
  before: BalancerState
  after: BalancerState
}

const NOTHING: BalancerState = { addresses: [], members: [] }

export class SlicedTable {
  readonly #o: SlicedTableOptions
  readonly #job = new SerialJob(() => this.#work())
  /** Each of one address, the oldest first. */
  readonly #changes = new Map<string, Change>()
  /** Null: none is due. */
  #repair: { isFirst: boolean; isMissing: boolean } | null = null
  #isInRepair = false

  constructor(options: SlicedTableOptions) {
    this.#o = options
  }

  /** Resolves when the table has the changes so far, or with the error that has prevented it. Null if it has them. */
  get pending(): Promise<{ error?: unknown }> | null {
    return this.#job.pending
  }

  /** True while a repair is due or under way. */
  get isRepairing(): boolean {
    return this.#repair !== null || this.#isInRepair
  }

  /** False if the caller should write or compare this itself, at once. */
  takes(...states: BalancerState[]): boolean {
    return this.pending !== null || !states.every(fitsOneSlice)
  }

  /** As `BalancerDriver.change`. */
  change(before: BalancerState, after: BalancerState): void {
    const [former, present] = [byAddress(before), byAddress(after)]
    for (const key of new Set([...former.keys(), ...present.keys()])) {
      const written = this.#changes.get(key)?.before ?? former.get(key) ?? NOTHING
      this.#changes.set(key, { before: written, after: present.get(key) ?? NOTHING })
    }
    void this.#job.request()
  }

  /**
   * `isKnown` as for `BalancerDriver.difference`. A missing table exists when this returns, without its addresses. Errors:
   * service_rules_refused.
   */
  repair({ isKnown, isAdditiveOnly, isFirst }: Record<"isKnown" | "isAdditiveOnly" | "isFirst", boolean>): void {
    const { driver, netns } = this.#o
    if (isKnown && driver.isVerified(netns)) return
    const isMissing = !driver.exists(netns)
    if (isMissing) driver.write(netns, NOTHING)
    else if (isAdditiveOnly) return
    this.#repair = { isFirst, ...this.#repair, isMissing: isMissing || this.#repair?.isMissing === true }
    void this.#job.request()
  }

  *#work(): Steps<{ error?: unknown }> {
    const { isWanted, onFailed } = this.#o
    try {
      do {
        yield* slowCall({ blocking() {}, background: nextTurn })
        if (!isWanted()) return {}
        if (this.#repair?.isMissing) this.#changes.clear()
        this.#writeSomeChanges()
      } while (this.#changes.size > 0)
      yield* this.#repairIfDue()
      return {}
    } catch (error) {
      if (isWanted()) onFailed(error)
      return { error }
    } finally {
      this.#isInRepair = false
    }
  }

  #writeSomeChanges(): void {
    const slice = slicesOf(this.#changes, ([, change]) => sizeOfChange(change)).next().value
    if (!slice) return
    for (const [key] of slice) this.#changes.delete(key)
    const [before, after] = [slice.map(([, each]) => each.before), slice.map(([, each]) => each.after)]
    try {
      this.#o.driver.change(this.#o.netns, joined(before), joined(after))
    } catch {
      // Another program may have changed the table. Any other cause fails the repair too.
      this.#changes.clear()
      this.#repair ??= { isFirst: false, isMissing: false }
    }
  }

  /** No change may be waiting: the state has it already. */
  *#repairIfDue(): Steps<void> {
    const { driver, netns, state, isWanted, onRepaired } = this.#o
    if (!this.#repair) return
    const { isFirst, isMissing } = this.#repair
    this.#repair = null
    this.#isInRepair = true
    const difference = yield* driver.repairInSteps(netns, state(), isMissing, isWanted)
    if (isWanted() && difference?.length !== 0) onRepaired(difference, isFirst)
  }
}

function sizeOfChange({ before, after }: Change): number {
  return [...before.addresses, ...after.addresses].reduce((sum, each) => sum + sizeOf(each), 1)
}

function byAddress({ addresses, members }: BalancerState): Map<string, BalancerState> {
  const parts = new Map<string, BalancerState>()
  for (const [ip, own] of Map.groupBy(members, ({ ip }) => ip))
    parts.set(`member ${ip}`, { addresses: [], members: own })
  for (const address of addresses) parts.set(address.vip, { addresses: [address], members: [] })
  return parts
}

function joined(parts: readonly BalancerState[]): BalancerState {
  return { addresses: parts.flatMap(({ addresses }) => addresses), members: parts.flatMap(({ members }) => members) }
}
