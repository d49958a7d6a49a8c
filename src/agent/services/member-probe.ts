/** Probes one service member on this node, in each address family that can be probed. */
import { bareIp, familyOf } from "../../model/addresses/ip.ts"
import { isBehindNamespace } from "../../model/endpoints/endpoint-kind.ts"
import { addressesOf, type EndpointRecord } from "../../model/endpoints/endpoint.ts"
import { hiddenNamespace } from "../../model/kernel/dataplane.ts"
import { gatewaysOf, hasGateway, type NetworkRecord } from "../../model/networks/network.ts"
import type { Verdict } from "../../model/services/findings.ts"
import { whyNotReady } from "../../model/services/members.ts"
import type { Check } from "../../model/services/settings.ts"
import type { ProbeResult } from "../checks/checker.ts"
import type { probe, ProbeTarget } from "../checks/probes.ts"

export type MemberProbeResult = Verdict & Pick<ProbeResult, "awaited">

const GUEST_UNCHECKED = "a guest or WireGuard client cannot be checked on a network without a gateway: use --check none"

/** Returns the targets to probe, the endpoint's first address first, or the verdict if that needs no probe. */
export function probeTargets(
  check: Check | null,
  endpoint: EndpointRecord,
  network: NetworkRecord | undefined,
): ProbeTarget[] | Verdict {
  // A member without a check gets a stored pass, so that it stays in use during the first probe of a later check.
  if (!check) return { isPassing: true, output: "" }
  // A starting or unhealthy container is probed too, so that the result is ready when it becomes healthy.
  const absence = whyNotReady({ ...endpoint, starting: undefined, unhealthy: undefined })
  if (absence) return { isPassing: false, output: absence }
  // Without a gateway the network's namespace has no address, so the probe is sent from the member's own namespace.
  // That is not possible for a guest or a WireGuard client.
  const isFromGateway = network !== undefined && hasGateway(network)
  if (!isFromGateway && isBehindNamespace(endpoint)) return { isPassing: false, output: GUEST_UNCHECKED }
  const namespace = isFromGateway ? hiddenNamespace(network.id) : endpoint.netns || undefined
  const hasSource = (address: string) =>
    !isFromGateway || gatewaysOf(network).some((gateway) => familyOf(gateway) === familyOf(address))
  return addressesOf(endpoint)
    .map(bareIp)
    .filter((address, at) => at === 0 || hasSource(address))
    .map((address) => ({ ...check, namespace, address }))
}

/** Probes all targets. The member passes if any target does. Resolves to null if a needed probe has no result. */
export async function probeAll(
  probeOne: typeof probe,
  targets: readonly ProbeTarget[],
  signal: AbortSignal,
): Promise<MemberProbeResult | null> {
  const results = await Promise.all(targets.map((target) => probeOne(target, signal)))
  const passing = results.find((each) => each?.isPassing)
  const at = results.findIndex((each) => !each?.isPassing)
  if (!passing) return results.every((each) => each !== null) ? failureOf(results, targets) : null
  if (at < 0) return passing
  // Probe the failed address again: a starting program may have opened its port between the two probes.
  const other = signal.aborted ? results[at] : await probeOne(targets[at]!, signal)
  if (!other) return null
  // A program that has accepted both probes serves both families, even if only one answer came in time.
  if (other.isPassing || other.awaited === "answer") return passing
  return { isPassing: true, output: `${passing.output}; ${other.output}`, failsIn: familyOf(targets[at]!.address) }
}

/** Combines the failures of all targets. A program that is late in one family may not listen in the other at all. */
function failureOf(results: readonly ProbeResult[], targets: readonly ProbeTarget[]): MemberProbeResult {
  const late = results.find(({ awaited }) => awaited === "answer")
  const failed = targets.find((_, at) => !results[at]!.awaited)
  const result = late ?? results[0]!
  return result.awaited && failed ? { ...result, failsIn: familyOf(failed.address) } : result
}
