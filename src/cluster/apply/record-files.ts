/** Records in an object which files list it, and what its origin has given to it. */
import { entryOfNetwork, entryOfService } from "../../model/file/entries.ts"
import { givenSettings } from "../../model/file/kept-settings.ts"
import type { Applied } from "../../model/file/origin.ts"
import type { Step } from "../../model/file/plan.ts"
import type { RecordOf } from "../../model/resources.ts"
import type { Transaction } from "../../store/store.ts"
import type { Draft } from "../draft.ts"
import { put, versionedRecord } from "../records.ts"

/**
 * Returns the change of the object's files. Call it after the step's other changes are in the uncommitted transaction
 * `draft`. Only a new origin is a change for the history, so nothing else sets `updated`.
 */
export function changeOfFiles(
  draft: Draft,
  step: Step,
  id: string,
  path: string | undefined,
  now: string,
): Transaction {
  const { kind, newOrigin, otherFiles, isOwn } = step
  const { value, unchanged } = versionedRecord(draft, `${kind}s`, id)
  const changed = {
    ...value,
    ...(otherFiles && { otherFiles: nonEmpty(otherFiles) }),
    ...(newOrigin && { origin: newOrigin, updated: now }),
    ...((isOwn || newOrigin) && { applied: appliedTo(value!, step, path) }),
  }
  if (Bun.deepEquals(changed, value)) return { operations: [] }
  return { compare: [unchanged], operations: [put(unchanged.key, changed)] }
}

function appliedTo(record: RecordOf<`${Step["kind"]}s`>, step: Step, path: string | undefined): Applied | undefined {
  const { kind, wanted, kept, isOwn } = step
  if (kind === "rule" && !wanted) return isOwn ? { isOnlyAdopted: true } : undefined
  if (kind === "rule") return path === undefined ? undefined : { path }
  const present = "subnets" in record ? entryOfNetwork(record) : "vips" in record ? entryOfService(record) : undefined
  return present && (wanted ? { path, settings: givenSettings(present, kept) } : { settings: {} })
}

export function nonEmpty(names: string[] | undefined): string[] | undefined {
  return names?.length ? names : undefined
}
