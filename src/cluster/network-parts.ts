/**
 * Writes and removes rules, routes and names. Every such change rewrites the count of its resource, so a transaction
 * compares only that count, not the records.
 */
import { recordKey, type RecordOf } from "../model/resources.ts"
import type { ClusterContext } from "./context.ts"
import type { Records } from "./draft.ts"
import type { Changes } from "./endpoints/removal.ts"
import { changeCount } from "./record-limits.ts"
import { deleteRecord, existingRecord, writeRecord } from "./records.ts"
import { type Decision, RULES_LOCK } from "./transactions.ts"

type Part = "rules" | "routes" | "names"

/** Returns the decision that stores a new record, provided that its network still exists. */
export function partCreation<P extends Part>(store: Records, plural: P, record: RecordOf<P>): Decision<RecordOf<P>> {
  const count = changeCount(store, plural, 1)
  return {
    compare: [{ key: recordKey("networks", record.networkId), exists: true }, count.compare],
    operations: [...writeRecord(plural, record), count.operation],
    result: record,
  }
}

/** Returns the decision that overwrites a stored record. */
export function partChange<P extends Part>(store: Records, plural: P, record: RecordOf<P>): Decision<RecordOf<P>> {
  const count = changeCount(store, plural, 0)
  return { compare: [count.compare], operations: [...writeRecord(plural, record), count.operation], result: record }
}

export function partRemoval<P extends Part>(store: Records, plural: P, records: readonly RecordOf<P>[]): Changes {
  const count = changeCount(store, plural, -records.length)
  const operations = records.flatMap((each) => deleteRecord(plural, each))
  return { compare: [count.compare], operations: records.length > 0 ? [...operations, count.operation] : [] }
}

/** Removes the record with this id. Errors: rule_not_found, route_not_found, name_not_found. */
export function removePart({ store, transactions }: ClusterContext, plural: Part, id: string) {
  return transactions.change([RULES_LOCK], () => ({
    ...partRemoval(store, plural, [existingRecord(store, plural, id)]),
    result: null,
  }))
}
