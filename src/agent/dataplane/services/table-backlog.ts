/**
 * The writes that are due for a network's table of services, when one transaction would hold up the daemon. Each address
 * changes in one transaction, and the waiting changes of one address are joined.
 */
import type { Steps } from "../../../base/steps.ts"
import type { ServicesDriver } from "../../../kernel/kernel.ts"
import type { NamespacePath } from "../../../model/kernel/dataplane.ts"
import { type ServicesState, sizeOf, slicesOf } from "../../../model/services/tables.ts"
import { endOfSlice } from "../jobs.ts"

interface Change {
  before: ServicesState
  after: ServicesState
}

export const EMPTY_TABLE: ServicesState = { addresses: [], members: [] }

export class TableBacklog {
  /** The waiting change of each address, the oldest first. */
  readonly #changes = new Map<string, Change>()
  /** The repair that follows the changes, or null. `isFirst` is true if this process has not compared the table before. */
  repair: { isFirst: boolean; isMissing: boolean } | null = null

  constructor(
    private readonly driver: ServicesDriver,
    private readonly netns: NamespacePath,
  ) {}

  get isEmpty(): boolean {
    return this.#changes.size === 0 && this.repair === null
  }

  /** Adds a change that replaces the part `before` of the table by `after`. */
  add(before: ServicesState, after: ServicesState): void {
    const former = byAddress(before)
    const present = byAddress(after)
    for (const key of new Set([...former.keys(), ...present.keys()])) {
      const written = this.#changes.get(key)?.before ?? former.get(key) ?? EMPTY_TABLE
      this.#changes.set(key, { before: written, after: present.get(key) ?? EMPTY_TABLE })
    }
  }

  /** Writes the changes in slices, from the next turn of the event loop on, for as long as `isWanted` is true. */
  *writeChanges(isWanted: () => boolean): Steps<void> {
    do {
      yield* endOfSlice()
      if (!isWanted()) return
      if (this.repair?.isMissing) this.#changes.clear()
      this.#writeSlice()
    } while (this.#changes.size > 0)
  }

  #writeSlice(): void {
    const slice = slicesOf(this.#changes, ([, change]) => sizeOfChange(change)).next().value
    if (!slice) return
    for (const [key] of slice) this.#changes.delete(key)
    const before = slice.map(([, { before }]) => before)
    const after = slice.map(([, { after }]) => after)
    try {
      this.driver.change(this.netns, joined(before), joined(after))
    } catch {
      // Another program may have changed the table, so a repair follows. Any other cause fails that repair too.
      this.#changes.clear()
      this.repair ??= { isFirst: false, isMissing: false }
    }
  }
}

function sizeOfChange({ before, after }: Change): number {
  return [...before.addresses, ...after.addresses].reduce((sum, address) => sum + sizeOf(address), 1)
}

function byAddress({ addresses, members }: ServicesState): Map<string, ServicesState> {
  const parts = new Map<string, ServicesState>()
  for (const [ip, own] of Map.groupBy(members, ({ ip }) => ip))
    parts.set(`member ${ip}`, { addresses: [], members: own })
  for (const address of addresses) parts.set(address.vip, { addresses: [address], members: [] })
  return parts
}

function joined(parts: readonly ServicesState[]): ServicesState {
  return { addresses: parts.flatMap(({ addresses }) => addresses), members: parts.flatMap(({ members }) => members) }
}
