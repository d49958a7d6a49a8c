/** The instances and checks of a node in the store, and the transaction that changes them. */
import { OvlError } from "../../base/errors.ts"
import { CHANGE_FULL_ENTRIES, type Counts, Entries, type EntriesReader } from "./entries.ts"
import { entryId, instanceChecksPrefix, entriesVersionKey, nodeChecksFolder } from "../../model/registry/keys.ts"
import { type CheckRecord, NODE_ENTRIES_MAX } from "../../model/registry/records.ts"
import { type RecordOf, recordsPrefix, resourceOf } from "../../model/resources.ts"
import type { Operation, Store } from "../../store/store.ts"
import type { ClusterContext } from "../context.ts"
import {
  decode,
  deleteRecord,
  encode,
  put,
  readRecord,
  readVersioned,
  recordsByIndex,
  remove,
  type Unchanged,
  writeRecord,
} from "../records.ts"
import { type Decision, noChange } from "../transactions.ts"

export const registryLock = (nodeId: string): string => `registry/${nodeId}`

interface EntriesVersion extends Counts {
  /** The node chooses a new version with each change, so that a call that arrives late cannot undo a later call. */
  version: string
}

/** The node that owns registry entries: its id in the registry, and the name that its sessions refer to. */
export interface Owner {
  id: string
  name: string
}

/** Reads a node's registry entries from the store. An instance is valid only within one turn of the event loop. */
export class StoredEntries implements EntriesReader {
  readonly counts: Counts
  readonly version: string
  readonly #store: Store
  readonly #owner: Owner
  readonly #unchanged: Unchanged

  constructor(store: Store, owner: Owner) {
    const { value, unchanged } = readVersioned<EntriesVersion>(store, entriesVersionKey(owner.id))
    this.counts = { instances: value?.instances ?? 0, checks: value?.checks ?? 0 }
    this.version = value?.version ?? ""
    this.#store = store
    this.#owner = owner
    this.#unchanged = unchanged
  }

  instance(id: string) {
    return this.#record("instances", id)?.service
  }

  check(id: string) {
    const record = this.#record("checks", id)
    return record && { check: record.check, run: record.run }
  }

  checkIdsOf(serviceId: string): string[] {
    const name = this.instance(serviceId)?.Service
    if (serviceId !== "" && name === undefined) return []
    const { id } = this.#owner
    const prefix = name === undefined ? nodeChecksFolder(id) : instanceChecksPrefix(name, id, serviceId)
    return Array.from(recordsByIndex(this.#store, "checks", prefix), ({ check }) => check.CheckID)
  }

  /**
   * Returns the transaction that writes the changed instances and checks in `draft`, whose base must be this object,
   * and that ends the sessions of the checks that are removed or become critical. If `version` is null, the node's
   * `EntriesVersion` is removed. Errors: registry_full, registration_not_found.
   */
  decide(draft: Entries, version: string | null): Decision<null> {
    const { id: nodeId, name } = this.#owner
    this.#checkGrowth(draft.counts)
    const operations: Operation[] = []
    const ended: string[] = []
    for (const [id, service] of draft.instances)
      operations.push(...this.#write("instances", id, service && { id: entryId(nodeId, id), nodeId, service }))
    for (const [id, spec] of draft.checks) {
      const serviceName = spec?.check.ServiceID ? draft.requireInstance(spec.check.ServiceID).Service : ""
      operations.push(...this.#write("checks", id, spec && { id: entryId(nodeId, id), nodeId, serviceName, ...spec }))
      if (this.check(id) && (spec === null || spec.check.Status === "critical")) ended.push(id)
    }
    if (ended.length > 0) operations.push({ op: "endSessions", node: name, checks: ended })
    const key = entriesVersionKey(nodeId)
    operations.push(version === null ? remove(key) : put(key, { ...draft.counts, version } satisfies EntriesVersion))
    return { compare: [this.#unchanged], operations, result: null }
  }

  #checkGrowth({ instances, checks }: Counts): void {
    if (Math.max(instances, checks) > NODE_ENTRIES_MAX)
      throw new OvlError("registry_full", `node ${this.#owner.name}: too many entries`)
  }

  #record<P extends "instances" | "checks">(plural: P, id: string): RecordOf<P> | undefined {
    return readRecord(this.#store, plural, entryId(this.#owner.id, id))
  }

  #write<P extends "instances" | "checks">(plural: P, id: string, record: RecordOf<P> | null): Operation[] {
    const before = this.#record(plural, id)
    if (!record) return before ? deleteRecord(plural, before) : []
    if (!before) return writeRecord(plural, record)
    // The index keys are rewritten with new flags, so that they count as changed and raise the index of their folders.
    const touch = { op: "put", value: encode(record.id), flags: BigInt(this.#store.revision) } as const
    const touches = resourceOf(plural).indexKeys(record)
    return [...writeRecord(plural, record, before), ...touches.map((key) => ({ ...touch, key }))]
  }
}

/**
 * Removes all registry entries of a node, in one commit unless they are many. `addLast` may add operations to the final
 * commit.
 */
export async function removeAllEntries(
  { store, transactions }: ClusterContext,
  owner: Owner,
  locks: string[] = [],
  addLast?: (decision: Decision<unknown>) => void,
): Promise<number> {
  for (;;) {
    const { result: isDone, revision } = await transactions.run([registryLock(owner.id), ...locks], () => {
      if (!store.get(entriesVersionKey(owner.id))) return noChange(true)
      const stored = new StoredEntries(store, owner)
      const draft = removalOfSome(store, owner, new Entries(stored))
      const isLast = !draft.isFull
      const decision = { ...stored.decide(draft, isLast ? null : stored.version), result: isLast }
      if (isLast) addLast?.(decision)
      return decision
    })
    if (isDone) return revision
  }
}

/**
 * Adds to the pending change `draft` as many removals of a node's instances and checks as one transaction takes. The
 * node's own checks go last: without them, the node's remaining instances could count as passing.
 */
function removalOfSome(store: Store, owner: Owner, draft: Entries): Entries {
  for (const plural of ["instances", "checks"] as const) {
    const prefix = recordsPrefix(plural) + entryId(owner.id, "")
    for (const entry of store.range(prefix, { limit: CHANGE_FULL_ENTRIES }).entries) {
      if (draft.isFull) return draft
      if (plural === "checks") draft.removeCheck(decode<CheckRecord>(entry).check.CheckID)
      else draft.removeInstance(decode<RecordOf<"instances">>(entry).service.ID)
    }
  }
  return draft
}
