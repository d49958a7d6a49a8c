/** Loads br_netfilter, the one module of ovl's that the kernel does not load on demand. */
import { OvlError, tryOr } from "../../../base/errors.ts"
import { modulePackages } from "../../../linux/kernel-modules.ts"
import { HOST_NAMESPACE } from "../../../model/kernel/dataplane.ts"
import { otherNamespaces } from "../../apply/vni-owner.ts"
import { findProgram } from "../../firewall/iptables.ts"
import { BRIDGE_FILTER_KEYS, disableBridgeFilters, hasBridgeFilters, writeSysctl } from "../../sysctl.ts"

const MODPROBE_TIMEOUT_MS = 30_000
/** modprobe blocks the event loop, and a failed reconcile is repeated every second. */
const MODPROBE_RETRY_MS = 30_000

let lastFailure: { at: number; error: OvlError } | null = null

/** Errors: bridge_filter_missing. */
export function requireBridgeFilter(): void {
  if (hasBridgeFilters()) return
  if (lastFailure && performance.now() - lastFailure.at < MODPROBE_RETRY_MS) throw lastFailure.error
  const why = modprobe([])
  if (hasBridgeFilters()) return keepOtherBridgesUnfiltered()
  lastFailure = { at: performance.now(), error: missing(why ?? "its sysctls do not exist") }
  throw lastFailure.error
}

/** As `requireBridgeFilter`, but loads nothing. */
export function checkBridgeFilter(): void {
  const why = hasBridgeFilters() ? null : modprobe(["--dry-run"])
  if (why !== null) throw missing(why)
}

/**
 * The module begins to pass the frames of every bridge through iptables, in all namespaces, and a policy `drop` then
 * cuts off other programs' guests. No program has relied on that so far. Docker switches it on when it needs it.
 */
function keepOtherBridgesUnfiltered(): void {
  for (const key of BRIDGE_FILTER_KEYS) writeSysctl(HOST_NAMESPACE, key, "0", null)
  // A namespace may end at any moment.
  for (const { path } of otherNamespaces()) tryOr(undefined, () => disableBridgeFilters(path))
}

/** Returns why it failed. */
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
