import { existsSync, readlinkSync } from "node:fs"
import { tryOr } from "../base/errors.ts"

/**
 * The command line that starts this program again: the compiled binary, or a checkout in the same Bun. A daemon must run it
 * with `cwd: "/"`: Bun refuses to start in a directory that was deleted.
 */
export function selfCommand(args: string[]): string[] {
  const compiled = compiledProgram()
  if (compiled === null) return [process.execPath, Bun.main, ...args]
  // A deleted executable, as of a removed package, can still be started while this process runs.
  return [existsSync(compiled) ? compiled : `/proc/${process.pid}/exe`, ...args]
}

/** Path of the executable at its start; null if ovl runs from its sources. */
export function compiledProgram(): string | null {
  return Bun.main.startsWith("/$bunfs/") ? process.execPath : null
}

/** False once the executable was replaced, moved or deleted: `selfCommand` may then start another version (proc_pid_exe(5)). */
export function isOwnProgramInstalled(): boolean {
  return tryOr("", () => readlinkSync("/proc/self/exe")) === process.execPath
}
