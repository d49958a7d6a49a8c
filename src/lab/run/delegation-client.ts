/**
 * The command of `ovl lab run` has neither the lab's namespaces nor, as a rule, the rights over them. An `ovl lab` in it
 * therefore delegates its work to the `lab run` process. It sends its three standard descriptors, a `DelegatedCommand`
 * as a line of JSON, and then a line for each signal that it gets. The answer is the exit status, as one byte.
 */
import { readFileSync, writeFileSync } from "node:fs"
import { OvlError, tryOr } from "../../base/errors.ts"
import { connectUnix, sendDescriptor } from "../../linux/net/descriptor-passing.ts"
import { nullOnErrno } from "../../linux/errno.ts"
import { parentOf } from "../../linux/process/process.ts"
import { readDatagrams } from "../../linux/runtime/readable.ts"
import { RUN_SOCKET_VARIABLE } from "../../base/lab-run-variables.ts"

export interface DelegatedCommand {
  argv: readonly string[]
  env: Record<string, string | undefined>
  cwd: string
}

export const STANDARD_DESCRIPTORS = [0, 1, 2]
export const DELEGATED_SIGNALS = ["SIGINT", "SIGTERM", "SIGHUP", "SIGQUIT", "SIGUSR1", "SIGUSR2", "SIGWINCH"] as const

/**
 * Returns the socket of the run whose command has started this process, or "" outside a run. Test runners such as tox
 * drop unknown variables, so the nearest ancestor that has the variable counts too. An empty value ends the search.
 */
export function findRunSocket(env: DelegatedCommand["env"]): string {
  const prefix = `${RUN_SOCKET_VARIABLE}=`
  let socket = env[RUN_SOCKET_VARIABLE]
  for (let pid = process.ppid; socket === undefined && pid > 0; pid = tryOr(null, () => parentOf(pid)) ?? 0) {
    const pairs = tryOr("", () => readFileSync(`/proc/${pid}/environ`, "latin1")).split("\0")
    socket = pairs.find((pair) => pair.startsWith(prefix))?.slice(prefix.length)
  }
  return socket ?? ""
}

/** Has `ovl lab run` execute the command, and resolves to its exit status. Errors: lab_run_unreachable. */
export async function delegate(socket: string, command: DelegatedCommand): Promise<number> {
  const connection = connectUnix(socket)
  const status = connection === null ? null : await exchange(connection, command)
  if (status !== null) return status
  throw new OvlError("lab_run_unreachable", "`lab run` has ended, or this process is not part of its command", {
    hint: `outside that command, set ${RUN_SOCKET_VARIABLE} to an empty value`,
  })
}

function exchange(connection: number, command: DelegatedCommand): Promise<number | null> {
  // The read below reports a closed connection.
  const unlessClosed = (send: () => void) => nullOnErrno(["EPIPE", "ECONNRESET"], send)
  const sendLine = (line: string) => unlessClosed(() => writeFileSync(connection, `${line}\n`))
  for (const signal of DELEGATED_SIGNALS) process.on(signal, () => sendLine(signal))
  for (const fd of STANDARD_DESCRIPTORS) unlessClosed(() => sendDescriptor(connection, fd))
  sendLine(JSON.stringify(command))
  return new Promise((resolve) => {
    readDatagrams(connection, { onDatagram: ([status]) => resolve(status ?? null), onFailed: () => resolve(null) })
  })
}
