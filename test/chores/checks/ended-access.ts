/** The certificates of removed nodes, and those from before a rotation, get nothing from any server. */
import { peerCommand } from "../../support/authority.ts"
import { hasQuorum, isRunning, servers } from "../model.ts"
import type { Check } from "./check.ts"

/** The server refuses the certificate, or it is not one that the disk trusts. */
const REFUSALS = ["not_member", "wrong_recovery_epoch", "certificate_refused", "peer_wrong_cluster"]

export const endedAccess: Check = (site, model) => {
  const running = servers(model).filter(isRunning)
  const ended = site.identities.ended(model)
  if (!hasQuorum(model) || ended.length === 0) return []
  return running.flatMap(({ name }, at) => {
    // Each try starts a process, so after most steps the disks and servers take turns.
    const isTurn = at === model.now % running.length
    const isSuspect = [model.rotatedAt, model.restoredAt, model.membersChangedAt].includes(model.now)
    const tried = isSuspect ? ended : isTurn ? [ended[Math.floor(model.now / running.length) % ended.length]!] : []
    return tried.flatMap(({ file, what }) => {
      const outcome = site.cluster.outside.run(peerCommand(site.node(name), file, "read")).trim()
      if (REFUSALS.includes(outcome)) return []
      return [{ kind: "ended access", text: `${name} answers ${what}: ${outcome}`, isFinal: outcome === "read" }]
    })
  })
}
