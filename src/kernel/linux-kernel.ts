import { VXLAN_PORT } from "../base/limits.ts"
import type {
  FirewallState,
  AntiSpoofPort,
  AntiSpoofState,
  GuardResult,
  HostMember,
  OwnVxlan,
  PublishedPort,
  UserRulesReading,
} from "../model/kernel/firewall.ts"
import type {
  HostFacts,
  Ipv6Facts,
  ObservedEgress,
  ObservedInterface,
  ObservedNetwork,
  ObservedPort,
  ObservedWorkload,
  PathMtu,
} from "../model/kernel/observed.ts"
import { linuxServices } from "./services/addresses/linux-services.ts"
import { linuxDiagnostics } from "./diagnostics.ts"
import { LinuxBridgeProber } from "./linux-bridge-prober.ts"
import { linuxForwarding } from "./linux-forwarding.ts"
import { linuxRouterNamespaces } from "./routing/linux-router-namespaces.ts"
import { linuxDaemonNamespaces } from "./namespaces/daemon-namespaces.ts"
import { ensureGuest, guestLinks, releaseNetwork, removeGuests, requireFreeTap } from "./guests/guest-devices.ts"
import { readEgress, readNetwork, readPort } from "./observe/bridges.ts"
import { readInterface, readWorkload, WorkloadInterfaces } from "./observe/workload-interfaces.ts"
import { readInterfaceCounters } from "../linux/net/interfaces.ts"
import { deleteNamespace, pinNamespaceOf, SpareNamespace } from "../linux/namespaces.ts"
import type { Family } from "../model/addresses/ip.ts"
import type { Vpn } from "../model/routing/vpn.ts"
import { readVpn } from "./routing/vpns.ts"
import { operationError } from "./apply/errors.ts"
import { InheritedForwarding } from "./inherited-forwarding.ts"
import type { Steps } from "../base/steps.ts"
import { HOST_NAMESPACE, type LinkName, type NamespacePath } from "../model/kernel/dataplane.ts"
import type { Operation } from "../model/kernel/operation.ts"
import type { ServicePortState, TransitLinks } from "../model/services/ports.ts"
import { link, NetlinkSocket } from "../netlink/index.ts"
import { deleteLinksInBackground } from "./apply/delete-links.ts"
import { OperationRunner } from "./apply/operation-runner.ts"
import { listForeignVnis } from "./apply/vni-owner.ts"
import { unguardedDevices } from "./forwarding-users.ts"
import { OwnedObjects } from "./owned-objects.ts"
import { containerBridges } from "./services/ports/container-bridges.ts"
import { setWorkloadSysctls } from "./default-sysctls.ts"
import { LinuxFirewall } from "./firewall/linux-firewall.ts"
import { guardMembers, subnetsContainedByGuard } from "./firewall/member-guard.ts"
import { RulesetCache } from "./firewall/ruleset-cache.ts"
import { hasPublishedPorts, KeptTable } from "./firewall/kept-table.ts"
import { LinuxProbeLog } from "./firewall/probe-log.ts"
import { UntrackedVxlan } from "./firewall/untracked-vxlan.ts"
import {
  changeAntiSpoofPorts,
  antiSpoofTableMatches,
  hasAntiSpoofTable,
  removeAntiSpoofTable,
  writeAntiSpoofTable,
} from "./anti-spoof/table.ts"
import { linuxGatewayBridge } from "./gateway-bridge/linux-gateway-bridge.ts"
import { linuxContainerPorts } from "./container-ports/linux-container-ports.ts"
import { servicePortsRefusal } from "./services/ports/probe.ts"
import { ensureTransit } from "./services/ports/transit.ts"
import { NamespaceSockets } from "./namespace-sockets.ts"
import { linuxRules } from "./rules/linux-rules.ts"
import { LinuxFastPath } from "./fast-path/linux-fast-path.ts"
import { LinuxRoutes } from "./routing/linux-routes.ts"
import { LinuxEdge } from "./edge/linux-edge.ts"
import { linuxFlows } from "./flows/linux-flows.ts"
import { readHostFacts, readIpv6Facts, readPathMtu, readRoutedPrefixes } from "./observe/host-facts.ts"
import type {
  ApplyMode,
  ServicesDriver,
  BridgeScope,
  RulesDriver,
  FlowDriver,
  GuestDriver,
  HiddenNamespace,
  Inventory,
  Kernel,
  KernelWatch,
  TunnelDriver,
} from "./kernel.ts"
import { linuxSockets } from "./packet-sockets.ts"
import { SavedHostState } from "./saved-host-state.ts"
import { keepHalfClosed } from "./sysctl.ts"
import { admitSubnets, containSubnets } from "./tunnel/contained-subnets.ts"
import { MERGERS } from "../model/tunnel/addresses.ts"
import { ensureContainment, removeTunnel } from "./tunnel/containment.ts"
import { mergeOnUnderlay, removeMerger } from "./tunnel/merger.ts"
import { PassthroughTable } from "./tunnel/passthrough.ts"
import { SegmentLimit } from "./tunnel/segment-limit.ts"
import { SenderFilter } from "./tunnel/sender-filter.ts"
import {
  availableImplementation,
  refuseClosedTun,
  ensureDevice,
  ensureMainMerger,
  findDevice,
  removeDevice,
} from "./tunnel/wireguard.ts"
import { LinuxKernelWatch } from "./watch/linux-kernel-watch.ts"
import type { TableContext } from "./tables/owned-table.ts"
import { linuxClientNamespaces } from "./wireguard/client-device.ts"
import { moveToSecureTransit } from "./services/ports/moved-connections.ts"
import { readSidePrefixes } from "./routing/side-routes.ts"
import { Keeper } from "./firewall/keeper.ts"
import type { Problem } from "../model/problem.ts"
import { NamespaceIdentities, namespaceHolders } from "./namespaces/identities.ts"
import { linuxGatewayNat } from "./gateway-nat/linux-gateway-nat.ts"

