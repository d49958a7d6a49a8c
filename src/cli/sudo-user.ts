/** The user who has started ovl through sudo. */
import { resolveUser, type UserFiles } from "../agent/workload/workload-user.ts"
import type { WorkloadUser } from "../model/workloads/workload.ts"

type Variables = Record<string, string>

/**
 * Returns the user of sudo, if the command line that sudo ran matches `ownCommand`. A shell of `sudo -i` and a
 * `sudo make` pass on sudo's variables too, but there the caller is root.
 */
export function userBeforeSudo(env: Variables, ownCommand: RegExp, files?: UserFiles): WorkloadUser | undefined {
  const { SUDO_UID: uid, SUDO_GID: gid, SUDO_USER: name, SUDO_COMMAND: command } = env
  if (!uid || uid === "0" || (command !== undefined && !ownCommand.test(command))) return undefined
  // A user of a directory service is not in /etc/passwd.
  const user = resolveUser(uid, files)
  return { ...user, name: user.name ?? name ?? null, gid: gid ? resolveUser(`${uid}:${gid}`, files).gid : user.gid }
}

/** Returns the user's values of the variables that sudo sets to root's. `sudo -E` keeps the user's own HOME. */
export function variablesOf({ uid, name, home }: WorkloadUser, { HOME }: Variables): Variables {
  const login = name ?? String(uid)
  return { USER: login, LOGNAME: login, HOME: HOME && HOME !== resolveUser("0").home ? HOME : home }
}
