/** The check of one member of this node, in each address family that can be probed. */
import { bareIp, familyOf } from "../../model/addresses/ip.ts"
import { isBehindRelay } from "../../model/endpoint-kind.ts"
import { addressesOf, type EndpointRecord } from "../../model/endpoint.ts"
import { hiddenNamespace } from "../../model/kernel/dataplane.ts"
import { gatewaysOf, hasGateway, type NetworkRecord } from "../../model/network.ts"
import type { Verdict } from "../../model/services/findings.ts"
import { whyNotReady } from "../../model/services/members.ts"
import type { Check } from "../../model/services/settings.ts"
import type { probe, ProbeTarget } from "../checks/probes.ts"

const GUEST_UNCHECKED = "a guest or WireGuard client cannot be checked on a network without a gateway: use --check none"

/** The first address comes first. Or the verdict, where no probe is needed for it. */
export function probeTargets(
  check: Check | null,
  endpoint: EndpointRecord,
  network: NetworkRecord | undefined,
): ProbeTarget[] | Verdict {
  // Stored, so that the member stays while a check that is added later has its first probe.
  if (!check) return { isPassing: true, output: "" }
  // A container that is starting or unhealthy is probed, so that the result is there when it is healthy.
  const absence = whyNotReady({ ...endpoint, starting: undefined, unhealthy: undefined })
  if (absence) return { isPassing: false, output: absence }
  // Without a gateway the network's namespace has no address, so the member's own is used. A guest has none.
  const isFromGateway = network !== undefined && hasGateway(network)
  if (!isFromGateway && isBehindRelay(endpoint)) return { isPassing: false, output: GUEST_UNCHECKED }
  const namespace = isFromGateway ? hiddenNamespace(network.id) : endpoint.netns || undefined
  const hasSource = (address: string) =>
    !isFromGateway || gatewaysOf(network).some((gateway) => familyOf(gateway) === familyOf(address))
  return addressesOf(endpoint)
    .map(bareIp)
    .filter((address, at) => at === 0 || hasSource(address))
    .map((address) => ({ ...check, namespace, address }))
}

/** The member passes if one target does. Null as for `probe`. */
export async function probeAll(
  probeOne: typeof probe,
  targets: readonly ProbeTarget[],
  signal: AbortSignal,
): Promise<Verdict | null> {
  const results = await Promise.all(targets.map((target) => probeOne(target, signal)))
  const [passing, at] = [results.find((each) => each?.isPassing), results.findIndex((each) => !each?.isPassing)]
  if (!passing || at < 0) return results.includes(null) ? null : results[0]!
  // A program that starts may have opened its port between the two.
  const other = signal.aborted ? results[at] : await probeOne(targets[at]!, signal)
  if (!other) return null
  if (other.isPassing) return passing
  return { isPassing: true, output: `${passing.output}; ${other.output}`, failsIn: familyOf(targets[at]!.address) }
}
