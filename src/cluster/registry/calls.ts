/** The server's side of `REGISTRY_METHODS`. */
import { asOvlError, OvlError } from "../../base/errors.ts"
import { randomHex } from "../../base/random.ts"
import { nodeNameKey } from "../../model/store/keys.ts"
import { Entries, type EntriesChange, registryFull } from "./entries.ts"
import { entryId, EXTERNALS_COUNT_KEY, externalId } from "../../model/registry/keys.ts"
import {
  type CheckRecord,
  type CheckSpec,
  EXTERNAL_NODES_MAX,
  type InstanceRecord,
} from "../../model/registry/records.ts"
import { recordKey, recordsPrefix } from "../../model/resources.ts"
import type { Store } from "../../store/store.ts"
import type { Cluster } from "../cluster.ts"
import type { ClusterContext } from "../context.ts"
import { notMember } from "../nodes/errors.ts"
import { nodeRecords } from "../nodes/node-records.ts"
import {
  decode,
  put,
  read,
  readRecord,
  recordByIndex,
  remove,
  unchangedKey,
  unchangedRecord,
  writeRecord,
} from "../records.ts"
import type { Answer, Params } from "../rpc/methods.ts"
import { type Decision, NO_CHANGE } from "../transactions.ts"
import type { REGISTRY_METHODS } from "./methods.ts"
import { type Owner, registryLock, removeAllEntries, StoredEntries } from "./stored-entries.ts"

/**
 * The limit on instances, and on checks, in one page. A page of the largest entries fills half of a frame between
 * nodes.
 */
const PAGE_MAX_ENTRIES = 100
const EXTERNALS_COUNT_LOCK = "registry-externals"

export function registryCalls(context: ClusterContext): Pick<Cluster, keyof typeof REGISTRY_METHODS> {
  const { store, transactions, random } = context
  const change = (nodeId: string, decide: () => Decision<null>) => transactions.change([registryLock(nodeId)], decide)
  return {
    listEntries: async (params) => {
      await store.barrier()
      return listEntries(store, params)
    },
    listStaleEntries: async (params) => listEntries(store, params),
    changeEntries: (params) =>
      orWithoutOutputs((stored) => {
        const checks: EntriesChange["checks"] = params.change.checks.map(([id, spec]) => [id, spec && stored(spec)])
        return change(params.nodeId, () => decideChange(store, { ...params, change: { ...params.change, checks } }))
      }),
    registerExternal: (params) => {
      const id = externalId(params.node.Node)
      const locks = [registryLock(id), ...(store.get(recordKey("externals", id)) ? [] : [EXTERNALS_COUNT_LOCK])]
      return orWithoutOutputs((stored) => {
        const checks = params.checks.map(stored)
        return transactions.change(locks, () => decideExternal(store, { ...params, checks }, randomHex(random, 16)))
      })
    },
    deregisterExternal: async ({ name, serviceId, checkId }) => {
      await store.barrier()
      const { owner } = externalNamed(store, name)
      if (serviceId === "" && checkId === "") {
        const removeNode = (decision: Decision<unknown>) => {
          decision.operations.push(remove(recordKey("externals", owner.id)))
          countExternals(store, decision, -1)
        }
        return { revision: await removeAllEntries(context, owner, [EXTERNALS_COUNT_LOCK], removeNode) }
      }
      return change(owner.id, () => {
        const stored = new StoredEntries(store, owner)
        const draft = new Entries(stored)
        if (serviceId !== "") draft.removeInstance(serviceId)
        if (checkId !== "") draft.removeCheck(checkId)
        return draft.isEmpty ? NO_CHANGE : stored.decide(draft, randomHex(random, 16))
      })
    },
  }
}

/**
 * Repeats a write that a full disk has refused without the outputs of its checks, so that their status still changes.
 * `write` passes each check through `stored`.
 */
function orWithoutOutputs<T>(write: (stored: (spec: CheckSpec) => CheckSpec) => Promise<T>): Promise<T> {
  return write((spec) => spec).catch((error) => {
    if (asOvlError(error).code !== "store_full") throw error
    return write((spec) => ({ ...spec, check: { ...spec.check, Output: "" } }))
  })
}

