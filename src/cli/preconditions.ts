/** Conditions of the caller's environment that commands check before they change anything. */
import { OvlError } from "../base/errors.ts"
import type { BaseContext } from "./context.ts"
import type { Io } from "./io/io.ts"
import { usageError } from "./usage-error.ts"

/**
 * Checks that the caller is root. `purpose` completes the message "root is needed", as in `to create namespaces`.
 * Errors: not_root.
 */
export function requireRoot(io: Io, command: string, purpose: string): void {
  if (io.isRoot) return
  throw new OvlError("not_root", `${command}: root is needed ${purpose}`, {
    hint: "run the command as root, or with sudo",
  })
}

/**
 * Refuses `-t` unless standard input is a terminal, because `-t` passes the caller's terminal to a command. Errors:
 * not_a_terminal.
 */
export function requireTerminal(io: Io, command: string, tty: boolean): void {
  if (!tty || io.stdinIsTerminal) return
  throw usageError(
    "not_a_terminal",
    `${command} -t: standard input is not a terminal`,
    "leave out -t; -i alone passes standard input on",
  )
}

/**
 * Checks that standard output can take the file of `ovl backup save -` or `ovl snapshot save -`: it must be neither a
 * terminal nor used by `--json`. Then makes its file private. Errors: stdout_taken (usage).
 */
export function takeStdout(context: BaseContext, what: "backup" | "snapshot"): void {
  const { io, settings } = context
  if (!io.stdoutIsTerminal && !settings.json) return context.makePrivate("stdout")
  throw new OvlError("stdout_taken", `${what} save -: standard output is used for the ${what}`, {
    hint: settings.json ? "leave out --json, or name a file" : "pipe it, or name a file",
  })
}
