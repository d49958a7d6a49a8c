/** Looks a name up as a workload's programs do: through the C library, which may ask other sources than DNS. */
import { existsSync, realpathSync } from "node:fs"
import { tryOr } from "../../base/errors.ts"
import { asksDnsFirst } from "../../dns/nsswitch-conf.ts"
import type { EnterSpec } from "../../model/workloads/workload.ts"
import { readTextIfExists } from "../../linux/files/atomic-files.ts"
import { enterCommand } from "./enter.ts"
import { NSCD_DIRECTORY, NSSWITCH_CONF } from "./etc-mounts.ts"

const LOOKUP_TIMEOUT_MS = 5_000
/** The exit status of getent(1) for a name that it has not found. */
const NOT_FOUND = 2
const NOBODY = { uid: 65_534, gid: 65_534, groups: [], name: null, home: "/" }

/**
 * Returns false if the C library in the workload does not find the name, which the workload's name server must have.
 * A process is started only if the library may ask something else first. That also restores the workload's mounts.
 */
export async function libraryFinds(enter: EnterSpec, name: string): Promise<boolean> {
  if (enter.pid === null || !hasOtherSource(enter.pid)) return true
  // The final dot keeps /etc/hosts from answering.
  const command = ["getent", "hosts", `${name}.`]
  const unconfined = { ...enter, env: [], cgroups: [], workdir: "/", user: NOBODY }
  const { argv, env } = enterCommand({ enter: unconfined, command, cwd: "/" })
  const child = Bun.spawn(argv, {
    env,
    cwd: "/",
    stdio: ["ignore", "ignore", "ignore"],
    timeout: LOOKUP_TIMEOUT_MS,
    killSignal: "SIGKILL",
  })
  return (await child.exited) !== NOT_FOUND && child.signalCode === null
}

function hasOtherSource(pid: number): boolean {
  const root = `/proc/${pid}/root`
  // Below /proc/PID/root, an absolute link such as authselect's would lead back to the host's file.
  const path = tryOr(NSSWITCH_CONF, () => realpathSync(NSSWITCH_CONF))
  return existsSync(`${root}${NSCD_DIRECTORY}/socket`) || !asksDnsFirst(readTextIfExists(root + path) ?? "")
}
