/** Creates and removes the records of resources that are made with `plainResource`. */
import type * as z from "zod"
import { OvlError } from "../base/errors.ts"
import { randomHex } from "../base/random.ts"
import { notFound } from "../model/lookup.ts"
import { type Plural, plurals, type RecordOf, recordKey, resourceOf } from "../model/resources.ts"
import { type ClusterContext, timestamp } from "./context.ts"
import { requireFeature } from "../model/features.ts"
import { NODES_LOCK } from "./transactions.ts"
import { nodeRecords } from "./nodes/node-records.ts"
import { absent, deleteRecord, put, readVersioned, versionedRecord, writeRecord } from "./records.ts"
import type { Answer, Params } from "./rpc/methods.ts"
import type { Records } from "./draft.ts"

/** Errors: nodes_too_old, record_exists, records_exhausted (conflict), params_invalid (usage). */
export async function createRecord(
  context: ClusterContext,
  params: Params<"createRecord">,
): Promise<Answer<"createRecord">> {
  const { store, transactions } = context
  const plural = plainPlural(params.resource)
  const { kind, since, spec: schema, plainMax } = resourceOf(plural)
  const spec = parseSpec(schema as z.ZodType<{ name: string }>, params.spec)
  const record = { id: randomHex(context.random, 64), ...spec, created: timestamp(context.clock) } as RecordOf<Plural>
  // Under this lock no older node joins between the check and the commit.
  const { revision } = await transactions.run([NODES_LOCK], () => {
    requireFeature({ nodes: nodeRecords(store) }, since!, `${kind} create`)
    const free = absent(plural, record)
    if (free.some(({ key }) => store.get(key))) throw recordExists(kind, spec.name)
    const count = changeCount(store, plural, 1)
    if (count.value > plainMax!) throw recordsExhausted(kind, `${plainMax} ${plural}`)
    const operations = [...writeRecord(plural, record), count.operation]
    return { compare: [...free, count.compare], operations, result: null }
  })
  return { record, revision }
}

/** Errors: record_not_found, params_invalid (usage). */
export async function removeRecord(
  { store, transactions }: ClusterContext,
  { resource, id }: Params<"removeRecord">,
): Promise<Answer<"removeRecord">> {
  const plural = plainPlural(resource)
  return transactions.change([NODES_LOCK], () => {
    const { value: record, modRevision } = versionedRecord(store, plural, id)
    if (!record) throw notFound(resourceOf(plural).kind, id)
    const count = changeCount(store, plural, -1)
    const operations = [...deleteRecord(plural, record), count.operation]
    return { compare: [{ key: recordKey(plural, id), modRevision }, count.compare], operations, result: null }
  })
}

/** The number of records has a key of its own, so that checking the limit does not read them all. */
export function changeCount(store: Records, plural: Plural, change: number) {
  const key = `ovl/counts/${plural}`
  const { value = 0, modRevision } = readVersioned<number>(store, key)
  return { value: value + change, compare: { key, modRevision }, operation: put(key, value + change) }
}

function plainPlural(name: string): Plural {
  const plural = plurals().find((each) => each === name && resourceOf(each).plainMax !== undefined)
  if (plural) return plural
  throw paramsInvalid(`resource ${name}: unknown to this server`)
}

function parseSpec<Spec>(schema: z.ZodType<Spec>, spec: unknown): Spec {
  const { data, error } = schema.safeParse(spec)
  if (error) throw paramsInvalid(`spec: ${error.issues[0]?.path.join(".")}: ${error.issues[0]?.message}`)
  return data
}

function paramsInvalid(message: string): OvlError {
  const hint = "check that both nodes run the same version: ovl node ls"
  return new OvlError("params_invalid", message, { hint })
}

export function recordExists(kind: string, name: string): OvlError {
  const hint = `names are unique without regard to case; choose another, or see ovl ${kind} ls`
  return new OvlError("record_exists", `${kind} ${name}: the name is taken`, { hint })
}

export function recordsExhausted(kind: string, limit: string, owner = "the cluster"): OvlError {
  const hint = `remove some with ovl ${kind} rm`
  return new OvlError("records_exhausted", `${owner} has ${limit}, which is the limit`, { hint })
}
