/** The daemons of a lab keep its faults, and one of an older version would drop a list that it cannot read. */
import { statSync } from "node:fs"
import { tryOr } from "../../base/errors.ts"
import { requireFeature } from "../../model/features.ts"
import { findDaemon } from "../host/daemon.ts"
import { listHosts } from "../host/namespaces.ts"
import type { LabPaths } from "../paths.ts"
import { type Fault, faultText } from "./fault.ts"

/** Errors: nodes_too_old. */
export function requireCurrentDaemons(paths: LabPaths, faults: readonly Fault[]): void {
  const newer = faults.find(({ network, durationMs }) => network !== undefined || durationMs !== undefined)
  if (newer === undefined) return
  const nodes = listHosts(paths).flatMap((name) => {
    const version = otherVersionOf(findDaemon(paths, name))
    return version === null ? [] : [[name, { name, version, state: "member" }] as const]
  })
  const hint = `create the lab again with this version: \`ovl lab down --name ${paths.lab}\`, then \`ovl lab up\``
  requireFeature({ nodes: new Map(nodes) }, "link_faults", faultText(newer), hint)
}

/** Asks the daemon's program, since the daemon may hang. Null if it is this program, or has ended. */
function otherVersionOf(pid: number | null): string | null {
  const program = `/proc/${pid}/exe`
  return tryOr(null, () => {
    const [its, own] = [statSync(program), statSync("/proc/self/exe")]
    if (its.ino === own.ino && its.dev === own.dev) return null
    const { stdout } = Bun.spawnSync([program, "version", "--json"], { env: {} })
    return (JSON.parse(stdout.toString()) as { version: string }).version
  })
}
