/** Creates the parts of the data plane, and gives each what it uses. */
import { tryOr } from "../../base/errors.ts"
import { HOST_NAMESPACE } from "../../model/kernel/dataplane.ts"
import type { PublishedPort } from "../../model/kernel/firewall.ts"
import type { Operation } from "../../model/kernel/operation.ts"
import type { AgentContext } from "../components.ts"
import type { Repair } from "../events/repair.ts"
import { AntiSpoofSync } from "./anti-spoof.ts"
import { EgressBridge, type EgressBridgeOptions } from "./egress-bridge.ts"
import { EndpointPresence } from "./endpoint-presence.ts"
import { HostFirewall, type HostFirewallOptions } from "./host-firewall.ts"
import { HostGuard } from "./host-guard.ts"
import { NetworkFilters } from "./network-filters.ts"
import { ProgrammedState } from "./programmed-state.ts"
import { ReconcileTimer } from "./reconcile-timer.ts"
import { Reconciler } from "./reconciler.ts"
import { Removals } from "./removals.ts"
import { RepairTracker } from "./repair-tracker.ts"
import { Scrubber, scrubComparisons } from "./scrubber.ts"
import { WorkloadRouting } from "./workload-routing.ts"
import { SecureSubnets } from "./secure-subnets.ts"
import { Shortcuts } from "./shortcuts.ts"
import { Ingress, type IngressOptions } from "./services/ingress.ts"
import { ServiceAddresses } from "./services/service-addresses.ts"
import { Transits } from "./services/transits.ts"

export interface PartsOptions
  extends Pick<AgentContext, "nodeId" | "catalog" | "serviceTracker" | "kernel" | "clock" | "log">,
    Pick<EgressBridgeOptions, "egressSubnet" | "storedSubnets">,
    Pick<HostFirewallOptions, "ownRoutes">,
    Pick<IngressOptions, "cluster"> {
  /** Why no network gets a shortcut. */
  shortcutOffBecause?: string | undefined
  /** Called with each repaired difference. */
  onRepair: (repair: Repair) => void
  /** Called when the owner of a namespace has renamed an endpoint's interface. */
  onRenamed: (endpointId: string, before: string, after: string) => void
  /** Called with all published ports when they may have changed. */
  onPublished?: (ports: readonly PublishedPort[]) => void
}

/** What the parts ask of the data plane as a whole. */
export interface DataPlaneCalls {
  /** The full reconcile that the timer starts. */
  reconcileOnTimer: () => void
  reconcileOnFailure: (change: () => void) => void
  remove: (operations: readonly Operation[]) => void
}

export interface Parts {
  programmed: ProgrammedState
  presence: EndpointPresence
  removals: Removals
  repairs: RepairTracker
  egress: EgressBridge
  services: ServiceAddresses
  filters: NetworkFilters
  shortcuts: Shortcuts
  ingress: Ingress
  secure: SecureSubnets
  routing: WorkloadRouting
  antiSpoof: AntiSpoofSync
  guard: HostGuard
  firewall: HostFirewall
  transits: Transits
  reconciler: Reconciler
  timer: ReconcileTimer
  /** Local endpoints whose changed records the next scrub compares: a container's changes several times at its start. */
  changedEndpoints: Set<string>
}

