/** The count of a resource's records, and the refusals of one too many and of a taken name. */
import { OvlError } from "../base/errors.ts"
import type { Plural } from "../model/resources.ts"
import type { Records } from "./draft.ts"
import { put, readVersioned } from "./records.ts"

/** The number of records has a key of its own, so that checking the limit does not read them all. */
export function changeCount(store: Records, plural: Plural, change: number) {
  const key = `ovl/counts/${plural}`
  const { value = 0, modRevision } = readVersioned<number>(store, key)
  return { value: value + change, compare: { key, modRevision }, operation: put(key, value + change) }
}

export function recordExists(kind: string, name: string): OvlError {
  const hint = `names are unique without regard to case; choose another, or see ovl ${kind} ls`
  return new OvlError("record_exists", `${kind} ${name}: the name is taken`, { hint })
}

export function recordsExhausted(kind: string, limit: string, owner = "the cluster"): OvlError {
  const hint = `remove some with ovl ${kind} rm`
  return new OvlError("records_exhausted", `${owner} has ${limit}, which is the limit`, { hint })
}
