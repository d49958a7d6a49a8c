/** Finds the user and the variables of the caller of `ovl lab run`, for its command. */
import { delimiter, dirname } from "node:path"
import { resolveUser, type UserFiles } from "../../agent/workload/workload-user.ts"
import type { CallersCommand } from "../../lab/run/run-command.ts"
import { ownIdsPrefix } from "../../lab/user/entry.ts"
import { isUserLab } from "../../lab/user/keeper-record.ts"
import { checkProgram, DEFAULT_PATH } from "../../linux/exec.ts"
import type { WorkloadUser } from "../../model/workloads/workload.ts"

type Variables = Record<string, string>

/** Returns the command as its caller would run it. Throws `ExecError` if its program cannot be executed. */
export function callersCommand([program = "", ...args]: readonly string[], variables: Variables): CallersCommand {
  const env = { ...variables, PATH: pathWithOvl(variables.PATH || DEFAULT_PATH) }
  checkProgram(program, env.PATH)
  const command: CallersCommand = { argv: [program, ...args], env, umask: process.umask() }
  if (isUserLab()) return { ...command, argv: [...ownIdsPrefix(), ...command.argv] }
  const user = userBeforeSudo(env)
  return user ? { ...command, user, env: { ...env, ...variablesOf(user, env) } } : command
}

/** Appends this program's directory if the command would find no `ovl`. */
function pathWithOvl(path: string): string {
  return Bun.which("ovl", { PATH: path }) ? path : [path, dirname(process.execPath)].join(delimiter)
}

/**
 * Returns the user of `sudo ovl lab run`. A shell of `sudo -i` and a `sudo make` pass on sudo's variables too, but there
 * the caller is root.
 */
export function userBeforeSudo(env: Variables, files?: UserFiles): WorkloadUser | undefined {
  const { SUDO_UID: uid, SUDO_GID: gid, SUDO_USER: name, SUDO_COMMAND: command } = env
  if (!uid || uid === "0" || (command !== undefined && !/\slab\s(.*\s)?run\s/s.test(command))) return undefined
  // A user of a directory service is not in /etc/passwd.
  const user = resolveUser(uid, files)
  return { ...user, name: user.name ?? name ?? null, gid: gid ? resolveUser(`${uid}:${gid}`, files).gid : user.gid }
}

/** Returns the user's values of the variables that sudo sets to root's. `sudo -E` keeps the user's own HOME. */
function variablesOf({ uid, name, home }: WorkloadUser, { HOME }: Variables): Variables {
  const login = name ?? String(uid)
  return { USER: login, LOGNAME: login, HOME: HOME && HOME !== resolveUser("0").home ? HOME : home }
}
