/** What a scrub compares. Bridges are read without their ports, and each port with its endpoint. */
import type { EgressState } from "../../model/dataplane.ts"
import { networkWithoutPorts } from "../../overlay/desired-network.ts"
import { planEgress } from "../../overlay/plan-egress.ts"
import { planNetwork } from "../../overlay/plan-network.ts"
import type { AntiSpoofSync } from "./anti-spoof-sync.ts"
import type { EgressBridge } from "./egress-bridge.ts"
import { type EndpointCheckOptions, isEndpointInSync } from "./endpoint-check.ts"
import type { EndpointPresence } from "./endpoint-presence.ts"
import type { RepairTracker } from "./repair-tracker.ts"
import type { ScrubberOptions } from "./scrubber.ts"

export interface ScrubbedNode extends EndpointCheckOptions {
  presence: EndpointPresence
  egress: EgressBridge
  antiSpoof: AntiSpoofSync
  repairs: RepairTracker
  /** Repairs the host's firewall rules. A failure is kept in `repairs`. */
  repairHost: () => void
  /** Called with the desired state of the egress bridge. */
  onEgress: (desired: EgressState | null) => void
}

export function scrubComparisons(node: ScrubbedNode): Omit<ScrubberOptions, "clock"> {
  const { kernel, catalog, nodeId, programmed } = node
  return {
    host: [
      () => kernel.withCachedFacts(() => hostMatches(node)),
      () => kernel.withCachedFacts(() => egressBridgeMatches(node)),
      () => namespacesMatch(node),
    ],
    networks: {
      ids: () => programmed.networks.keys(),
      peerCount: (id) => programmed.networks.get(id)?.peers.size ?? 0,
      matches: (id) => !programmed.networks.has(id) || networkMatches(id, node),
    },
    endpoints: {
      ids: () => catalog.endpointsOfNode(nodeId).map(({ id }) => id),
      matches: (id) => endpointMatches(id, node),
    },
  }
}

function hostMatches({ repairHost, repairs }: ScrubbedNode): boolean {
  repairHost()
  return repairs.problems.length === 0
}

function egressBridgeMatches({ kernel, egress, onEgress }: ScrubbedNode): boolean {
  const desired = egress.desiredWithoutPorts()
  onEgress(desired)
  return planEgress(desired, kernel.observeEgress("without-ports"), kernel.hostFacts()).length === 0
}

/** True if exactly the programmed networks have a hidden namespace. */
function namespacesMatch({ kernel, programmed: { networks } }: ScrubbedNode): boolean {
  const found = kernel.listHiddenNamespaces()
  return found.length === networks.size && found.every(({ networkId }) => networkId !== null && networks.has(networkId))
}

function networkMatches(id: string, { kernel, catalog, nodeId, antiSpoof }: ScrubbedNode): boolean {
  const desired = networkWithoutPorts(catalog, nodeId, id)
  if (desired === null || planNetwork(desired, kernel.observeNetwork(desired.netns, "without-ports")).length > 0)
    return false
  antiSpoof.recheck(desired.netns)
  return true
}

function endpointMatches(id: string, node: ScrubbedNode): boolean {
  const endpoint = node.catalog.endpoints.get(id)
  if (!endpoint || node.presence.isAttaching(endpoint)) return true
  return node.presence.hasNamespace(endpoint) && isEndpointInSync(endpoint, node)
}
