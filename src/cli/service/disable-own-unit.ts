import { readFileSync } from "node:fs"
import type { Systemd } from "./systemd.ts"
import { UNIT_NAME } from "./unit-files.ts"

/**
 * After `ovl leave`: keeps the service from starting at the next boot, where it would fail without a token or create a
 * new cluster. Only for a daemon that the unit started, which its control group shows; `controlGroups` is the text of
 * /proc/self/cgroup (cgroups(7)). Returns whether the unit was disabled.
 */
export async function disableOwnUnit(
  systemd: Systemd,
  controlGroups = readFileSync("/proc/self/cgroup", "utf8"),
): Promise<boolean> {
  const isOwn = controlGroups.split("\n").some((line) => line.endsWith(`/${UNIT_NAME}`))
  if (!systemd.runs || !isOwn) return false
  return (await systemd.call("systemctl", "--quiet", "disable", UNIT_NAME)) === 0
}
