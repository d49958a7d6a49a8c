/** Derives from a transaction's operations how the transaction changes the objects that have a history. */
import { forEachInSlices } from "../../linux/runtime/slices.ts"
import { fileObject, type FileRecord, isInFile, networkIdOf } from "../../model/file/export.ts"
import { type ObjectChange, unexportedSchema } from "../../model/history/change.ts"
import type { NetworkRecord } from "../../model/networks/network.ts"
import { type Plural, recordKey, type RecordOf } from "../../model/resources.ts"
import type { Operation, Store } from "../../store/store.ts"
import { nodeName } from "../nodes/nodes.ts"
import { decode } from "../records.ts"
import { lineOf } from "./change-log.ts"
import { pluralAt, versionOf } from "./gaps.ts"

export interface ChangedObjects {
  /** The content of the change: one line of JSON for each changed object. */
  lines: string[]
  /** The records before and after the change, from which the digest is updated. */
  records: FileRecord[]
}

/**
 * Returns the objects that the operations change, by tenant. Call it before the commit, while no other transaction can
 * change such objects.
 */
export async function changedObjects(store: Store, operations: Operation[]): Promise<Map<string, ChangedObjects>> {
  // Only the last operation on each key counts. A deleted key maps to undefined.
  const written = new Map<string, { value: Uint8Array } | undefined>()
  for (const each of operations) if ("key" in each) written.set(each.key, each.op === "put" ? each : undefined)
  const networks = new Map<string, NetworkRecord | undefined>()
  const networkOf = (id: string) =>
    networks.getOrInsertComputed(id, () => {
      const entry = written.get(recordKey("networks", id)) ?? store.get(recordKey("networks", id))
      return entry && decode<NetworkRecord>(entry)
    })
  const byTenant = new Map<string, ChangedObjects>()
  await forEachInSlices(written, ([key, entry]) => {
    const plural = pluralAt(key)
    if (plural === undefined) return
    const before = recordIn(plural, store.get(key))
    const after = recordIn(plural, entry)
    const records = [before, after].filter((each) => each !== undefined)
    const network = records[0] && networkOf(networkIdOf(records[0].record))
    const object = network && objectChange(store, network.name, before, after)
    if (!network || !object) return
    const changed = byTenant.getOrInsertComputed(network.tenant, () => ({ lines: [], records: [] }))
    changed.lines.push(lineOf(object))
    changed.records.push(...records)
  })
  return byTenant
}

function recordIn(plural: Plural, entry: { value: Uint8Array } | undefined): FileRecord | undefined {
  const found = entry && { plural, record: decode<RecordOf<Plural>>(entry) }
  return found && isInFile(found) ? found : undefined
}

/**
 * Describes the change of one object. Returns undefined for a write that no user has asked for, such as the next stage
 * of a service.
 */
function objectChange(
  store: Store,
  network: string,
  before: FileRecord | undefined,
  after: FileRecord | undefined,
): ObjectChange | undefined {
  const [old, current] = [before, after].map((each) => each && fileObject(each, network, (id) => nodeName(store, id)))
  const { kind, id, name } = (current ?? old)!
  const object = { kind, id, network, name, before: old?.entry ?? null, after: current?.entry ?? null }
  if (!before) return { action: "create", ...object }
  if (!after) return { action: "remove", ...object, unexported: unexportedSchema.parse(before.record) }
  const adoptedBy = originOf(before) === originOf(after) ? undefined : originOf(after)
  const isSame = versionOf(before) === versionOf(after) && Bun.deepEquals(object.before, object.after)
  return isSame && adoptedBy === undefined ? undefined : { action: "update", ...object, adoptedBy }
}

function originOf({ record }: FileRecord): string | undefined {
  return "origin" in record ? record.origin : undefined
}
