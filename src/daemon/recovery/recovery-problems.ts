/** The problems that `status` shows when a recovered server and a server left out of the recovery have connected. */
import { rejoinHint } from "../../agent/status/server-problems.ts"
import { daemonAction } from "../../linux/host/installed-service.ts"
import { isSuperseded, type Recovery, type RecoveryHistory } from "../../model/store/recovery.ts"
import type { MetServer } from "../../transport/peer.ts"
import { newProblem, type Problem } from "../../model/problem.ts"

const CHOOSE_A_SIDE =
  "choose the side that continues, and run `ovl token create --role server` there; on each server of the other side: `ovl install join SERVER --server --token-file FILE`, which keeps its workloads and gives up the other changes of its side"
const replacedHint = () =>
  `a backup was restored there as this node; if this host has changes that you need, save a backup here with --stale; then ${daemonAction("stop")}`

export function supersededProblem({ nodeId, name, address }: Recovery, selfId: string): Problem {
  return newProblem("server_superseded", {
    message: `this server has stopped serving: the cluster was recovered without it on ${name} (${address}); its data and its workloads stay`,
    hint: nodeId === selfId ? replacedHint() : rejoinHint({ tokenOn: name, joinOn: "this host", address }),
  })
}

export function besideRestoreProblem(name: string, address: string): Problem {
  return newProblem("former_server", {
    message: `former server ${name} runs at ${address} beside this restored copy, and may serve a second cluster`,
    hint: `stop the daemon at that address; if this restore is only a trial, ${daemonAction("stop")} here instead, because client nodes follow it when they lose their leader`,
  })
}

export function otherAuthorityProblem(name: string, address: string): Problem {
  return newProblem("former_server", {
    message: `former server ${name} runs at ${address} with another certificate authority, so it cannot learn of the recovery, and may serve a second cluster`,
    hint: `stop the daemon on ${name}`,
  })
}

/**
 * Returns the problem that a serving server reports about `other`, a server with a different recovery history. `own`
 * and `address` are this server's history and `HOST:PORT`.
 */
export function otherSideProblem(other: MetServer, own: RecoveryHistory, address: string): Problem {
  const { name } = other.identity
  const state = isSuperseded(other) ? "stopped serving" : other.hasLeader ? null : "has no leader"
  if (state !== null)
    return newProblem("former_server", {
      message: `former server ${name} has returned and ${state}; its workloads are cut off from this cluster`,
      hint: rejoinHint({ tokenOn: "this host", joinOn: name, address }),
    })
  const isKnownThere = ({ epoch, nodeId }: Recovery) =>
    other.recoveries.some((each) => each.epoch === epoch && each.nodeId === nodeId)
  if (other.recoveryEpoch > own.recoveryEpoch && own.recoveries.every(isKnownThere))
    return newProblem("former_server", {
      message: `server ${name}, which has no vote in this cluster, serves a recovered copy of it`,
      hint: CHOOSE_A_SIDE,
    })
  const cause = other.recoveryEpoch < own.recoveryEpoch ? "has not followed the recovery" : "was recovered separately"
  return newProblem("cluster_split", {
    message: `server ${name} ${cause}, and runs as a second cluster that gives out the same addresses and locks`,
    hint: CHOOSE_A_SIDE,
  })
}
