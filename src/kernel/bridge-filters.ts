/**
 * The sysctls that pass bridged frames through iptables. The module br_netfilter turns them on in every namespace, also
 * in those that exist when it is loaded.
 */
import { withNamespace } from "../linux/namespaces.ts"
import type { NamespacePath } from "../model/dataplane.ts"
import { readSysctl, writeSysctl } from "./sysctl.ts"

export const BRIDGE_FILTER_KEYS = ["iptables", "ip6tables", "arptables"].map(
  (table) => `net.bridge.bridge-nf-call-${table}`,
)

/** False until br_netfilter is loaded. */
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
