/** Signals and uncaught errors of the daemon's process. Each function returns the one that removes its handlers. */
import { fstatSync } from "node:fs"
import { AssertionError } from "../base/assert.ts"
import type { Log } from "../base/log.ts"

/** EX_SOFTWARE of sysexits(3): a service manager restarts the daemon. */
const INTERNAL_ERROR_STATUS = 70
const STDERR = 2

export function handleStopSignals(stop: () => void): () => void {
  const signals = ["SIGTERM", "SIGINT"] as const
  for (const signal of signals) process.on(signal, stop)
  // Rotation scripts send SIGHUP. systemd counts an end by it as clean, and would not restart the service.
  const ignore = () => {}
  const mayBeTerminal = fstatSync(STDERR).isCharacterDevice()
  if (!mayBeTerminal) process.on("SIGHUP", ignore)
  return () => {
    process.off("SIGHUP", ignore)
    for (const signal of signals) process.off(signal, stop)
  }
}

/**
 * Logs uncaught errors. The daemon continues, so that an error in one request does not end the others; only a failed
 * assertion stops it, because its state may be wrong. The data plane works without the daemon.
 */
export function handleUncaughtErrors(log: Log, stop: (status: number) => void): () => void {
  const handle = (thrown: unknown) => {
    log.error("internal error", { why: thrown instanceof Error ? (thrown.stack ?? thrown.message) : String(thrown) })
    if (thrown instanceof AssertionError) stop(INTERNAL_ERROR_STATUS)
  }
  const kinds = ["uncaughtException", "unhandledRejection"] as const
  for (const kind of kinds) process.on(kind, handle)
  return () => {
    for (const kind of kinds) process.off(kind, handle)
  }
}
