/** State whose changes the kernel does not report: sysctls, pinned namespaces, and the rules of iptables-legacy. */
import { closeSync, existsSync, lstatSync, openSync } from "node:fs"
import { isErrno } from "../../linux/errno.ts"
import { namespaceId, withNamespace } from "../../linux/namespaces.ts"
import {
  BRIDGE_NAME,
  EGRESS_BRIDGE_NAME,
  HOST_NAMESPACE,
  type NamespacePath,
  VXLAN_NAME,
} from "../../model/dataplane.ts"
import { BRIDGE_FILTER_KEYS } from "../bridge-filters.ts"
import { hasIptables, saveRules } from "../firewall/iptables.ts"
import { EGRESS_ACCEPT_RA_KEY, ROUTE_LOCALNET_KEY } from "../observe/egress-bridge.ts"
import { readSysctlValue, sysctlPath } from "../sysctl.ts"

export const HIDDEN_SYSCTLS = [
  ...["default", BRIDGE_NAME, VXLAN_NAME].map((device) => `net.ipv6.conf.${device}.disable_ipv6`),
  ...BRIDGE_FILTER_KEYS,
]
export const HOST_SYSCTLS = [
  "net.ipv4.ip_forward",
  `net.ipv4.conf.${EGRESS_BRIDGE_NAME}.forwarding`,
  `net.ipv6.conf.${EGRESS_BRIDGE_NAME}.disable_ipv6`,
  ROUTE_LOCALNET_KEY,
  EGRESS_ACCEPT_RA_KEY,
  "net.ipv6.conf.all.forwarding",
  "net.bridge.bridge-nf-call-iptables",
  "net.bridge.bridge-nf-call-ip6tables",
]

/** All rules without counters and comments, which change by themselves; empty without iptables. */
export function readRulesText(): string {
  try {
    return [4 as const, 6 as const]
      .map((family) => (hasIptables(family) ? saveRules(family) : ""))
      .join("")
      .replace(/^#.*$/gm, "")
      .replace(/\[\d+:\d+\]/g, "")
  } catch {
    return ""
  }
}

/**
 * Sysctls of one namespace, opened once and read many times: on a host with many namespaces, looking up a path below
 * /proc/sys/net takes a hundred times as long as reading. The descriptors do not keep the namespace alive.
 */
export class OpenSysctls {
  readonly #open: { fd: number; value: string }[] = []
  /** Paths of the keys that did not exist. */
  readonly #missing: string[] = []
  #expired = false

  constructor(ns: NamespacePath, keys: readonly string[]) {
    const openAll = () => {
      for (const key of keys) this.#openOne(sysctlPath(key))
    }
    try {
      if (ns === HOST_NAMESPACE) openAll()
      else withNamespace(ns, openAll)
    } catch (error) {
      this.close()
      if (!isErrno(error, "ENOENT", "ENOTDIR", "ESRCH", "EINVAL", "ENOTTY")) throw error
    }
  }

  /** True if a value has changed since it was opened, or its device is gone. */
  haveChanged(): boolean {
    return this.#expired || this.#open.some(({ fd, value }) => readOpenSysctl(fd) !== value)
  }

  /** Call when a device is added whose keys may have been missing: they count as changed from now on. */
  expire(): void {
    this.#expired = true
  }

  /** True if a key that was missing now exists. Call it inside the namespace. */
  haveAppeared(): boolean {
    return this.#missing.some((path) => existsSync(path))
  }

  close(): void {
    for (const { fd } of this.#open.splice(0)) closeSync(fd)
  }

  #openOne(path: string): void {
    try {
      const fd = openSync(path, "r")
      this.#open.push({ fd, value: readOpenSysctl(fd) })
    } catch (error) {
      if (!isErrno(error, "ENOENT")) throw error
      this.#missing.push(path)
    }
  }
}

/** Empty if there is no value. */
function readOpenSysctl(fd: number): string {
  try {
    return readSysctlValue(fd)
  } catch (error) {
    // The device or the namespace is gone.
    if (isErrno(error, "ENOENT", "EINVAL", "EIO")) return ""
    throw error
  }
}

/** Null if no namespace is pinned there. */
export function inodeOf(path: NamespacePath): number | null {
  try {
    return namespaceId(path).ino
  } catch (error) {
    if (isErrno(error, "ENOENT", "ENOTDIR", "ESRCH")) return null
    throw error
  }
}

/** True if the path leads to the same namespace until something is mounted or unmounted. */
export function isPinnedByMount(path: NamespacePath): boolean {
  try {
    // Paths below /proc end with their process.
    return !path.startsWith("/proc/") && !lstatSync(path).isSymbolicLink()
  } catch {
    return false
  }
}
