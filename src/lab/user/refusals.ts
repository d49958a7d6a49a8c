/** The errors for what a lab cannot have without root. */
import { OvlError, tryOr } from "../../base/errors.ts"
import { readSysctl } from "../../kernel/sysctl.ts"

/** The settings with which Linux, Debian and Ubuntu forbid namespaces to ordinary users. */
const RESTRICTIONS = [
  { key: "user.max_user_namespaces", value: "0", effect: "user namespaces are switched off" },
  { key: "kernel.unprivileged_userns_clone", value: "0", effect: "user namespaces are switched off" },
  { key: "user.max_net_namespaces", value: "0", effect: "network namespaces are switched off" },
  { key: "kernel.apparmor_restrict_unprivileged_userns", value: "1", effect: "AppArmor restricts user namespaces" },
]

export const TUN_CLOSED = "this user cannot open /dev/net/tun"
export const NO_DELAY = `a link has delay or loss, but the kernel has no netem, and ${TUN_CLOSED}`

export function rootNeeded(cause: string): OvlError {
  return new OvlError("not_root", `${cause}: start the lab with sudo`)
}

/** Returns the error for namespaces that could not be set up. `failure` is the message of the step that failed. */
export function namespacesRefused(failure: string, read = readSysctl): OvlError {
  // A profile may exempt ovl from AppArmor's restriction, so a setting explains only a denial.
  const isDenial = /not permitted|permission denied|no space left/i.test(failure)
  const found = isDenial && RESTRICTIONS.find(({ key, value }) => tryOr(null, () => read(key)) === value)
  if (found) return rootNeeded(`${found.effect} on this machine (${found.key} is ${found.value})`)
  // ENOSPC of unshare(2) means a limit in /proc/sys/user, which may be that of an outer user namespace.
  const why = failure.includes("No space left") ? "a limit of `sysctl user` is reached" : failure
  return rootNeeded(`user namespaces are not usable on this machine (${why})`)
}
