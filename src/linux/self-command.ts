import { readlinkSync } from "node:fs"
import { tryOr } from "../base/errors.ts"

/**
 * The command line that starts this program again: the compiled binary, or a checkout in the same Bun. A daemon must run it
 * with `cwd: "/"`: Bun refuses to start in a directory that was deleted.
 */
export function selfCommand(args: string[]): string[] {
  const compiled = Bun.main.startsWith("/$bunfs/")
  return compiled ? [process.execPath, ...args] : [process.execPath, Bun.main, ...args]
}

/** False once the executable was replaced, moved or deleted: `selfCommand` may then start another version (proc_pid_exe(5)). */
export function isOwnProgramInstalled(): boolean {
  return tryOr("", () => readlinkSync("/proc/self/exe")) === process.execPath
}
