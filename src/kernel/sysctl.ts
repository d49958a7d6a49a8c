/**
 * Reads and writes the sysctls of a network namespace through /proc/sys/net, which shows the namespace of the reading
 * thread. (`/sys` shows the namespace in which it was mounted.)
 */
import { closeSync, openSync, readdirSync, readSync, writeFileSync } from "node:fs"
import { OvlError } from "../base/errors.ts"
import { nullOnErrno } from "../linux/errno.ts"
import { within, withNamespace } from "../linux/namespaces.ts"
import { deviceSysctl, HOST_NAMESPACE, type NamespacePath } from "../model/kernel/dataplane.ts"
import { HALF_CLOSED_TIMEOUT } from "../model/kernel/half-closed.ts"
import type { NetlinkSocket } from "../netlink/index.ts"
import { ALL_IPV6_FORWARDING, devicesWithIpv6, isIpv6ForwardingShared } from "./forwarding-users.ts"
import type { SavedHostState } from "./saved-host-state.ts"

/** `net.ipv4.conf.eth0/100.forwarding` is /proc/sys/net/ipv4/conf/eth0.100/forwarding, as in sysctl(8). */
export function sysctlPath(key: string): string {
  return `/proc/sys/${key.replace(/[./]/g, (separator) => (separator === "." ? "/" : "."))}`
}

/**
 * The read buffer, which is longer than any number but small: the kernel allocates and clears as much as a read asks
 * for, which is 256 KiB with `readFileSync`.
 */
const valueBytes = Buffer.alloc(64)

/** Reads an open sysctl from offset 0, so that the same descriptor can be read repeatedly. */
export function readSysctlValue(fd: number): string {
  return valueBytes.toString("latin1", 0, readSync(fd, valueBytes, 0, valueBytes.length, 0)).trim()
}

/**
 * Returns a sysctl's value, or null if the kernel has no such key because the device is gone or IPv6 is compiled out.
 */
export function readSysctl(key: string): string | null {
  return nullOnErrno(["ENOENT", "ENOTDIR", "EISDIR"], () => {
    const fd = openSync(sysctlPath(key), "r")
    try {
      return readSysctlValue(fd)
    } finally {
      closeSync(fd)
    }
  })
}

/**
 * Writes a value in a namespace unless it is set already. With `remembered`, the old value is saved first. Missing IPv6
 * keys are ignored: a kernel without IPv6 has nothing to switch off. Errors: `sysctl_failed`.
 */
export function writeSysctl(ns: NamespacePath, key: string, value: string, remembered: SavedHostState | null): void {
  within(ns, () => {
    const before = readSysctl(key)
    if (before === value) return
    if (before === null) {
      if (key.startsWith("net.ipv6.")) return
      throw new OvlError("sysctl_failed", `sysctl -w ${key}=${value}: no such key`)
    }
    remembered?.update((facts) => {
      if (key === ALL_IPV6_FORWARDING && !(key in facts.sysctls)) facts.ipv6Devices = devicesWithIpv6()
      facts.sysctls[key] ??= before
      if (key === ALL_IPV6_FORWARDING) for (const each of ipv6Routers(before)) facts.sysctls[each] ??= "1"
    })
    try {
      writeFileSync(sysctlPath(key), value)
    } catch (error) {
      throw new OvlError("sysctl_failed", `sysctl -w ${key}=${value}: ${(error as Error).message}`, {
        hint: "/proc/sys must be writable: in a container, run it privileged",
        cause: error,
      })
    }
  })
}

/**
 * Returns the IPv6 forwarding keys of the devices that forward although the host does not (`all` is "0"). Writing the
 * host's key overwrites them, so they must be restored with it.
 */
function ipv6Routers(all: string): string[] {
  if (all !== "0") return []
  const keys = readdirSync("/proc/sys/net/ipv6/conf").map((name) => deviceSysctl(6, name, "forwarding"))
  return keys.filter((key) => readSysctl(key) === "1")
}

/**
 * Restores the saved sysctls, except where another program now needs forwarding. If the whole host forwards IPv4, the
 * keys of single devices stay on. If IPv6 forwarding is shared, it stays on with the `accept_ra` that it requires.
 * Returns a line for each key that was written.
 */
export function restoreSysctls(host: NetlinkSocket, remembered: SavedHostState): string[] {
  const { sysctls } = remembered.read()
  if (Object.keys(sysctls).length === 0) return []
  const restored: string[] = []
  const hostForwards = readSysctl("net.ipv4.ip_forward") === "1"
  const keepsIpv6 = readSysctl(ALL_IPV6_FORWARDING) === "1" && isIpv6ForwardingShared(host, remembered.read())
  for (const [key, value] of Object.entries(sysctls)) {
    if (keepsIpv6 && /^net\.ipv6\..*\.(forwarding|accept_ra)$/.test(key)) continue
    if (hostForwards && key.startsWith("net.ipv4.") && key.endsWith(".forwarding")) continue
    const now = readSysctl(key)
    if (now === null || now === value) continue
    if (key === HALF_CLOSED_TIMEOUT.key && now !== HALF_CLOSED_TIMEOUT.raised) continue
    writeFileSync(sysctlPath(key), value)
    restored.push(`sysctl ${key}=${value}`)
  }
  remembered.update((facts) => {
    facts.sysctls = {}
    facts.ipv6Devices = []
  })
  return restored
}

/**
 * Raises the host's timeout of half-closed connections, or restores it. A value other than the kernel's default is the
 * choice of the operator or of another program, and stays. Errors: `sysctl_failed`.
 */
export function keepHalfClosed(isWanted: boolean, remembered: SavedHostState): void {
  const { key, kernelDefault, raised } = HALF_CLOSED_TIMEOUT
  if (isWanted) {
    if (readSysctl(key) === kernelDefault) writeSysctl(HOST_NAMESPACE, key, raised, remembered)
  } else if (key in remembered.read().sysctls) {
    if (readSysctl(key) === raised) writeSysctl(HOST_NAMESPACE, key, kernelDefault, null)
    remembered.update((facts) => delete facts.sysctls[key])
  }
}

// The sysctls that pass bridged frames through iptables. The module br_netfilter turns them on in every namespace, also
// in those that exist when it is loaded.

export const BRIDGE_FILTER_KEYS = ["iptables", "ip6tables", "arptables"].map(
  (table) => `net.bridge.bridge-nf-call-${table}`,
)

/** Returns true if the bridge filter sysctls exist, which means that br_netfilter is loaded. */
export function hasBridgeFilters(): boolean {
  return readSysctl(BRIDGE_FILTER_KEYS[0]!) !== null
}

/** The bridge filter sysctls that are enabled in this thread's namespace. */
export function activeBridgeFilters(): string[] {
  return hasBridgeFilters() ? BRIDGE_FILTER_KEYS.filter((key) => readSysctl(key) === "1") : []
}

export function disableBridgeFilters(ns: NamespacePath): void {
  if (!hasBridgeFilters()) return
  for (const key of withNamespace(ns, activeBridgeFilters)) writeSysctl(ns, key, "0", null)
}
