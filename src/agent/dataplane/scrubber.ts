/**
 * The periodic check of a node on which nothing is known to be wrong. The kernel reports changes, so a scrub only has to
 * find what slipped past the notifications. It compares the host's own objects, and a bounded share of the networks and
 * endpoints, which take turns: its cost does not grow with the node, and a small node is compared whole each time. It
 * runs in short slices and stops at the first difference, which is then left to a reconcile.
 */
import type { Clock } from "../../base/clock.ts"
import { type EgressState, HOST_NAMESPACE } from "../../model/kernel/dataplane.ts"
import { networkWithoutPorts, overlayPort } from "../../overlay/desired-network.ts"
import { planEgress } from "../../overlay/plan-egress.ts"
import { planNetwork } from "../../overlay/plan-network.ts"
import type { ServiceAddresses } from "./services/service-addresses.ts"
import type { Ingress } from "./services/ingress.ts"
import type { AntiSpoofSync } from "./anti-spoof.ts"
import type { EgressBridge } from "./egress-bridge.ts"
import { type EndpointCheckOptions, isEndpointInSync } from "./endpoint-check.ts"
import type { EndpointPresence } from "./endpoint-presence.ts"
import type { NetworkFilters } from "./network-filters.ts"
import type { Shortcuts } from "./shortcuts.ts"
import type { RepairTracker } from "./repair-tracker.ts"

export const ENDPOINTS_PER_SCRUB = 8
/**
 * Row budget of one scrub. A network costs its remote endpoints plus ROWS_PER_NETWORK; an excess is charged to the
 * following scrubs.
 */
export const ROWS_PER_SCRUB = 200
const ROWS_PER_NETWORK = 100
/** A slice starts no further comparison after this time. Other work runs in the pause between two slices. */
const SLICE_MS = 1
const SLICE_PAUSE_MS = 1
/** A comparison that must wait for a removal is tried again after this time. */
export const BUSY_RETRY_MS = 10

/** True if the kernel is as desired. An error counts as a difference. */
export type Comparison = () => boolean

/** One kind of object that is compared round-robin. An object may be removed before it is compared. */
export interface ScrubbedObjects {
  ids: () => Iterable<string>
  has: (id: string) => boolean
  matches: (id: string) => boolean
}

export interface ScrubberOptions {
  clock: Clock
  /** True while a comparison would count what is being removed. */
  mustWait?: () => boolean
  /** Run in every scrub. */
  host: readonly Comparison[]
  /** Further comparisons for the scrub that starts. */
  once?: () => Comparison[]
  networks: ScrubbedObjects & { peerCount: (id: string) => number }
  endpoints: ScrubbedObjects
}

export interface ScrubResult {
  matches: boolean
  /** Processor time of all threads during the slices. */
  cpuMs: number
}

export class Scrubber {
  readonly #o: ScrubberOptions
  readonly #networks: Rotation
  readonly #endpoints: Rotation

  constructor(options: ScrubberOptions) {
    this.#o = options
    const { networks, endpoints } = options
    this.#networks = new Rotation(networks, ROWS_PER_SCRUB, (id) => ROWS_PER_NETWORK + networks.peerCount(id))
    this.#endpoints = new Rotation(endpoints, ENDPOINTS_PER_SCRUB, () => 1)
  }

  /** Starts a scrub in a later turn. The returned function cancels it. */
  start(onEnd: (result: ScrubResult) => void): () => void {
    const { clock, host, once } = this.#o
    const comparisons = [...host, ...(once?.() ?? []), ...this.#networks.next(), ...this.#endpoints.next()]
    let cpuMs = 0
    const slice = () => {
      if (this.#o.mustWait?.()) {
        cancel = clock.after(BUSY_RETRY_MS, slice)
        return
      }
      const before = process.cpuUsage()
      const matches = this.#compareSome(comparisons)
      cpuMs += cpuMsSince(before)
      if (matches && comparisons.length > 0) cancel = clock.after(SLICE_PAUSE_MS, slice)
      else onEnd({ matches, cpuMs })
    }
    let cancel = clock.after(0, slice)
    return () => cancel()
  }

  /** Takes comparisons from the front of the list and runs them. */
  #compareSome(comparisons: Comparison[]): boolean {
    const { clock } = this.#o
    const end = clock.monotonic() + SLICE_MS
    try {
      while (comparisons.length > 0 && clock.monotonic() < end) if (!comparisons.shift()!()) return false
      return true
    } catch {
      // The reconcile meets the same error and reports it.
      return false
    }
  }
}

export function cpuMsSince(before: NodeJS.CpuUsage): number {
  const { user, system } = process.cpuUsage(before)
  return (user + system) / 1_000
}

