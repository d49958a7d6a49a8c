/** Says what may keep nodes and WireGuard clients from following a server that is restored from a backup. */
import { X509Certificate } from "node:crypto"
import { CHECK_CLOCKS, CLOCK_SKEW_MAX_MS } from "../model/nodes/wall-clock.ts"
import type { BackupInfo } from "./contents.ts"
import { listOf } from "../base/name-list.ts"
import { describeClient } from "../model/wireguard/client-access.ts"
import { newProblem, type Problem, type WarningCode } from "../model/problem.ts"

/** A running cluster, with the fingerprint of its certificate authority if the node that was asked reports it. */
export interface RunningCluster {
  id: string
  authority?: string | undefined
}

/**
 * Returns warnings about what may keep the nodes from following a server that is restored from this backup. `now` is
 * this host's time in milliseconds since the epoch.
 */
export function backupProblems(
  info: Pick<BackupInfo, "cluster" | "time" | "authority" | "authorityPem" | "wireguardClients">,
  now: number,
  running?: RunningCluster,
): Problem[] {
  const { cluster, time, authority, authorityPem, wireguardClients } = info
  const problems: Problem[] = []
  const warn = (code: WarningCode, message: string, hint: string) => problems.push(newProblem(code, { message, hint }))
  const here = `this host's clock shows ${new Date(now).toISOString()}`
  if (time - now >= CLOCK_SKEW_MAX_MS)
    warn(
      "clock_skew",
      `the backup is dated ${new Date(time).toISOString()}, but ${here}: one of the clocks was wrong`,
      `${CHECK_CLOCKS}; restore only with a correct clock`,
    )
  const { validFromDate: from, validToDate: to } = new X509Certificate(authorityPem)
  if (now < from.getTime() || now > to.getTime())
    warn(
      "certificate_not_valid",
      `the backup's authority is valid from ${from.toISOString()} to ${to.toISOString()}, but ${here}: no node could connect`,
      "correct this host's clock; if it is right, restore, run `ovl authority rotate --without NODE` for all other nodes, and join them again",
    )
  if (running?.id === cluster.id && running.authority !== undefined && running.authority !== authority)
    warn(
      "backup_authority_replaced",
      "the backup has another authority than this node, as after `ovl authority rotate`: the nodes would not follow a server that is restored from it",
      "save a new backup: `ovl backup save FILE`",
    )
  const keyless = wireguardClients.filter((each) => !each.hasNodeKey).map((each) => describeClient(each, each.node))
  if (keyless.length > 0)
    warn(
      "wireguard_key_unsaved",
      `the backup lacks the node's key for these WireGuard clients, which need new files if its disk is lost: ${listOf(keyless)}`,
      "save a new backup while these nodes run: `ovl backup save FILE`",
    )
  return problems
}
