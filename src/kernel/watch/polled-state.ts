/** Finds changes of the sysctls that ovl depends on, most of which the kernel does not report. */
import { closeSync, existsSync, lstatSync, openSync } from "node:fs"
import { tryOr } from "../../base/errors.ts"
import { isErrno, nullOnErrno } from "../../linux/errno.ts"
import { NO_NAMESPACE, within } from "../../linux/namespaces.ts"
import {
  BRIDGE_NAME,
  EGRESS_BRIDGE_NAME,
  HOST_NAMESPACE,
  type NamespacePath,
  VXLAN_NAME,
} from "../../model/kernel/dataplane.ts"
import { EGRESS_ACCEPT_RA_KEY, ROUTE_LOCALNET_KEY } from "../observe/bridges.ts"
import { BRIDGE_FILTER_KEYS, hasBridgeFilters, readSysctlValue, sysctlPath } from "../sysctl.ts"

/** The namespaces of networks' bridges are read round-robin, each at least once in this many polls. */
const POLLS_PER_ROUND = 10
const NAMESPACES_PER_POLL_MIN = 2

const HIDDEN_SYSCTLS = [
  ...["default", BRIDGE_NAME, VXLAN_NAME].map((device) => `net.ipv6.conf.${device}.disable_ipv6`),
  ...BRIDGE_FILTER_KEYS,
]
const HOST_SYSCTLS = [
  "net.ipv4.ip_forward",
  `net.ipv4.conf.${EGRESS_BRIDGE_NAME}.forwarding`,
  `net.ipv6.conf.${EGRESS_BRIDGE_NAME}.disable_ipv6`,
  ROUTE_LOCALNET_KEY,
  EGRESS_ACCEPT_RA_KEY,
  "net.ipv6.conf.all.forwarding",
  "net.bridge.bridge-nf-call-iptables",
  "net.bridge.bridge-nf-call-ip6tables",
]

export class SysctlPoller {
  /** The open sysctls of each namespace of a network's bridge. The namespace that was read longest ago comes first. */
  readonly #hidden = new Map<NamespacePath, OpenSysctls>()
  #host: { keys: string; sysctls: OpenSysctls }
  #hasBridgeFilters = hasBridgeFilters()

  /** `remembered` returns the host's sysctl keys that ovl has changed. */
  constructor(private readonly remembered: () => readonly string[]) {
    this.#host = this.#openHost()
  }

  /** Starts polling the namespace of a network's bridge, with its current values as the baseline. */
  add(path: NamespacePath): void {
    this.drop(path)
    this.#hidden.set(path, new OpenSysctls(path, HIDDEN_SYSCTLS))
  }

  drop(path: NamespacePath): void {
    this.#hidden.get(path)?.close()
    this.#hidden.delete(path)
  }

  deviceAdded(path: NamespacePath): void {
    this.#hidden.get(path)?.expire()
  }

  /** The namespaces in which a value has changed, the host's included. Each change is returned once. */
  poll(): NamespacePath[] {
    const isHostChanged = this.#pollHost()
    // Loading br_netfilter adds keys to every namespace.
    const hasNewKeys = isHostChanged && hasBridgeFilters() !== this.#hasBridgeFilters
    if (hasNewKeys) this.#hasBridgeFilters = !this.#hasBridgeFilters
    const changed = hasNewKeys ? [...this.#hidden.keys()] : this.#pollSomeHidden()
    for (const path of changed) this.add(path)
    return isHostChanged ? [HOST_NAMESPACE, ...changed] : changed
  }

  close(): void {
    this.#host.sysctls.close()
    for (const path of this.#hidden.keys()) this.drop(path)
  }

  #pollSomeHidden(): NamespacePath[] {
    const count = Math.max(NAMESPACES_PER_POLL_MIN, Math.ceil(this.#hidden.size / POLLS_PER_ROUND))
    return [...this.#hidden].slice(0, count).flatMap(([path, sysctls]) => {
      this.#hidden.delete(path)
      this.#hidden.set(path, sysctls)
      return sysctls.haveChanged() ? [path] : []
    })
  }

  #pollHost(): boolean {
    const { keys, sysctls } = this.#host
    if (keys === this.remembered().join() && !sysctls.haveChanged() && !sysctls.haveAppeared()) return false
    this.#host = this.#openHost()
    sysctls.close()
    return true
  }

  #openHost(): { keys: string; sysctls: OpenSysctls } {
    const remembered = this.remembered()
    return { keys: remembered.join(), sysctls: new OpenSysctls(HOST_NAMESPACE, [...HOST_SYSCTLS, ...remembered]) }
  }
}

/**
 * The sysctls of one namespace, opened once and read many times: on a host with many namespaces, looking up a path
 * below /proc/sys/net takes a hundred times as long as reading. The descriptors do not keep the namespace alive.
 */
class OpenSysctls {
  readonly #open: { fd: number; value: string }[] = []
  /** Paths of the keys that did not exist. */
  readonly #missing: string[] = []
  #expired = false

  constructor(ns: NamespacePath, keys: readonly string[]) {
    const openAll = () => {
      for (const key of keys) this.#openOne(sysctlPath(key))
    }
    try {
      within(ns, openAll)
    } catch (error) {
      this.close()
      if (!isErrno(error, ...NO_NAMESPACE)) throw error
    }
  }

  /** True if a value has changed since it was opened, or its device is gone. */
  haveChanged(): boolean {
    return this.#expired || this.#open.some(({ fd, value }) => readOpenSysctl(fd) !== value)
  }

  /**
   * Makes the sysctls count as changed from now on. Call it when a device is added whose keys may have been missing.
   */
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

/** Returns the sysctl's value, or an empty string if it no longer has one. */
function readOpenSysctl(fd: number): string {
  // These errors mean that the device or the namespace is gone.
  return nullOnErrno(["ENOENT", "EINVAL", "EIO"], () => readSysctlValue(fd)) ?? ""
}

/** True if the path leads to the same namespace until something is mounted or unmounted. */
export function isPinnedByMount(path: NamespacePath): boolean {
  // Paths below /proc end with their process.
  return !path.startsWith("/proc/") && tryOr(false, () => !lstatSync(path).isSymbolicLink())
}
