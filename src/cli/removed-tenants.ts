/** Implements `tenant rm`: lists the objects that are removed with the tenants, and removes the tenants. */
import { asOvlError, type OvlError } from "../base/errors.ts"
import type { BaseContext } from "./context.ts"
import { announceEnd } from "./ended-objects.ts"
import { forEachName } from "./for-each-name.ts"
import { pointToUndo } from "./undo-notice.ts"

/** Removes the tenants, and resolves to the exit status. A dry run reports the names that the removal would refuse. */
export async function removeTenants(
  context: BaseContext,
  names: readonly string[],
  { force, dryRun }: { force: boolean; dryRun: boolean },
): Promise<number> {
  const client = await context.client()
  const objects: string[][] = []
  const refusals: OvlError[] = []
  for (const name of dryRun || force ? names : [])
    try {
      objects.push((await client.removal("tenants", name, { force })).ends)
    } catch (thrown) {
      refusals.push(asOvlError(thrown))
    }
  const isAllRefused = dryRun && objects.length === 0
  if (!isAllRefused && announceEnd(context, dryRun, objects.flat())) {
    const status = await forEachName(context, names, (name) => client.remove("tenants", name, { force }))
    return force ? pointToUndo(context, status, "ovl history --all-tenants") : status
  }
  return context.reportErrors(refusals)
}