export function createParts(options: PartsOptions, calls: DataPlaneCalls): Parts {
  const { nodeId, catalog, serviceTracker, cluster, kernel, clock, log } = options
  const { egressSubnet, storedSubnets, onRepair, onRenamed, onPublished } = options
  const { reconcileOnFailure, remove } = calls
  // These reach parts that are created later.
  const isAdditiveOnly = (): boolean => reconciler.additiveOnly
  const needs = () => ({ networks: reconciler.hasNetworks, egress: reconciler.hasEgress })
  const onFailed = (): void => timer.retrySoon()
  const reconcileHost = (): boolean => {
    if (timer.isClosed) return false
    removals.finish()
    repairs.unreported(() => reconciler.checkNamespaces(new Set([HOST_NAMESPACE]), false, true))
    if (repairs.problems.length > 0) timer.retrySoon()
    return true
  }

  const programmed = new ProgrammedState(catalog, nodeId, (ns, ifname) => kernel.observeInterface(ns, ifname)?.mtu)
  const presence = new EndpointPresence({ nodeId, catalog, kernel })
  const removals = new Removals(kernel)
  const repairs = new RepairTracker({ kernel, log, onRepair })
  const ingress = new Ingress({ nodeId, catalog, serviceTracker, cluster, kernel, log, isCached: isAdditiveOnly })
  const forwardsIpv6 = () => ingress.hasIpv6
  const egress = new EgressBridge({ nodeId, catalog, kernel, programmed, egressSubnet, storedSubnets, forwardsIpv6 })
  const shortcuts = new Shortcuts({
    catalog,
    kernel,
    clock,
    log,
    programmed,
    offBecause: options.shortcutOffBecause,
    isAdditiveOnly,
    servicesOf: (id) => services.written(id),
    pendingServices: (id) => services.pendingOn(id),
    rulesOf: (id) => filters.writtenRules(id),
  })
  const services: ServiceAddresses = new ServiceAddresses({
    shortcuts,
    nodeId,
    catalog,
    serviceTracker,
    kernel,
    programmed,
    repairs,
    isAdditiveOnly,
    onFailed,
  })
  const filters: NetworkFilters = new NetworkFilters({
    catalog,
    kernel,
    clock,
    programmed,
    repairs,
    shortcuts,
    isAdditiveOnly,
    onFailed,
  })
  const secure = new SecureSubnets({ nodeId, catalog, kernel, presence, repairs })
  const antiSpoof = new AntiSpoofSync({ nodeId, catalog, kernel, clock, repairs })
  const routing = new WorkloadRouting({
    nodeId,
    catalog,
    kernel,
    presence,
    repairs,
    antiSpoof,
    isAdditiveOnly,
    onFailed,
  })
  const guard = new HostGuard({ nodeId, catalog, kernel, presence, repairs, onFailed })
  const firewall: HostFirewall = new HostFirewall({
    nodeId,
    catalog,
    kernel,
    clock,
    egress,
    ingress,
    repairs,
    needs,
    ownRoutes: options.ownRoutes,
    onFailed,
    onPublished,
  })
  const transits = new Transits({
    kernel,
    ingress,
    firewall,
    removals,
    repairs,
    reconcileOnFailure,
    remove,
    reconcileHost,
  })
  const compared = {
    programmed,
    presence,
    removals,
    repairs,
    egress,
    services,
    filters,
    shortcuts,
    ingress,
    secure,
    routing,
    antiSpoof,
    guard,
    firewall,
    transits,
  }
  // It calls every one of them, in an order that is a safety rule.
  const reconciler: Reconciler = new Reconciler({ ...compared, nodeId, catalog, kernel, remove, onRenamed })
  const withoutTimer = { ...compared, reconciler, changedEndpoints: new Set<string>() }
  const timer = createTimer(options, withoutTimer, calls.reconcileOnTimer)
  return { ...withoutTimer, timer }
}

function createTimer(
  { nodeId, catalog, kernel, clock }: PartsOptions,
  parts: Omit<Parts, "timer">,
  reconcile: () => void,
): ReconcileTimer {
  const { programmed, presence, egress, ingress, antiSpoof, services, filters, repairs, reconciler, transits } = parts
  const { shortcuts } = parts
  const comparisons = scrubComparisons({
    nodeId,
    catalog,
    kernel,
    programmed,
    presence,
    egress,
    ingress,
    antiSpoof,
    services,
    filters,
    shortcuts,
    repairs,
    changed: parts.changedEndpoints,
    repairHost: () => {
      ingress.readHost(false)
      reconciler.repairFirewall()
      if (!transits.pendingChange) transits.repair()
    },
    onEgress: (desired) => reconciler.findConflicts(desired),
  })
  const mustWait = () => parts.removals.postponesComparison()
  return new ReconcileTimer({
    clock,
    mustWait,
    scrubber: new Scrubber({ clock, mustWait, ...comparisons }),
    isScrubEnough: () => kernel.isWatched() && !reconciler.mayHoldMore,
    isScrubNeeded: () => tryOr(true, () => ingress.listeners.haveChanged()),
    reconcile,
  })
}