/** Selects objects round-robin, at an average cost of `budget` per call (deficit round robin). */
class Rotation {
  /** Ids not yet compared in this round. */
  #waiting: string[] = []
  #credit = 0

  constructor(
    private readonly objects: ScrubbedObjects,
    private readonly budget: number,
    private readonly costOf: (id: string) => number,
  ) {}

  next(): Comparison[] {
    if (this.#waiting.length === 0) this.#waiting = [...this.objects.ids()]
    this.#credit = Math.min(this.#credit, 0) + this.budget
    const comparisons: Comparison[] = []
    while (this.#credit > 0 && this.#waiting.length > 0) {
      const id = this.#waiting.pop()!
      if (!this.objects.has(id)) continue
      this.#credit -= this.costOf(id)
      comparisons.push(() => this.objects.matches(id))
    }
    return comparisons
  }
}

// What a scrub compares. Bridges are read without their ports, and each port with its endpoint.

export interface ScrubbedNode extends EndpointCheckOptions {
  presence: EndpointPresence
  egress: EgressBridge
  ingress: Pick<Ingress, "transitIds">
  antiSpoof: AntiSpoofSync
  services: ServiceAddresses
  filters: NetworkFilters
  shortcuts: Shortcuts
  repairs: RepairTracker
  /** Ids of the local endpoints whose records have changed. The next scrub compares them and empties the set. */
  changed: Set<string>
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
    once: () => {
      const ids = [...node.changed]
      node.changed.clear()
      return ids.map((id) => () => changedEndpointMatches(id, node))
    },
    networks: {
      ids: () => programmed.networks.keys(),
      has: (id) => programmed.networks.has(id),
      peerCount: (id) => (programmed.networks.get(id)?.peers.size ?? 0) + [...catalog.servicesOf(id)].length,
      matches: (id) => !programmed.networks.has(id) || networkMatches(id, node),
    },
    endpoints: {
      ids: () => catalog.endpointsOfNode(nodeId).map(({ id }) => id),
      has: (id) => catalog.endpoints.has(id),
      matches: (id) => endpointMatches(id, node),
    },
  }
}

function hostMatches({ repairHost, repairs }: ScrubbedNode): boolean {
  repairHost()
  return repairs.problems.length === 0
}

/** Without its ports. */
export function egressBridgeMatches(node: Pick<ScrubbedNode, "kernel" | "egress" | "onEgress">): boolean {
  const { kernel, egress, onEgress } = node
  const desired = egress.desiredWithoutPorts()
  onEgress(desired)
  return planEgress(desired, kernel.observeEgress("without-ports"), kernel.hostFacts()).length === 0
}

/** True if exactly the programmed networks and the transits have a hidden namespace. */
function namespacesMatch({ kernel, ingress, programmed: { networks } }: ScrubbedNode): boolean {
  const found = kernel.listHiddenNamespaces().filter(({ networkId }) => !ingress.transitIds.has(networkId ?? ""))
  return found.length === networks.size && found.every(({ networkId }) => networkId !== null && networks.has(networkId))
}

function networkMatches(id: string, node: ScrubbedNode): boolean {
  const { kernel, catalog, nodeId, antiSpoof, services, filters, shortcuts } = node
  const desired = networkWithoutPorts(catalog, nodeId, id)
  if (desired === null || planNetwork(desired, kernel.observeNetwork(desired.netns, "without-ports")).length > 0)
    return false
  antiSpoof.recheck(desired.netns)
  services.check(id)
  const hasGate = filters.check(id)
  shortcuts.check(id)
  return hasGate
}

/** A changed record may also need other anti-spoofing rules, or have lost its egress port. */
function changedEndpointMatches(id: string, node: ScrubbedNode): boolean {
  const { catalog, programmed, antiSpoof } = node
  const endpoint = catalog.endpoints.get(id)
  if (!endpoint) return true
  const network = programmed.networks.get(endpoint.networkId)
  if (!network || !antiSpoof.allows(network.netns, overlayPort(catalog, endpoint, network))) return false
  const egress = node.egress.portOf(endpoint)
  const isEgressRight = egress ? antiSpoof.allows(HOST_NAMESPACE, egress) : !programmed.egressPorts.has(id)
  return isEgressRight && endpointMatches(id, node)
}

function endpointMatches(id: string, node: ScrubbedNode): boolean {
  const endpoint = node.catalog.endpoints.get(id)
  if (!endpoint || node.presence.isAttaching(endpoint)) return true
  return node.presence.hasNamespace(endpoint) && isEndpointInSync(endpoint, node)
}
