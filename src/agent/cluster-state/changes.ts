/** Questions about the changes of a batch. */
import type { Change } from "../../model/cluster-state.ts"

/** Whether a record of one of these types has been added, changed or removed. */
export function touches(changes: readonly Change[], ...types: Change["type"][]): boolean {
  return changes.some(({ type }) => types.includes(type))
}

export function hasRemovalOf(changes: readonly Change[], removedType: Change["type"]): boolean {
  return changes.some(({ type, value }) => type === removedType && value === null)
}
