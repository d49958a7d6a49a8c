/** systemd, controlled by its own programs such as `systemctl`. Most containers run without it. */
import { existsSync, readFileSync } from "node:fs"
import type { Io } from "../io/io.ts"
import { UNIT_NAME } from "../../linux/host/installed-service.ts"
import { planNetworkdReload, readNetworkdFiles } from "./networkd-reload.ts"
import { LINK_PATH, NETWORK_MANAGER_PATH, NETWORKD_PATH } from "./unit-files.ts"

export interface Systemd {
  /** Whether systemd is the init process of this host: only then /run/systemd/system exists (sd_booted(3)). */
  readonly runs: boolean
  /** Runs one of systemd's programs and resolves to its exit status; 127 if the program is not installed. */
  call(...words: string[]): Promise<number>
}

export function systemdOf(io: Io, runs = existsSync("/run/systemd/system")): Systemd {
  return { runs, call: (...words) => io.runProgram(words, new Uint8Array(), {}) }
}

export async function isActive(systemd: Systemd, unit = UNIT_NAME): Promise<boolean> {
  return (await systemd.call("systemctl", "--quiet", "is-active", unit)) === 0
}

/** Services that read the installed files, and the command that reloads each. */
const READERS: { path: string; unit: string; reload: string[] }[] = [
  { path: NETWORKD_PATH, unit: "systemd-networkd.service", reload: ["networkctl", "reload"] },
  { path: LINK_PATH, unit: "systemd-udevd.service", reload: ["udevadm", "control", "--reload"] },
  // A reload of the unit would also rewrite /etc/resolv.conf, and restart NetworkManager's DNS plugin.
  { path: NETWORK_MANAGER_PATH, unit: "NetworkManager.service", reload: ["nmcli", "general", "reload", "conf"] },
]

/**
 * Reloads the running services that read a written file, unless that would change other programs' links. Call it before
 * `systemctl daemon-reload`. Resolves to notices about the other services, which read the files at their next start.
 */
export async function reloadServices(
  systemd: Systemd,
  written: readonly string[] = READERS.map(({ path }) => path),
  networkdFiles = readNetworkdFiles,
): Promise<string[]> {
  const notices: string[] = []
  for (const { path, unit, reload } of READERS) {
    if (!written.includes(path) || !(await isActive(systemd, unit))) continue
    const { reloads, notice } = path === NETWORKD_PATH ? planNetworkdReload(networkdFiles()) : { reloads: true }
    if (notice) notices.push(notice)
    if (reloads && (await systemd.call(...reload)) !== 0) notices.push(`${unit} could not be reloaded`)
  }
  return notices
}

/** Reloads the services for the script of the deb or the rpm, which has written their files. */
export async function reloadAfterPackage(io: Io): Promise<number> {
  for (const notice of await reloadServices(systemdOf(io))) io.stderr(`ovl: ${notice}\n`)
  return 0
}

/** Whether this process runs in ovl's systemd unit. `controlGroups` is the text of /proc/self/cgroup (cgroups(7)). */
export function runsInUnit(controlGroups = readFileSync("/proc/self/cgroup", "utf8")): boolean {
  return controlGroups.split("\n").some((line) => line.endsWith(`/${UNIT_NAME}`))
}

/**
 * Disables ovl's unit after `ovl leave`, because at the next boot the service would fail without a token or create a
 * new cluster. Does nothing unless the unit started this daemon. Returns whether the unit was disabled.
 */
export async function disableOwnUnit(
  systemd: Systemd,
  controlGroups = readFileSync("/proc/self/cgroup", "utf8"),
): Promise<boolean> {
  if (!systemd.runs || !runsInUnit(controlGroups)) return false
  return (await systemd.call("systemctl", "--quiet", "disable", UNIT_NAME)) === 0
}
