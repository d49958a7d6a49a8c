import { existsSync, readlinkSync } from "node:fs"
import { tryOr } from "../../base/errors.ts"

/**
 * Returns the command line that starts this program again: the compiled binary, or a checkout in the same Bun. A daemon
 * must run it with `cwd: "/"`, because Bun refuses to start in a directory that was deleted.
 */
export function selfCommand(args: string[]): string[] {
  const compiled = compiledProgram()
  if (compiled === null) return [process.execPath, Bun.main, ...args]
  // A deleted executable, as of a removed package, can still be started while this process runs.
  return [existsSync(compiled) ? compiled : `/proc/${process.pid}/exe`, ...args]
}

/** Returns the path that the executable had when this process started, or null if ovl runs from its sources. */
export function compiledProgram(): string | null {
  return Bun.main.startsWith("/$bunfs/") ? process.execPath : null
}

/**
 * Returns false once the executable was replaced, moved or deleted (proc_pid_exe(5)). `selfCommand` may then start
 * another version.
 */
export function isOwnProgramInstalled(): boolean {
  return tryOr("", () => readlinkSync("/proc/self/exe")) === process.execPath
}
