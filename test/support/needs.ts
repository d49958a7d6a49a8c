/**
 * Tests that cannot run everywhere. Each is skipped with its reason at the end of its title; the runner prints the
 * reasons, and counts a test that is skipped without one as failed.
 */
import { describe, test } from "bun:test"

/** Why a test cannot run here; null if it can. */
export type Obstacle = string | null

export const isRoot = process.getuid?.() === 0
export const NOT_ROOT: Obstacle = isRoot ? null : "needs root"

export function notInstalled(...programs: string[]): Obstacle {
  const missing = programs.filter((program) => Bun.which(program) === null)
  return missing.length === 0 ? null : `not installed: ${missing.join(", ")}`
}

/** As `test`; skipped if there is an obstacle. */
export function testUnless(...obstacles: Obstacle[]) {
  const reason = obstacles.find((each) => each !== null)
  return (title: string, body: (() => void) | (() => Promise<unknown>), timeoutMs?: number): void =>
    reason === undefined ? test(title, body, timeoutMs) : test.skip(`${title} (skipped: ${reason})`, body)
}

/** As `describe`; if there is an obstacle, `body` still declares its tests, and all are skipped. */
export function describeUnless(...obstacles: Obstacle[]) {
  const reason = obstacles.find((each) => each !== null)
  return (title: string, body: () => void): void =>
    reason === undefined ? describe(title, body) : describe.skip(`${title} (skipped: ${reason})`, body)
}

export const describeAsRoot = describeUnless(NOT_ROOT)

/** Returns an obstacle unless an ordinary user may create namespaces and mount a sysfs in them. Call it as root. */
export function noUserNamespaces(): Obstacle {
  const probe = "setpriv --reuid=65534 --regid=65534 --clear-groups unshare -Urnm mount -t sysfs sysfs /sys"
  return isRoot && Bun.spawnSync(probe.split(" ")).success ? null : "needs root, and user namespaces for other users"
}
