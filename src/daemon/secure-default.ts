/** `--secure-by-default` is a setting of the cluster: it holds whichever server leads, until a server switches it off. */
import type { LocalNode } from "../agent/local-node.ts"
import type { Clock } from "../base/clock.ts"
import { asOvlError } from "../base/errors.ts"
import type { Log } from "../base/log.ts"
import type { UndoStack } from "./undo-stack.ts"

const RETRY_MS = 2_000

/**
 * Never rejects: a server that failed to start could cost the quorum. Without a leader, or while a node of an older
 * version prevents the change, it is repeated in the background.
 */
export async function storeSecureDefault(
  enabled: boolean,
  { node, clock, log }: { node: Pick<LocalNode, "cluster" | "role">; clock: Clock; log: Log },
  undo: UndoStack,
): Promise<void> {
  if (!enabled && node.role === "client")
    return log.warn("--no-secure-by-default has no effect on a client", { hint: "start a server with this option" })
  let isStopped = false
  undo.add(() => {
    isStopped = true
  })
  const attempt = async (lastCode?: string): Promise<void> => {
    const error = isStopped ? null : await node.cluster.setSecureByDefault({ enabled }).then(() => null, asOvlError)
    if (error === null) return
    if (error.kind !== "unavailable" && error.code !== lastCode)
      log.error("secure-by-default is not changed yet, will retry", { why: error.message, hint: error.hint })
    clock.after(RETRY_MS, () => void attempt(error.code))
  }
  await attempt()
}
