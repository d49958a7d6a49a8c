/**
 * Spreads the writing of many learnt addresses over slices. A workload gets its rules and its addresses in one
 * transaction, so it waits for its slice with other rules.
 */
import type { EdgeClient } from "../../../model/kernel/edge.ts"
import {
  dnsSelectorsOf,
  type EdgeWorkload,
  edgeClientOf,
  type WorkloadChange,
} from "../../../overlay/edge-workloads.ts"

/** A slice takes no further workload once it has this many answers. */
export const ANSWERS_PER_SLICE = 1_000

export class DeferredWorkloads {
  /** The rules that each waiting workload has meanwhile, by its id. */
  readonly rules = new Map<string, EdgeClient["rules"]>()

  /** Lets a workload that gains or loses a `dns:` selector wait with its former rules. A new source never waits. */
  follow({ id, before, after }: WorkloadChange): void {
    const former = before && edgeClientOf(before)
    if (!former || !after || !Bun.deepEquals(before.sources, after.sources)) this.rules.delete(id)
    else if (!Bun.deepEquals(dnsSelectorsOf(after), dnsSelectorsOf(before))) this.rules.getOrInsert(id, former.rules)
  }

  /** Call this when the table is lost. The packets of a waiting workload are dropped, which resets no connection. */
  restore(workloads: Iterable<EdgeWorkload>): void {
    for (const each of workloads) if (dnsSelectorsOf(each).size > 0) this.rules.set(each.id, "drop")
  }

  /** Ends the wait of the next workloads, and returns their ids. */
  takeSlice(countAnswers: (id: string) => number): string[] {
    const ids: string[] = []
    let answers = 0
    for (const id of this.rules.keys()) {
      if (answers >= ANSWERS_PER_SLICE) break
      answers += countAnswers(id)
      this.rules.delete(id)
      ids.push(id)
    }
    return ids
  }
}
