/** State whose changes the kernel does not report: pinned namespaces and the rules of iptables-legacy. */
import { lstatSync } from "node:fs"
import { isErrno } from "../../linux/errno.ts"
import { namespaceId } from "../../linux/namespaces.ts"
import type { NamespacePath } from "../../model/dataplane.ts"
import { hasIptables, saveRules } from "../firewall/iptables.ts"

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
