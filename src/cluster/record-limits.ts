/** Counts the records of a resource, and builds the errors for an exceeded limit and for a taken name. */
import { OvlError } from "../base/errors.ts"
import type { Plural } from "../model/resources.ts"
import type { Records } from "./draft.ts"
import { put, readVersioned } from "./records.ts"

export const countKey = (plural: Plural): string => `ovl/counts/${plural}`

/**
 * Returns a resource's record count after `change`, with the comparison and the operation that store it. The count has
 * a key of its own, so that checking a limit does not read all records.
 */
export function changeCount(store: Records, plural: Plural, change: number) {
  const key = countKey(plural)
  const { value = 0, unchanged } = readVersioned<number>(store, key)
  return { value: value + change, compare: unchanged, operation: put(key, value + change) }
}

export function recordExists(kind: string, name: string): OvlError {
  const hint = `names are unique without regard to case; choose another, or see ovl ${kind} ls`
  return new OvlError("record_exists", `${kind} ${name}: the name is taken`, { hint })
}

export function recordsExhausted(kind: string, limit: string, owner = "the cluster"): OvlError {
  const hint = `remove some with ovl ${kind} rm`
  return new OvlError("records_exhausted", `${owner} has ${limit}, which is the limit`, { hint })
}
