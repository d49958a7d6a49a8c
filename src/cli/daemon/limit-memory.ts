/** Gives a daemon the settings of `DAEMON_SWEEPS` and `DAEMON_MEMORY`, which Bun reads only at the start of a program. */
import { tryOr } from "../../base/errors.ts"
import { DAEMON_MEMORY, DAEMON_SWEEPS } from "../../base/runtime-memory.ts"
import { descriptorsOf } from "../../linux/process/descriptors.ts"
import { tryRestart } from "../../linux/process/exec.ts"
import { hasDataLimit, isOvercommitStrict } from "../../linux/host/overcommit.ts"
import { compiledProgram } from "../../linux/process/self-command.ts"

/** What Bun opens for itself. Other descriptors are the caller's, such as that of `--token-file <(...)`. */
const RUNTIME_FILES = /^(anon_inode:|\/proc\/|\/dev\/urandom$)/

/**
 * Starts the command again as the same process, with those variables that the caller has not set. It returns if none is
 * needed or if the restart fails, since a daemon also works with Bun's own settings.
 */
export function limitMemory(argv: readonly string[], env: Readonly<Record<string, string>>): void {
  const program = compiledProgram()
  if (program === null) return
  tryOr(undefined, () => {
    // Where mappings cost nothing, Bun's larger space for shapes is the safer one.
    const wanted = { ...DAEMON_SWEEPS, ...((isOvercommitStrict() || hasDataLimit()) && DAEMON_MEMORY) }
    if (Object.keys(wanted).every((name) => name in env)) return
    const kept = descriptorsOf("self").flatMap(({ fd, target }) => (RUNTIME_FILES.test(target) ? [] : [Number(fd)]))
    tryRestart(program, argv, { ...wanted, ...env }, kept)
  })
}
