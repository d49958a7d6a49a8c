/** `--secure-by-default` is a setting of the cluster: it holds whichever server leads, until a server switches it off. */
import type { Component } from "../agent/components.ts"
import type { LocalMember } from "../agent/services.ts"
import type { Clock } from "../base/clock.ts"
import { asOvlError } from "../base/errors.ts"
import type { Log } from "../base/log.ts"

const RETRY_MS = 2_000

/**
 * The start never fails: a server that failed to start could cost the quorum. Without a leader, or while a node of an older
 * version prevents the change, it is repeated in the background.
 */
export function secureDefault(enabled: boolean, node: LocalMember, clock: Clock, log: Log): Component {
  let isStopped = false
  const attempt = async (lastCode?: string): Promise<void> => {
    const error = isStopped ? null : await node.cluster.setSecureByDefault({ enabled }).then(() => null, asOvlError)
    if (error === null) return
    if (error.kind !== "unavailable" && error.code !== lastCode)
      log.error("secure-by-default is not changed yet, will retry", { why: error.message, hint: error.hint })
    clock.after(RETRY_MS, () => void attempt(error.code))
  }
  return {
    start: () =>
      !enabled && node.role === "client"
        ? log.warn("--no-secure-by-default has no effect on a client", { hint: "start a server with this option" })
        : attempt(),
    close: () => {
      isStopped = true
    },
  }
}