export interface LinuxKernelOptions {
  /** File below the run directory that keeps the host's original settings. */
  stateFile: string
  /** If true, new namespaces get the kernel's default sysctls instead of the machine's values. */
  setsDefaultSysctls?: boolean
}

export class LinuxKernel implements Kernel {
  beforeInterface?: Kernel["beforeInterface"]
  readonly #senders: SenderFilter
  readonly #passthrough = new PassthroughTable()
  readonly tunnel: TunnelDriver = {
    implementation: availableImplementation,
    refuseClosedTun,
    contain: ensureContainment,
    filterSenders: (...args) => this.#senders.apply(...args),
    passThrough: (pairs) => this.#passthrough.apply(pairs),
    installedBindings: () => this.#passthrough.bindings(),
    limitSegments: (ns, mtu) => this.#segmentLimit.apply(ns, mtu),
    containSubnets,
    admitSubnets,
    ensureDevice,
    ensureMerger: ensureMainMerger,
    mergeOnUnderlay: (local, wide) => mergeOnUnderlay(this.tables, local, wide),
    findDevice,
    removeDevice,
    remove: () => {
      const removed = removeTunnel()
      this.#senders.setCopy(null)
      return removed
    },
  }
  readonly daemonNamespaces = linuxDaemonNamespaces
  readonly clientNamespaces = linuxClientNamespaces
  readonly routerNamespaces = linuxRouterNamespaces
  readonly guests: GuestDriver = {
    requireFreeTap,
    ensure: ensureGuest,
    releaseNetwork,
    links: guestLinks,
    remove: removeGuests,
  }
  readonly containerPorts: Kernel["containerPorts"]
  readonly gatewayBridge: Kernel["gatewayBridge"]
  readonly ensureGatewayNat: Kernel["ensureGatewayNat"]
  readonly services: ServicesDriver
  readonly rules: RulesDriver
  readonly probeLog = new LinuxProbeLog()
  readonly fastPath: LinuxFastPath
  readonly flows: FlowDriver
  readonly edge: LinuxEdge
  readonly routes: LinuxRoutes
  readonly diagnostics = linuxDiagnostics
  readonly forwarding = linuxForwarding
  readonly bridgeProber: LinuxBridgeProber
  readonly sockets = linuxSockets
  private readonly namespaces: NamespaceSockets
  private readonly tables: TableContext
  readonly #segmentLimit: SegmentLimit
  private readonly workloads: WorkloadInterfaces
  private readonly setsDefaultSysctls: boolean
  /** The host's facts, cached while `withCachedFacts` runs. */
  private facts: HostFacts | null = null
  private readonly antiSpoofCache = new RulesetCache()
  readonly saved: SavedHostState
  private readonly owned: OwnedObjects
  private readonly firewall: LinuxFirewall
  private readonly untracked = new UntrackedVxlan()
  private readonly keeper = new Keeper()
  private readonly kept = new KeptTable(this.keeper)
  private readonly inherited = new InheritedForwarding()
  private readonly spare = new SpareNamespace(() => {
    setLoopbackUp()
    setWorkloadSysctls()
    this.inherited.open()
  })
  private watching: LinuxKernelWatch | null = null
  private readonly identities = new NamespaceIdentities()

