/** `--secure-by-default` is a setting of the cluster: it holds whichever server leads, until it is switched off. */
import type { LocalNode } from "../agent/local-node.ts"
import type { Clock } from "../base/clock.ts"
import { asOvlError } from "../base/errors.ts"
import type { Log } from "../base/log.ts"
import { requireFeature } from "../cluster/features.ts"
import { nodesWithout } from "../model/features.ts"
import type { UndoStack } from "./undo-stack.ts"

const RETRY_MS = 1_000

/** Without a leader it continues in the background. Errors: nodes_too_old. */
export async function storeSecureDefault(
  enabled: boolean,
  { node, clock, log }: { node: Pick<LocalNode, "catalog" | "cluster">; clock: Clock; log: Log },
  undo: UndoStack,
): Promise<void> {
  if (enabled) requireFeature(node.catalog, "tunnel", "--secure-by-default")
  else if (nodesWithout(node.catalog.nodes.values(), "tunnel").length > 0) return
  let isStopped = false
  undo.add(() => {
    isStopped = true
  })
  const attempt = async (): Promise<void> => {
    const error = isStopped ? null : await node.cluster.setSecureByDefault({ enabled }).then(() => null, asOvlError)
    if (error?.kind === "unavailable") clock.after(RETRY_MS, () => void attempt())
    else if (error) log.error("cannot set --secure-by-default", { why: error.message })
  }
  await attempt()
}