/** Returns one page of a node's registry entries. The instances come first, then the checks. */
function listEntries(store: Store, { nodeId, after }: Params<"listEntries">): Answer<"listEntries"> {
  const ofInstances = recordsPrefix("instances")
  const ofChecks = recordsPrefix("checks")
  const range = (prefix: string) => {
    const own = prefix + entryId(nodeId, "")
    return store.range(own, { after: after?.startsWith(own) ? after : undefined, limit: PAGE_MAX_ENTRIES })
  }
  const instances = after?.startsWith(ofChecks) ? undefined : range(ofInstances)
  const checks = instances?.more ? undefined : range(ofChecks)
  const last = (checks ?? instances)!
  const services = instances?.entries.map((entry) => decode<InstanceRecord>(entry).service) ?? []
  const records = checks?.entries.map((entry) => decode<CheckRecord>(entry)) ?? []
  return {
    page: {
      instances: services.map((service) => [service.ID, service]),
      checks: records.map(({ check, run }) => [check.CheckID, { check, run }]),
    },
    version: new StoredEntries(store, { id: nodeId, name: "" }).version,
    next: last.more ? last.entries.at(-1)!.key : null,
  }
}

function decideChange(store: Store, { nodeId, from, to, change }: Params<"changeEntries">): Decision<null> {
  const node = nodeRecords(store).get(nodeId)
  if (node?.state !== "member") throw notMember(node?.name ?? nodeId)
  const stored = new StoredEntries(store, node)
  if (stored.version === to) return NO_CHANGE
  if (stored.version !== from)
    throw new OvlError("registry_outdated", `node ${node.name}: its registrations differ from the stored ones`)
  const draft = new Entries(stored)
  draft.apply(change)
  const decision = stored.decide(draft, to)
  decision.compare.push(unchangedRecord(store, "nodes", nodeId))
  return decision
}

function decideExternal(store: Store, params: Params<"registerExternal">, version: string): Decision<null> {
  const { node, keepsNode, service, checks } = params
  const { owner, before, compare } = externalNamed(store, node.Node)
  const stored = new StoredEntries(store, owner)
  const draft = new Entries(stored)
  if (service) draft.putInstance(service)
  for (const check of checks) draft.putCheck(check)
  // The node keeps the spelling of its first registration, because its sessions refer to it by that name.
  const record = before && keepsNode ? before : { id: owner.id, node: { ...node, Node: owner.name } }
  if (draft.isEmpty && Bun.deepEquals(record, before)) return NO_CHANGE
  const decision = stored.decide(draft, version)
  decision.compare.push(...compare)
  decision.operations.push(...writeRecord("externals", record))
  if (!before) countExternals(store, decision, 1)
  return decision
}

/**
 * Extends the transaction so that it adds `added` to the stored count of the external nodes in Consul's catalog.
 * Errors: `registry_full`.
 */
function countExternals(store: Store, { compare, operations }: Decision<unknown>, added: 1 | -1): void {
  const key = EXTERNALS_COUNT_KEY
  const count = (read<number>(store, key) ?? 0) + added
  if (count > EXTERNAL_NODES_MAX) throw registryFull("the cluster", `${EXTERNAL_NODES_MAX} external nodes`)
  compare.push(unchangedKey(store, key))
  operations.push(count > 0 ? put(key, count) : remove(key))
}

/**
 * Looks up an external node of Consul's catalog by name. The returned `compare` holds while no node of the cluster
 * takes the name. Errors: `registration_invalid` for the name of a node of the cluster.
 */
function externalNamed(store: Store, name: string) {
  // The name is encoded because only ASCII is valid in this key. The name of a node of the cluster is ASCII already.
  const nameKey = nodeNameKey(encodeURIComponent(name.toWellFormed()))
  if (recordByIndex(store, "nodes", nameKey)?.state === "member") {
    const why = `node ${name} belongs to the cluster: use /v1/agent/ on that node`
    throw new OvlError("registration_invalid", why)
  }
  const before = readRecord(store, "externals", externalId(name))
  const owner: Owner = { id: externalId(name), name: before?.node.Node ?? name }
  return { owner, before, compare: [unchangedKey(store, nameKey)] }
}
