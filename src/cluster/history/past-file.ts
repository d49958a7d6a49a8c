/** Computes the export file as of an earlier point, by taking back every later change from the present objects. */
import { OvlError } from "../../base/errors.ts"
import { forEachInSlices } from "../../linux/runtime/slices.ts"
import { type FileObject, fileObjects } from "../../model/file/export.ts"
import type { Point } from "../../model/history/change.ts"
import { foldName } from "../../model/names.ts"
import { exportedEntries } from "../apply/export.ts"
import type { ClusterContext } from "../context.ts"
import type { Answer, Params } from "../rpc/methods.ts"
import { type Gap, objectsOf, type StoredChange, tenantCreated } from "./change-log.ts"
import type { GapDetector } from "./gaps.ts"
import { type TenantHistory, tenantHistory } from "./tenant-history.ts"

/** The caller's clock may be this far ahead of the server's. */
const CLOCK_SKEW_MAX_MS = 60_000

/**
 * Returns the entries of a tenant's export file as of `at`. Errors: tenant_not_found, network_not_found,
 * change_not_found, history_missing.
 */
export async function exportAt(
  context: ClusterContext,
  gaps: GapDetector,
  { tenant, isAdministrator, at, networks }: Params<"exportAt">,
): Promise<Answer<"exportAt">> {
  const { store, clock } = context
  await store.barrier()
  const clusterState = tenantCreated(store, tenant) === undefined ? undefined : context.clusterState().of(tenant)
  const present = clusterState ? fileObjects(clusterState) : []
  const names = networks?.map((reference) => clusterState?.findNetwork(reference)?.name ?? reference)
  // If a tenant was removed and created again, only a change number can select the removed tenant; a time cannot.
  const removed = !isAdministrator ? "none" : typeof at === "number" ? "all" : "latest"
  const history = await tenantHistory(context, gaps, { tenant, removed })
  const later = changesAfter(history, at, clock.now())
  const objects = new Map<string, FileObject>()
  await forEachInSlices(present, (object) => objects.set(`${object.kind}/${object.id}`, object))
  await forEachInSlices(later.toReversed(), (change) => takeBack(objects, change), 1)
  const entries = await exportedEntries(objects.values(), names)
  const found = new Set(entries.map(([name]) => foldName(name)))
  const missing = names?.find((name) => !found.has(foldName(name)))
  if (missing !== undefined)
    throw new OvlError("network_not_found", `network ${missing}: did not exist ${pointText(at)}`, {
      hint: "`ovl history` lists the changes of all networks",
    })
  return { networks: entries }
}

function takeBack(objects: Map<string, FileObject>, change: StoredChange): void {
  for (const { kind, id, network, name, before } of objectsOf(change).reverse()) {
    if (before) objects.set(`${kind}/${id}`, { kind, id, network, name, entry: before })
    else objects.delete(`${kind}/${id}`)
  }
}

/**
 * Returns the changes that were made after `at`, a time or a change number, oldest first. Errors: change_not_found,
 * history_missing.
 */
function changesAfter(history: TenantHistory, at: Point, nowMs: number): StoredChange[] {
  const later = typeof at === "number" ? changesFromNumber(history, at) : changesAfterTime(history, at, nowMs)
  // `around` is the history's gap just before the first change after `at`. The `crossed` gaps lie between `at` and now.
  const [around, ...crossed] = [...later.map(({ gap }) => gap), history.gap]
  const isWithin = around && typeof at === "string" && Date.parse(at) < Date.parse(around.until)
  const gap = crossed.findLast((each) => each && !each.isNeutral) ?? (isWithin ? around : undefined)
  if (gap) throw missing(at, gapText(gap))
  return later
}

function changesFromNumber({ changes, last, begins }: TenantHistory, number: number): StoredChange[] {
  if (number < 1 || number > last) {
    const newest = changes.length > 0 ? `the newest is ${last}` : "the history has none"
    throw new OvlError("change_not_found", `change ${number}: not found; ${newest}`)
  }
  const index = changes.findIndex((change) => change.number === number)
  if (index >= 0) return changes.slice(index)
  throw missing(number, `the history begins ${changes[0] ? `with change ${changes[0].number}` : `at ${begins}`}`)
}

function changesAfterTime({ changes, begins }: TenantHistory, time: string, nowMs: number): StoredChange[] {
  const ms = Date.parse(time)
  if (ms < Date.parse(begins)) throw missing(time, `the history begins at ${begins}`)
  if (ms > nowMs + CLOCK_SKEW_MAX_MS) throw missing(time, `it is only ${new Date(nowMs).toISOString()} now`)
  const later = changes.filter((change) => Date.parse(change.time) > ms)
  if (later.length === 0 || later[0] === changes.at(-later.length)) return later
  throw missing(time, `a leader's clock went back after change ${later[0]!.number}, so name a change instead`)
}

function gapText({ since, until }: Gap): string {
  return `the history has a gap from ${since} to ${until}`
}

function pointText(at: Point): string {
  return typeof at === "number" ? `before change ${at}` : `at ${at}`
}

function missing(at: Point, why: string): OvlError {
  return new OvlError("history_missing", `the state ${pointText(at)} is not known: ${why}`)
}
