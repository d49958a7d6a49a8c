import { runCommandLine } from "./command-line.ts"
import { systemRuntime } from "./io/system-runtime.ts"

/**
 * Runs the command line of this process. This file exists so that `main.ts` needs a single dynamic import for the
 * command line and its runtime.
 */
export function runProgram(argv: readonly string[]): Promise<number> {
  const env = systemRuntime.io.env as Record<string, string>
  const enterUserLabs = async (mayCreate: boolean) =>
    (await import("../lab/user/entry.ts")).enterUserLabs({ argv, env }, mayCreate)
  const limitMemory = async () => (await import("./daemon/limit-memory.ts")).limitMemory(argv, env)
  return runCommandLine(argv, { ...systemRuntime, enterUserLabs, limitMemory })
}
