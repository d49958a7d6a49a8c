/** Changes the command line that other users see of this process (proc_pid_cmdline(5)). */
import { closeSync, openSync, readFileSync, writeSync } from "node:fs"

/** The index of `arg_start` among the fields that follow the program's name (proc_pid_stat(5)). */
const ARG_START_FIELD = 45

/** Overwrites the arguments in this process's memory. `change` must keep the length. `process.argv` is a copy. */
export function rewriteCommandLine(change: (line: string) => string): void {
  const stat = readFileSync("/proc/self/stat", "latin1")
  const start = Number(stat.slice(stat.lastIndexOf(")") + 2).split(" ")[ARG_START_FIELD])
  const line = change(readFileSync("/proc/self/cmdline", "latin1"))
  const memory = openSync("/proc/self/mem", "r+")
  try {
    writeSync(memory, line, start, "latin1")
  } finally {
    closeSync(memory)
  }
}
