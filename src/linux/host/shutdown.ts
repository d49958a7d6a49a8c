import { tryOr } from "../../base/errors.ts"

/** Asks systemd whether the host is shutting down. Returns false without systemd, or without an answer in time. */
export function isShuttingDown(timeoutMs = 2_000): boolean {
  const ask = () => Bun.spawnSync(["systemctl", "is-system-running"], { timeout: timeoutMs }).stdout.toString()
  return tryOr("", ask).trim() === "stopping"
}