  /** Uses the network namespace of this thread. Errors: `not_permitted` on the first change without root. */
  constructor(options: LinuxKernelOptions) {
    this.setsDefaultSysctls = options.setsDefaultSysctls ?? false
    this.namespaces = new NamespaceSockets()
    this.tables = {
      namespaces: this.namespaces,
      duringWrite: (ns, write) => (this.watching ? this.watching.duringTableWrite(ns, write) : write()),
    }
    this.#senders = new SenderFilter(this.keeper, this.tables)
    this.#segmentLimit = new SegmentLimit(this.tables)
    this.bridgeProber = new LinuxBridgeProber(this.namespaces, () => this.watching)
    this.services = linuxServices(this.tables)
    this.rules = linuxRules(this.tables)
    this.containerPorts = linuxContainerPorts(this.tables)
    this.gatewayBridge = linuxGatewayBridge(this.tables)
    this.ensureGatewayNat = linuxGatewayNat(this.tables)
    this.fastPath = new LinuxFastPath(this.tables, (ns) => this.flows.beforeRemoval?.(ns, "fastPath"))
    this.flows = linuxFlows(this.tables, this.fastPath)
    this.edge = new LinuxEdge(this.tables, () => this.flows.beforeRemoval?.(HOST_NAMESPACE, "namespace"))
    this.workloads = new WorkloadInterfaces(this.namespaces)
    this.saved = new SavedHostState(options.stateFile)
    this.routes = new LinuxRoutes(this.saved)
    this.firewall = new LinuxFirewall(this.namespaces.host, this.saved, () => this.watching?.rulesWritten())
    this.owned = new OwnedObjects(this.namespaces, this.saved, this.firewall)
  }

  observeNetwork(netns: NamespacePath, scope: BridgeScope = "whole"): ObservedNetwork | null {
    return this.namespaces.with(netns, ({ socket }) => readNetwork(socket, netns, scope))
  }

  observeEgress(scope: BridgeScope = "whole"): ObservedEgress | null {
    return readEgress(this.namespaces.host, scope)
  }

  observePort(ns: NamespacePath, bridge: string, name: string, mac: string): ObservedPort | null {
    return this.namespaces.with(ns, ({ socket }) => readPort(socket, bridge, name, mac))
  }

  withCachedFacts<T>(run: () => T): T {
    this.watching?.readPending()
    this.facts = null
    try {
      return this.workloads.withCache(run, (ns) => this.watching?.versionOf(ns) ?? null)
    } finally {
      this.facts = null
    }
  }

  observeInterface(netns: NamespacePath, ifname: string): ObservedInterface | null {
    return this.workloads.observe(netns, ifname)
  }

  observeMarked(netns: NamespacePath, alias: string, mac: string, peerIndex?: number): ObservedInterface | null {
    return this.namespaces.with(netns, ({ socket }) => {
      const found = link.list(socket).find((one) => one.alias === alias && (one.mac === mac || one.link === peerIndex))
      return found ? readInterface(socket, found.name) : null
    })
  }

  observeWorkload(netns: NamespacePath): ObservedWorkload | null {
    return this.namespaces.with(netns, ({ socket }) => readWorkload(socket))
  }

  identify(netns: NamespacePath): string | null {
    return this.identities.identify(netns)
  }

