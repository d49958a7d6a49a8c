/** Builds the request by which `ovl undo` takes a change back. It is applied like a file, in one transaction. */
import * as z from "zod"
import { OvlError } from "../../base/errors.ts"
import { networkEntry } from "../file/export.ts"
import { titleOf } from "../file/parts.ts"
import type { ClusterFile } from "../file/schema.ts"
import { type HistoryEntry, unexportedSchema } from "./change.ts"

/** What an undo has in place of a file's `name`. */
export const undoScopeSchema = z.strictObject({
  /** The ids of the objects that the undo may change or remove. */
  ids: z.array(z.string()),
  /** The fields that no file has, of each object that returns, by the object's title. */
  restored: z.record(z.string(), unexportedSchema),
})
export type UndoScope = z.infer<typeof undoScopeSchema>

/** `entries` is the history of one tenant. Errors: change_not_found, undo_refused. */
export function undoRequest(entries: readonly HistoryEntry[], change: number) {
  const chosen = entries.find((entry) => entry.change === change)
  if (!chosen) throw new OvlError("change_not_found", `change ${change}: not found`, { hint: "see `ovl history`" })
  if (chosen.undo === null)
    throw new OvlError("undo_refused", `change ${change} has no undo`, {
      hint: `\`ovl export --at ${change}\` prints the state before it: keep the part that you need, and apply that`,
    })
  // The changes of an interrupted command share their undo.
  const all = entries.flatMap((entry) => (entry.undo === chosen.undo ? entry.objects : []))
  // An object that the command has changed several times returns to the state before the first time.
  const objects = Array.from(Map.groupBy(all, titleOf).values(), (own) => ({ ...own.at(-1)!, before: own[0]!.before }))
  const networks: NonNullable<ClusterFile["networks"]> = {}
  for (const [name, own] of Map.groupBy(objects, ({ network }) => network)) {
    const former = own.flatMap(({ before, ...object }) => (before ? { ...object, entry: before } : []))
    const isNetwork = ({ kind }: { kind: string }) => kind === "network"
    // Without `secure: false`, a network would return with the cluster's default.
    if (former.some(isNetwork)) networks[name] = { secure: false, ...networkEntry(former) }
    else if (!own.some(isNetwork)) networks[name] = networkEntry(former)
  }
  const removed = objects.filter(({ action }) => action === "remove")
  const undo: UndoScope = {
    ids: objects.flatMap(({ id, after }) => (after ? id : [])),
    restored: Object.fromEntries(removed.map((object) => [titleOf(object), object.unexported ?? {}])),
  }
  return { networks, prune: true, undo }
}
