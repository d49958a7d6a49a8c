/** Loads br_netfilter, the one module of ovl's that the kernel does not load on demand. */
import { OvlError, tryOr } from "../../../base/errors.ts"
import { modulePackages } from "../../../linux/host/kernel-modules.ts"
import { HOST_NAMESPACE } from "../../../model/kernel/dataplane.ts"
import { otherNamespaces } from "../../apply/vni-owner.ts"
import { findProgram } from "../../firewall/iptables.ts"
import { BRIDGE_FILTER_KEYS, disableBridgeFilters, hasBridgeFilters, writeSysctl } from "../../sysctl.ts"

const MODPROBE_TIMEOUT_MS = 30_000
/**
 * A failed modprobe is not repeated for this long, because it blocks the event loop and a failed reconcile is repeated
 * every second.
 */
const MODPROBE_RETRY_MS = 30_000

let lastFailure: { at: number; error: OvlError } | null = null

/** Loads br_netfilter unless it is loaded already. Errors: bridge_filter_missing. */
export function requireBridgeFilter(): void {
  if (hasBridgeFilters()) return
  if (lastFailure && performance.now() - lastFailure.at < MODPROBE_RETRY_MS) throw lastFailure.error
  const why = modprobe([])
  if (hasBridgeFilters()) return keepOtherBridgesUnfiltered()
  lastFailure = { at: performance.now(), error: missing(why ?? "its sysctls do not exist") }
  throw lastFailure.error
}

/** Throws `bridge_filter_missing` unless br_netfilter is loaded or could be loaded. It loads nothing. */
export function checkBridgeFilter(): void {
  const why = hasBridgeFilters() ? null : modprobe(["--dry-run"])
  if (why !== null) throw missing(why)
}

/**
 * Switches bridge filtering off in all namespaces, after ovl has loaded br_netfilter. The module begins to pass every
 * bridge's frames through iptables, and a policy `drop` would then cut off other programs' guests. No program can have
 * relied on the filtering before, and Docker switches it on when it needs it.
 */
function keepOtherBridgesUnfiltered(): void {
  for (const key of BRIDGE_FILTER_KEYS) writeSysctl(HOST_NAMESPACE, key, "0", null)
  // Errors are ignored, because a namespace may end at any moment.
  for (const { path } of otherNamespaces()) tryOr(undefined, () => disableBridgeFilters(path))
}

/** Runs modprobe for br_netfilter. Returns the reason if it failed, and otherwise null. */
function modprobe(options: readonly string[]): string | null {
  const program = findProgram("modprobe")
  if (program === null) return "modprobe is not installed"
  const { success, stderr } = Bun.spawnSync([program, ...options, "br_netfilter"], { timeout: MODPROBE_TIMEOUT_MS })
  return success ? null : stderr.toString().trim().split("\n")[0] || "modprobe has failed"
}

function missing(why: string): OvlError {
  return new OvlError(
    "bridge_filter_missing",
    `services, rules and flows need the kernel module br_netfilter: ${why}`,
    {
      hint: `run \`modprobe br_netfilter\` on the host; if it is not found, ${modulePackages(["br_netfilter"])}`,
    },
  )
}
