/** The order in which workloads start, by their `after`. Pure. */
import type { LabWorkload } from "./topology.ts"

type Ordered = Pick<LabWorkload, "name" | "after">

/**
 * Sorts the workloads so that each follows those of its `after`. A name that is not in the list is ignored. A workload
 * that waits for a circle of `after` is left out.
 */
export function inStartOrder<T extends Ordered>(workloads: readonly T[]): T[] {
  const waiting = new Map(workloads.map((workload) => [workload.name, workload]))
  const sorted: T[] = []
  for (;;) {
    const next = [...waiting.values()].filter(({ after = [] }) => !after.some((name) => waiting.has(name)))
    if (next.length === 0) return sorted
    sorted.push(...next)
    for (const { name } of next) waiting.delete(name)
  }
}

/** Returns the names along a circle of `after`, with the first name repeated at the end, or null without a circle. */
export function findCircle(workloads: readonly Ordered[]): string[] | null {
  const sorted = new Set(inStartOrder(workloads))
  const stuck = new Map(workloads.filter((each) => !sorted.has(each)).map(({ name, after = [] }) => [name, after]))
  const chain: string[] = []
  let [name] = stuck.keys()
  while (name !== undefined) {
    if (chain.includes(name)) return [...chain.slice(chain.indexOf(name)), name]
    chain.push(name)
    name = stuck.get(name)!.find((other) => stuck.has(other))
  }
  return null
}

/** Applies `--no-wait`: drops the `ready` of each workload that no other workload of the list starts after. */
export function withoutFinalWaits(workloads: readonly LabWorkload[]): LabWorkload[] {
  const awaited = new Set(workloads.flatMap(({ after = [] }) => after))
  return workloads.map((workload) => (awaited.has(workload.name) ? workload : { ...workload, ready: undefined }))
}
