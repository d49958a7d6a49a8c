/** Runs a child process as a shell runs its foreground command. */
import { constants as system } from "node:os"
import { ignoresHangup, kill } from "./process.ts"

export interface ForegroundSpawn {
  env: Record<string, string>
  stdin: "inherit" | "ignore"
  /**
   * With `terminal`, SIGINT and SIGQUIT are left to the terminal. With `child`, they are forwarded too. With `own group`,
   * the child gets a session of its own, so that a signal to this process group reaches the child's group only once.
   */
  signals: "terminal" | "child" | "own group"
}

/** Starts a child with this process's output. From then on, the signals that would end this process go to the child. */
export function spawnInForeground(argv: string[], { env, stdin, signals }: ForegroundSpawn): Bun.Subprocess {
  const detached = signals === "own group"
  // Under nohup(1) this process ignores SIGHUP. Bun resets the signals of a child, so a shell ignores the hangup again
  // for the command.
  const isImmune = ignoresHangup()
  const forward = (signal: NodeJS.Signals) => (detached ? kill(-child.pid, system.signals[signal]) : child.kill(signal))
  // On a terminal, ^C and ^\ reach the whole foreground process group, so they are not forwarded.
  const own: NodeJS.Signals[] = ["SIGINT", "SIGQUIT"]
  const passed: NodeJS.Signals[] = ["SIGTERM", "SIGUSR1", "SIGUSR2"]
  if (!isImmune) passed.push("SIGHUP")
  const ignore = () => {}
  for (const signal of own) process.on(signal, signals === "terminal" ? ignore : forward)
  for (const signal of passed) process.on(signal, forward)
  // The handlers come first, because the command may run, and its caller may react, before this process continues.
  const child = Bun.spawn(isImmune ? ["/bin/sh", "-c", 'trap "" HUP; exec "$@"', "sh", ...argv] : argv, {
    env,
    stdin,
    detached,
    stdout: "inherit",
    stderr: "inherit",
  })
  return child
}

/** The exit status as a shell reports it. */
export function exitStatusOf(child: Pick<Bun.Subprocess, "exitCode" | "signalCode">): number {
  if (child.signalCode === null) return child.exitCode ?? 255
  const signal = child.signalCode
  return 128 + (typeof signal === "number" ? signal : (system.signals[signal] ?? 0))
}
