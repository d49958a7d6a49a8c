/** A node denies a name only when its catalog is current: another host may have created it a moment ago. */
import type { LocalNode } from "../agent/node-api.ts"
import { OvlError } from "../base/errors.ts"
import { isRecordNotFound } from "../model/lookup.ts"

/** Runs `handle`, and once more if it missed a record and the catalog has changed since. A miss must have no effect. */
export async function withCurrentCatalog<T>(
  node: Pick<LocalNode, "catalog" | "catchUp">,
  handle: () => Promise<T>,
): Promise<T> {
  const { revision } = node.catalog
  try {
    return await handle()
  } catch (error) {
    if (!(error instanceof OvlError && isRecordNotFound(error))) throw error
    const isCurrent = await node.catchUp()
    if (node.catalog.revision !== revision) return handle()
    if (isCurrent) throw error
    const hint = `no leader answers, so this node may lack recent changes; ${error.hint}`
    throw new OvlError(error.code, error.message, { kind: error.kind, hint })
  }
}
