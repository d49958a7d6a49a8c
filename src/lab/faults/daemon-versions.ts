/**
 * Checks that a lab's daemons can read its list of faults. The daemons maintain the faults, and a daemon of an older
 * version would drop a list that it cannot read.
 */
import { statSync } from "node:fs"
import { tryOr } from "../../base/errors.ts"
import { requireFeature } from "../../model/versions/features.ts"
import { findDaemon } from "../host/daemon.ts"
import { listHosts } from "../host/namespaces.ts"
import type { LabPaths } from "../paths.ts"
import { type Fault, faultText } from "./fault.ts"

/** Throws nodes_too_old if a fault has a network or a duration, and a daemon of the lab is too old for that. */
export function requireCurrentDaemons(paths: LabPaths, faults: readonly Fault[]): void {
  const newer = faults.find(({ network, durationMs }) => network !== undefined || durationMs !== undefined)
  if (newer === undefined) return
  const nodes = listHosts(paths).flatMap((name) => {
    const version = otherVersionOf(findDaemon(paths, name))
    return version === null ? [] : [[name, { name, version, state: "member" }] as const]
  })
  const hint = `create the lab again with this version: \`ovl lab down --name ${paths.lab}\` removes all that is in it; then \`ovl lab up\``
  requireFeature({ nodes: new Map(nodes) }, "link_faults", faultText(newer), hint)
}

/**
 * Returns a daemon's version by running its executable, since the daemon itself may hang. Returns null if the
 * executable is this program, or the daemon has ended.
 */
function otherVersionOf(pid: number | null): string | null {
  const program = `/proc/${pid}/exe`
  return tryOr(null, () => {
    const its = statSync(program)
    const own = statSync("/proc/self/exe")
    if (its.ino === own.ino && its.dev === own.dev) return null
    const { stdout } = Bun.spawnSync([program, "version", "--json"], { env: {} })
    return (JSON.parse(stdout.toString()) as { version: string }).version
  })
}
