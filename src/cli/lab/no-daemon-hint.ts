/** Extends the hint of `no_daemon` if a lab is running: its daemons are reached through `ovl lab exec`. */
import { join } from "node:path"
import { asOvlError, OvlError } from "../../base/errors.ts"
import type { LabHosts } from "../../lab/list.ts"
import { DEFAULT_RUN_DIR } from "../../base/default-paths.ts"

/** Whether the error says that this host's own daemon, at the default socket, does not run. */
export function isOwnDaemonMissing(thrown: unknown, socket: string): thrown is OvlError {
  return thrown instanceof OvlError && thrown.code === "no_daemon" && socket === join(DEFAULT_RUN_DIR, "ovl.sock")
}

/**
 * Maps a failure to list the labs to `inside` on a lab host, where the failure is expected, and otherwise to no labs.
 */
export function labsUnknown(thrown: unknown): "inside" | [] {
  return asOvlError(thrown).code === "lab_inside" ? "inside" : []
}

/** Returns the error with a hint that names a command to reach a daemon of the running lab. */
export function withLabHint(thrown: OvlError, labs: readonly LabHosts[] | "inside"): OvlError {
  if (labs === "inside")
    return thrown.reworded({
      hint: "this is a lab host: `ovl lab up` with the lab's file, run outside the lab, starts its daemon again",
    })
  const up = labs.filter((lab) => lab.hosts.some((host) => host.daemon !== null))
  const [first] = up
  const host = first?.hosts.find((each) => each.daemon !== null)
  if (!first || !host) return thrown
  const name = up.length > 1 ? ` --name ${first.name}` : ""
  const inside = `\`ovl lab exec${name} ${host.name} -- ovl status\` asks a daemon of lab ${first.name}`
  return thrown.reworded({ hint: `${inside}; ${thrown.hint}` })
}