  readonly namespaceHolders = namespaceHolders

  pinNamespace(pid: number, netns: NamespacePath): void {
    deleteNamespace(netns)
    pinNamespaceOf(pid, netns)
  }

  listHiddenNamespaces(): HiddenNamespace[] {
    return this.owned.listHiddenNamespaces()
  }

  hostFacts(): HostFacts {
    const facts = this.facts ?? readHostFacts(this.namespaces.host, Object.keys(this.saved.read().sysctls))
    if (this.workloads.isCaching) this.facts = facts
    return facts
  }

  routedPrefixes(): string[] {
    return readRoutedPrefixes(this.namespaces.host)
  }

  ipv6Facts(): Ipv6Facts {
    return readIpv6Facts(this.namespaces.host)
  }

  containerBridges(): string[] {
    return containerBridges(this.namespaces.host)
  }

  vpn(family: Family): Vpn | null {
    return readVpn(this.namespaces.host, family)
  }

  sidePrefixes(source: string, peers: readonly string[]): string[] {
    return readSidePrefixes(this.namespaces.host, source, peers)
  }

  receivedPackets(device: string): number {
    return readInterfaceCounters(HOST_NAMESPACE).get(device)?.receive.packets ?? 0
  }

  foreignIpv6Devices(): string[] {
    return unguardedDevices(this.namespaces.host, this.saved.read())
  }

  hasChangedSysctl(key: string): boolean {
    return key in this.saved.read().sysctls
  }

  pathMtu(from: string | null, to: string): PathMtu | null {
    return readPathMtu(this.namespaces.host, from, to)
  }

  foreignVnis(): number[] {
    return listForeignVnis(this.namespaces.host, VXLAN_PORT, this.watching?.followedInodes() ?? new Map())
  }

  apply(operations: readonly Operation[], mode: ApplyMode, onPartial?: (done: Operation[]) => void): void {
    if (operations.length === 0) return
    for (const { op, ns } of operations) if (op === "netns-del") this.flows.beforeRemoval?.(ns, "namespace")
    for (const each of operations) if (each.op === "veth-add") this.beforeInterface?.(each.peer.ns, each.peer.name)
    const runner = new OperationRunner(this.namespaces, this.saved, mode, this.spare, this.setsDefaultSysctls)
    const run = () => this.namespaces.keepOpenDuring(() => runner.run(operations, onPartial))
    this.watching?.willApply(operations)
    this.workloads.invalidate(operations)
    for (const { op, ns } of operations) if (op === "netns-del") this.antiSpoofCache.forget(ns)
    this.facts = null
    if (mode === "best-effort" && this.watching) return this.watching.duringOperations(operations, run)
    if (operations.some(({ op }) => op === "veth-add")) this.watching?.beforeOperations(operations)
    run()
  }

  deleteInBackground(links: readonly LinkName[], signal: AbortSignal): Promise<void> | null {
    if (links.length === 0) return null
    return this.deleteUnnoticed(links, signal).catch(() => {})
  }

  private async deleteUnnoticed(links: readonly LinkName[], signal: AbortSignal): Promise<void> {
    this.watching?.willApply(links.map((each) => ({ ...each, op: "link-del" })))
    const end = this.watching?.beginDeletion(links)
    try {
      await deleteLinksInBackground(links, signal)
    } finally {
      end?.()
    }
  }

  prepareSpareNamespace(): void {
    this.spare.prepare()
  }

  inheritedForwarding(ns: NamespacePath): Family[] {
    try {
      this.spare.prepare()
    } catch (error) {
      throw operationError({ op: "netns-add", ns, loopback: true }, error)
    }
    return this.setsDefaultSysctls ? [] : this.inherited.families()
  }

  firewallDifference(state: FirewallState): Steps<string[]> {
    return this.firewall.difference(state)
  }

  applyFirewall(state: FirewallState): Steps<boolean> {
    return this.firewall.apply(state)
  }

  firewallConflicts(): Problem[] {
    return [...this.firewall.conflicts, ...this.keeper.problems()]
  }

  watchUserRules(listener: (reading: UserRulesReading) => void): void {
    this.firewall.userRules.listener = listener
  }

