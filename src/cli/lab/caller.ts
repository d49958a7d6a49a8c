/** Finds the user and the variables of the caller of `ovl lab run`, for its command. */
import { delimiter, dirname } from "node:path"
import type { CallersCommand } from "../../lab/run/run-command.ts"
import { ownIdsPrefix } from "../../lab/user/entry.ts"
import { isUserLab } from "../../lab/user/keeper-record.ts"
import { checkProgram, DEFAULT_PATH } from "../../linux/process/exec.ts"
import { userBeforeSudo, variablesOf } from "../sudo-user.ts"

type Variables = Record<string, string>

/** Matches a command line of `ovl lab run`. */
export const LAB_RUN = /\slab\s(.*\s)?run\s/s

/** Returns the command as its caller would run it. Throws `ExecError` if its program cannot be executed. */
export function callersCommand([program = "", ...args]: readonly string[], variables: Variables): CallersCommand {
  const env = { ...variables, PATH: pathWithOvl(variables.PATH || DEFAULT_PATH) }
  checkProgram(program, env.PATH)
  const command: CallersCommand = { argv: [program, ...args], env, umask: process.umask() }
  if (isUserLab()) return { ...command, argv: [...ownIdsPrefix(), ...command.argv] }
  const user = userBeforeSudo(env, LAB_RUN)
  return user ? { ...command, user, env: { ...env, ...variablesOf(user, env) } } : command
}

/** Appends this program's directory if the command would find no `ovl`. */
function pathWithOvl(path: string): string {
  return Bun.which("ovl", { PATH: path }) ? path : [path, dirname(process.execPath)].join(delimiter)
}