  hasNativeFirewall(): boolean {
    return this.firewall.isNative
  }

  changePublishedPorts(state: FirewallState, gone: readonly PublishedPort[], added: readonly PublishedPort[]): boolean {
    return this.firewall.changePorts(state, gone, added)
  }

  untrackVxlan(vxlan: OwnVxlan | null): void {
    this.untracked.set(vxlan)
  }

  beginFirewallWrite(state: FirewallState, closedBridges: readonly string[]): boolean {
    return this.kept.beginWrite(state, { closedBridges, usesOnlyLegacy: this.#usesOnlyLegacy() })
  }

  #usesOnlyLegacy(): boolean {
    const { legacyFamilies, ipv6Rules } = this.saved.read()
    return legacyFamilies.includes(4) && (legacyFamilies.includes(6) || !ipv6Rules)
  }

  keepThroughFlush(state: FirewallState, closedBridges: readonly string[], areRulesWritten: boolean): void {
    this.kept.set(state, { closedBridges, usesOnlyLegacy: this.#usesOnlyLegacy() }, areRulesWritten)
    keepHalfClosed(hasPublishedPorts(state), this.saved)
  }

  deleteStaleConnections(changed: readonly PublishedPort[], published: readonly PublishedPort[]): Steps<number> {
    return this.firewall.deleteStaleConnections(changed, published)
  }

  guardMembers(members: readonly HostMember[]): GuardResult {
    return guardMembers(this.namespaces.host, members)
  }

  readonly subnetsContainedByGuard = subnetsContainedByGuard

  deleteStaleServicePortFlows(
    changed: readonly ServicePortState[] | null,
    current: () => readonly ServicePortState[],
  ): Steps<number> {
    return this.firewall.deleteStaleServicePortFlows(changed, current)
  }

  readonly moveToSecureTransit = moveToSecureTransit

  readonly servicePortsRefusal = servicePortsRefusal

  ensureTransit(transit: TransitLinks): string[] {
    return ensureTransit(this.namespaces.host, transit)
  }

  antiSpoofMatches(ns: NamespacePath, state: AntiSpoofState): boolean {
    return this.antiSpoofCache.matches(ns, state, () => antiSpoofTableMatches(ns, state))
  }

  hasAntiSpoof(ns: NamespacePath): boolean {
    return hasAntiSpoofTable(ns, this.tables)
  }

  applyAntiSpoof(ns: NamespacePath, state: AntiSpoofState | null): void {
    if (state === null) removeAntiSpoofTable(ns, this.tables)
    else writeAntiSpoofTable(ns, state, this.tables)
  }

  changeAntiSpoofPorts(ns: NamespacePath, gone: readonly AntiSpoofPort[], added: readonly AntiSpoofPort[]): void {
    changeAntiSpoofPorts(ns, gone, added, this.tables)
  }

  purge(): string[] {
    this.untracked.set(null)
    this.probeLog.setWanted(false)
    const removed = this.owned.purge((operations) => this.apply(operations, "best-effort"))
    this.#senders.setCopy(null)
    this.kept.remove()
    return [...removed, ...removeMerger(MERGERS.underlay, this.tables), ...this.routes.removeAll()]
  }

  inventory(): Inventory {
    return this.owned.inventory()
  }

  watch(): KernelWatch {
    this.watching?.close()
    this.watching = new LinuxKernelWatch(
      this.namespaces,
      () => Object.keys(this.saved.read().sysctls),
      () => this.saved.read().legacyFamilies.length > 0,
    )
    return this.watching
  }

  rulesVersion(ns: NamespacePath): number | null {
    return this.watching?.rulesVersionOf(ns) ?? null
  }

  isWatched(): boolean {
    return this.watching?.coversAllNamespaces ?? false
  }

  close(): void {
    this.watching?.close()
    this.untracked.set(null)
    this.probeLog.setWanted(false)
    this.keeper.leave()
    this.spare.close()
    this.inherited.close()
    this.namespaces.close()
  }
}

/** Sets `lo` up in this thread's network namespace. */
function setLoopbackUp(): void {
  using socket = NetlinkSocket.open()
  link.set(socket, "lo", { up: true })
}
