/**
 * The node agent's interface to the host's kernel. `LinuxKernel` implements it over netlink, `FakeKernel` in memory;
 * `test/contract/kernel.ts` runs over both. Calls are synchronous unless they return a promise or `Steps`: rtnetlink
 * does its work inside send(2), so nothing else in this process runs in between.
 */
import type { UdpCaptureOptions } from "../linux/ip-sockets.ts"
import type { ListeningPort, ListeningProcess } from "../linux/listening-sockets.ts"
import type { PacketSocket, ReceivedFrame } from "../linux/packet-socket.ts"
import type { Steps } from "../base/steps.ts"
import type { BalancerState, ObservedBalancer, VirtualAddress } from "../model/services/tables.ts"
import type { LinkName, NamespacePath } from "../model/kernel/dataplane.ts"
import type { FixedTable, RulesChange, RulesState } from "../model/rules/tables.ts"
import type {
  FirewallState,
  AntiSpoofPort,
  AntiSpoofState,
  GuardResult,
  HostMember,
  OwnVxlan,
  PublishedPort,
} from "../model/kernel/firewall.ts"
import type { Problem } from "../model/node.ts"
import type { KernelFlow, KernelFlows } from "../model/flows/flow.ts"
import type { GuestState } from "../model/guest.ts"
import type {
  HostFacts,
  Ipv6Facts,
  ObservedEgress,
  ObservedInterface,
  ObservedNetwork,
  ObservedPort,
  ObservedRoute,
  ObservedWorkload,
  PathMtu,
} from "../model/kernel/observed.ts"
import type { MemberPort, NeedsBridge, ShortcutPart, ShortcutState } from "../model/kernel/shortcut.ts"
import type { Operation } from "../model/kernel/operation.ts"
import type { Family, Ip } from "../model/addresses/ip.ts"
import type { HostRoute, RouteRelayState } from "../model/routing/relay-state.ts"
import type { WorkloadRoutes } from "../model/routing/workload-routes.ts"
import type { IngressPort, TransitState } from "../model/services/ingress.ts"
import type { WireguardImplementation } from "../model/tunnel/schemas.ts"
import type { TunnelSenders } from "../model/tunnel/senders.ts"
import type { DeviceChange, LinkSettings, ObservedDevice } from "../model/tunnel/wireguard.ts"
import type { RelayDevice, WireguardRelayState } from "../model/wireguard/relay.ts"
import type { NftTrace } from "../netlink/nft-trace.ts"

/** A network's hidden namespace that carries ovl's mark. */
export interface HiddenNamespace {
  netns: NamespacePath
  /**
   * Null if its creation was interrupted before the mark was set. Such a namespace is empty and can only be removed.
   */
  networkId: string | null
}

/**
 * `all-or-nothing` stops at the first failure and undoes the finished operations in reverse (attach). `best-effort`
 * carries out what it can and throws the first failure at the end (repair).
 */
export type ApplyMode = "all-or-nothing" | "best-effort"

/** `without-ports` leaves out the ports of local endpoints, whose number then does not add to the cost. */
export type BridgeScope = "whole" | "without-ports"

/** What ovl has in this host's kernel, as sorted lines. Two inventories are equal exactly if the state is. */
export interface Inventory {
  namespaces: string[]
  links: string[]
  firewall: string[]
  sysctls: string[]
}

/** Where the kernel reported changes. The reported places need to be compared again; they may still be correct. */
export interface KernelChanges {
  /** Namespaces changed by other programs: the host's, or one given to `follow`. */
  byOthers: ReadonlySet<NamespacePath>
  /** Namespaces that this process has just written to; changes there are usually its own. */
  byUs: ReadonlySet<NamespacePath>
  /** The probable origin of a change of the host's firewall rules; null if they did not change. */
  rules: "others" | "us" | null
  /** A change in the host's namespace may concern ports of the egress bridge. */
  egressPorts?: boolean
  /** Notifications were lost, so anything may have changed. */
  eventsLost: boolean
}

/** Collects changes from its creation on. Changes between two calls are kept for the next one. */
export interface KernelWatch {
  /**
   * Sets the namespaces to watch besides the host's: hidden ones and workloads'. A path without a namespace is watched
   * as soon as one appears there. Watching does not keep a namespace alive.
   */
  follow(namespaces: ReadonlySet<NamespacePath>): void
  /** The changes that the kernel has reported since the last call. Cheap if there are none. */
  read(): KernelChanges
  /** Calls `wake` once when `read` is due, which may be at once. Replaces an earlier `wake` that was not called. */
  whenChanged(wake: () => void): void
  /** Compares what the kernel does not report: the namespaces pinned at the paths, and sysctls. */
  poll(): KernelChanges
  /** Closing twice is allowed. */
  close(): void
}

export interface WireguardDevice {
  readonly name: string
  readonly index: number
  readonly implementation: WireguardImplementation
  /** Whether several packets may reach the filter of senders as one. Never true of a device that `ensureDevice` has created. */
  readonly mergesPackets: boolean
  read(): Promise<ObservedDevice>
  configure(change: DeviceChange): Promise<void>
  /** Returns the names of the changed addresses and routes, or only the link's if that was down or had another MTU. */
  ensureSettings(wanted: LinkSettings): string[]
}

/** WireGuard devices, and their containment: what keeps packets for the tunnel off every other interface. */
export interface TunnelDriver {
  /** What a new device would use; null if this host has no WireGuard. */
  implementation(): WireguardImplementation | null
  /** Call before `ensureDevice`. Returns the names of the objects that were missing or wrong. Errors: tunnel_failed. */
  contain(): string[]
  /**
   * Call before the devices get these peers, and with null, which removes the filter, after the last limited one is gone.
   * `keepsPresent`: only writes a missing filter. Returns as `contain`. Errors: tunnel_failed.
   */
  filterSenders(senders: TunnelSenders | null, keepsPresent?: boolean): string[]
  /**
   * Keeps packets for these subnets off a workload's default route. Idempotent; ignores a namespace that is gone.
   * `keepsAdmitted`: leaves the effect of `admitSubnets` in place.
   */
  containSubnets(ns: NamespacePath, subnets: readonly string[], keepsAdmitted?: boolean): void
  /**
   * Lets a workload reach all of the subnets that it joins: a contained subnet would hide a part of a `wider` one. With
   * `overlapping`, no route of `containSubnets` that overlaps them stays in the main table. The default route stays closed.
   */
  admitSubnets(ns: NamespacePath, subnets: readonly string[], which: "wider" | "overlapping"): void
  /** Opens ovl's device of this name, and creates it if it is missing. Errors: wireguard_missing, tunnel_failed. */
  ensureDevice(name: string): Promise<WireguardDevice>
  /** As `ensureDevice`, but null if it is missing. */
  findDevice(name: string): WireguardDevice | null
  /** Deletes ovl's device with its addresses and routes; false if it did not exist. */
  removeDevice(name: string): Promise<boolean>
  /** Removes the devices, which blocks unlike `removeDevice`, and then their containment. Returns a line for each object. */
  remove(): string[]
}

/** The namespaces of relays, which `netns-add` creates. */
export interface RelayDriver {
  /** Removes those for which `isMeant` is true, with their devices. Returns a line for each. */
  remove(isMeant: (ns: NamespacePath) => boolean): string[]
}

/** The far side of the relays of WireGuard clients. `RelayDriver` removes it with the namespace. */
export interface WireguardRelayDriver {
  /** Creates the device if it is missing, and sets it up. Returns as `route`. Errors: wireguard_missing, tunnel_failed. */
  ensureDevice(relay: RelayDevice): Promise<string[]>
  /** Writes what differs, for the interfaces that exist. Returns a line for each change. Errors: those of the kernel. */
  route(state: WireguardRelayState): string[]
  /** Writes the peers, key and port that differ. Call after `route`. Returns as that. Errors: port_taken, wireguard_failed. */
  configure(state: WireguardRelayState, privateKey: string): Promise<string[]>
  /** Errors: wireguard_failed. */
  read(relay: RelayDevice): Promise<ObservedDevice>
  /** Call after the removal of the relay. Resolves when its port is free. */
  awaitRemoval(relay: RelayDevice): Promise<void>
}

/** The relays of routes by a node, and what their host can reach. */
export interface RouteRelayDriver {
  /** The endpoint's interfaces must exist. Returns the names of the objects that it wrote. Errors: those of the kernel. */
  ensure(state: RouteRelayState): string[]
  /** Null if the host has none. */
  hostRoute(prefix: string): HostRoute | null
  /** Of an interface of the host; null if it does not exist. */
  hasCarrier(device: string): boolean | null
  /** Without prefix length. */
  addressesOf(device: string): string[]
}

/** Tap devices, and everything between them and the endpoints' interfaces in their relays. */
export interface GuestDriver {
  /** Errors: tap_taken (conflict). */
  requireFreeTap(tap: string): void
  /**
   * Creates or repairs a guest; the endpoint's interfaces must exist. Returns the names of the objects that it wrote.
   * Errors: tap_taken, tap_failed, and those of the kernel.
   */
  ensure(state: GuestState): string[]
  /** Call when a network's last guest on this node is gone. The network's namespace may be gone too. */
  releaseNetwork(ns: NamespacePath): void
  /** The links in the host's namespace that `remove` deletes. */
  links(isMeant: (tap: string) => boolean): LinkName[]
  /** Removes the links and relays of the tap devices for which `isMeant` is true. Returns a line for each object. */
  remove(isMeant: (tap: string) => boolean): string[]
}

/** The present addresses of a network's services, by VIP; null while they are unknown. `untracked`: all connections end. */
export type CurrentAddresses = () => ReadonlyMap<string, VirtualAddress> | "untracked" | null

/** The routes of networks inside workloads. */
export interface RouteDriver {
  /** Those that have, or may have, routes from `set`, also by an earlier process. */
  namespaces(): readonly NamespacePath[]
  /**
   * Null removes the routes of a namespace. `each` is called for every namespace and must call `apply`, which writes what
   * differs and returns a line for each change. It does nothing in a namespace that is gone.
   */
  set(
    wanted: ReadonlyMap<NamespacePath, WorkloadRoutes | null>,
    each: (ns: NamespacePath, apply: () => string[]) => void,
  ): void
}

/** Translates the addresses of services in a network's namespace. Errors: netns_not_found, service_rules_refused. */
export interface BalancerDriver {
  /** Loads br_netfilter if it is missing, and keeps it away from other bridges. Errors: bridge_filter_missing. */
  requireBridgeFilter(): void
  observe(ns: NamespacePath): ObservedBalancer
  /**
   * The parts of the table that differ from `state`; null if it is missing. `isKnown`: `state` is the result of the calls
   * so far, so the table is read only if something else has changed the namespace's rules.
   */
  difference(ns: NamespacePath, state: BalancerState, isKnown: boolean): string[] | null
  /** Replaces the table in one transaction, which moves no connection. Null removes it. */
  write(ns: NamespacePath, state: BalancerState | null): void
  /** Replaces a part of the table in one transaction. */
  change(ns: NamespacePath, before: BalancerState, after: BalancerState): void
  /** False also for a table without rules. It does not read the addresses. */
  exists(ns: NamespacePath): boolean
  /** True if the table has matched or was written, and nothing but this driver has changed the namespace's rules since. */
  isVerified(ns: NamespacePath): boolean
  /**
   * Compares and repairs the table in many transactions, while `isWanted`; call no `change` meanwhile. Returns the parts that
   * differed, or null if it was missing. With `isMissing` it is replaced without being read.
   */
  repairInSteps(
    ns: NamespacePath,
    state: BalancerState,
    isMissing: boolean,
    isWanted: () => boolean,
  ): Steps<string[] | null>
  /** Deletes the tracked connections that lead to no member that may have them. Returns how many. */
  deleteStaleConnections(ns: NamespacePath, families: readonly (4 | 6)[], current: CurrentAddresses): Steps<number>
}

/** The tables that judge and record connections in a network's namespace. Errors: netns_not_found, rules_refused. */
export interface FilterDriver {
  /** As `BalancerDriver.difference`. The elements of its sets do not count. */
  fixedDifference(ns: NamespacePath, table: FixedTable): string[] | null
  /** Replaces the table in one transaction, or removes it. */
  writeFixed(ns: NamespacePath, table: FixedTable, isWanted: boolean): void
  /** As `BalancerDriver.difference`. This and the next two work in slices if there are many rules; run one at a time. */
  difference(ns: NamespacePath, state: () => RulesState, isKnown: boolean): Steps<string[] | null>
  /** The new rules take effect in one transaction; null removes them. Each connection is judged again at its next packet. */
  write(ns: NamespacePath, state: RulesState | null): Steps<void>
  /** Takes effect in one transaction. */
  change(ns: NamespacePath, change: RulesChange): Steps<void>
  /** Deletes the tracked connections of the addresses for which `isGone` is true, except those of TCP. Returns how many. */
  deleteFlows(ns: NamespacePath, families: readonly Family[], isGone: (address: Ip) => boolean): Steps<number>
}

/**
 * The table that takes frames past a network's bridge. It ends with this process, and with a write that fails. Errors:
 * netns_not_found, shortcut_refused.
 */
export interface ShortcutDriver {
  /** Why a network cannot have the table now; null if it can. Never throws. */
  obstacle(ns: NamespacePath, isClosed: boolean): string | null
  /** As `BalancerDriver.difference`. */
  difference(ns: NamespacePath, state: () => ShortcutState, isKnown: boolean): string[] | null
  /** The table must not exist. The ports and `vxlan1` must. */
  create(ns: NamespacePath, state: ShortcutState): void
  /** One transaction. A port of `before` may be gone already. */
  change(ns: NamespacePath, before: ShortcutPart, after: ShortcutPart): void
  /** Sends the TCP of a closed network through the bridge again, until the rules have allowed it once more. */
  forgetAllowed(ns: NamespacePath): void
  /** Never throws. */
  remove(ns: NamespacePath): void
  /**
   * Returns the servers of the connections that conntrack translates. With `needsBridge` it also deletes the entries of
   * TCP connections that take the shortcut, whose end conntrack would miss.
   */
  sweep(ns: NamespacePath, families: readonly Family[], needsBridge: NeedsBridge | null): Steps<MemberPort[]>
}

/** The flows that the fixed table `flows` and the shortcut have recorded in a network's namespace. */
export interface FlowDriver {
  /** Null without the namespace or the table. Errors: rules_refused. */
  read(ns: NamespacePath): KernelFlows | null
  /** Deletes all of these elements, or none. Errors: netns_not_found, rules_refused. */
  delete(ns: NamespacePath, flows: readonly KernelFlow[]): void
  /** Called before a namespace is deleted, or only its shortcut. Must not throw. */
  beforeRemoval?: (ns: NamespacePath, what: "namespace" | "shortcut") => void
}

/** Bytes that a packet has at an offset from its transport header. */
export interface TransportMark {
  offset: number
  value: Uint8Array
}

export type RuleTrace = Pick<NftTrace, "read" | "close">
export type RuleVerdict = ReturnType<RuleTrace["read"]>[number]

export interface CniAttachment {
  /** The `name` of the CNI configuration. */
  configName: string
  containerId: string
  /** Without prefix length. */
  address: string
}

/** What traces and warnings read besides ovl's own objects. */
export interface Diagnostics {
  /** As `ip route get`; null if there is no route. `iif`: the interface at which the packet arrives. */
  route(ns: NamespacePath, to: string, from: string | null, iif?: string): ObservedRoute | null
  /** Null if the kernel has no such key. */
  sysctl(ns: NamespacePath, key: string): string | null
  /** The namespace's neighbour rows that have a MAC. */
  neighbours(ns: NamespacePath): { ip: string; mac: string }[]
  /** Packets that have passed the namespace's firewall on their way to its sockets. Null if they are not counted. */
  deliveredPackets(ns: NamespacePath, family: 4 | 6): number | null
  listeningPorts(ns: NamespacePath): ListeningPort[]
  /** In the host's namespace, on any address; one for each socket. */
  listeningProcesses(protocol: "tcp" | "udp", port: number): ListeningProcess[]
  /** The use of the host's table of tracked connections; null if it has none. */
  trackedConnections(): { count: number; max: number } | null
  /** True if the CNI plugin `portmap` forwards ports of the host to this attachment. */
  hasPortmapRules(attachment: CniAttachment): boolean
  /** Follows packets with one of the marks through the rules, by a table `name`. Null where the kernel cannot. */
  traceRules(ns: NamespacePath, name: string, marks: readonly TransportMark[]): RuleTrace | null
}

export interface OpenSocket {
  close(): void
}

export type FrameCapture = Pick<PacketSocket, "drain" | "interfaceName" | "close">
export type CapturedFrame = ReceivedFrame

export interface FrameListenerOptions {
  ns: NamespacePath
  device: string
  filter: Uint8Array
  bufferBytes: number
  /** The bytes are valid during the call only. */
  onFrame: (frame: Uint8Array) => void
  /** The socket receives nothing more, such as after its interface went down. */
  onFailed: () => void
}

export interface SendOptions {
  from?: string
  ttl?: number
}

export interface FrameListener extends OpenSocket {
  send(frame: Uint8Array): void
  setFilter(filter: Uint8Array): void
}

/**
 * Filters are classic BPF programs. A packet that the kernel refuses to send counts as lost, and none is fragmented.
 * UDP uses the host's namespace. Opening a socket throws the kernel's error.
 */
export interface PacketSockets {
  /** Keeps the frames of all devices until they are drained. Null if the namespace does not exist. */
  captureFrames(ns: NamespacePath, filter: Uint8Array): FrameCapture | null
  listenFrames(options: FrameListenerOptions): FrameListener
  bindUdp(address: string, port: number, onPacket: (payload: Uint8Array, from: string) => void): Promise<OpenSocket>
  /** Receives copies of packets to a port, whichever socket owns it. */
  captureUdp(options: UdpCaptureOptions): OpenSocket
  /** From a port of the kernel's choice. */
  sendUdp(from: string, to: string, port: number, payload: Uint8Array): void
  /** From a port that another socket owns. `from` is ignored if the host lacks it; `ttl` is for IPv4. */
  sendUdpFromPort(sourcePort: number, to: string, port: number, payload: Uint8Array, options?: SendOptions): void
  /** Sends packets that begin with the header of this IP protocol, up to the first that is refused. `from` must be local. */
  sendIp(ns: NamespacePath, to: string, protocol: number, packets: readonly Uint8Array[], from?: string | null): void
}

export interface Kernel {
  readonly tunnel: TunnelDriver
  readonly relays: RelayDriver
  readonly routeRelays: RouteRelayDriver
  readonly guests: GuestDriver
  readonly wireguardRelays: WireguardRelayDriver
  readonly routes: RouteDriver
  readonly balancer: BalancerDriver
  readonly filter: FilterDriver
  readonly shortcut: ShortcutDriver
  readonly flows: FlowDriver
  readonly diagnostics: Diagnostics
  readonly sockets: PacketSockets
  /** Called before `apply` creates an interface in a workload or another namespace. The creation may fail. */
  beforeInterface?: (netns: NamespacePath, ifname: string) => void
  /** A network's hidden namespace with its links and rows; null if it does not exist. */
  observeNetwork(netns: NamespacePath, scope?: BridgeScope): ObservedNetwork | null
  /** The egress bridge and its ports; null if it does not exist. */
  observeEgress(scope?: BridgeScope): ObservedEgress | null
  /**
   * One port of a bridge, at the cost of one port. Of its static rows only the one for `mac` is read. Null if it does
   * not exist.
   */
  observePort(ns: NamespacePath, bridge: string, name: string, mac: string): ObservedPort | null
  /**
   * Caches what `run` reads about workloads: each is read once, and again after `apply` has written to it. `run` must
   * not await.
   */
  withCachedFacts<T>(run: () => T): T
  /** One interface of a workload; null if the namespace or the interface does not exist. */
  observeInterface(netns: NamespacePath, ifname: string): ObservedInterface | null
  /**
   * As `observeInterface`, also after the interface was renamed. It has this alias, and either the MAC or a peer with
   * the index.
   */
  observeMarked(netns: NamespacePath, alias: string, mac: string, peerIndex?: number): ObservedInterface | null
  /** The interfaces and default routes of a workload's namespace; null if it does not exist. */
  observeWorkload(netns: NamespacePath): ObservedWorkload | null
  /** Identifies the namespace at this path as long as it exists; null if there is none. */
  identify(netns: NamespacePath): string | null
  /** All hidden namespaces that carry ovl's mark, with or without endpoints. */
  listHiddenNamespaces(): HiddenNamespace[]
  hostFacts(): HostFacts
  /** True if ovl has changed this sysctl of the host and not restored it yet. Reads no kernel state. */
  hasChangedSysctl(key: string): boolean
  /** Devices of other programs that rely on the IPv6 forwarding that ovl has switched on. Sorted. */
  foreignIpv6Devices(): string[]
  /** The bridges of other programs that have only veth ports, as those of Docker and Podman, and are no uplink. Sorted. */
  containerBridges(): string[]
  /** Reads all devices, so call it only if an endpoint wants egress by IPv6. */
  ipv6Facts(): Ipv6Facts
  /** The MTU of the path between two VTEPs; null if there is no route now. */
  pathMtu(from: string, to: string): PathMtu | null
  /** VNIs on ovl's VXLAN port that devices of other programs have. Reads all namespaces that the watch does not follow, so call it rarely. */
  foreignVnis(): number[]
  /**
   * Applies operations in order. Deleting a missing object succeeds; creating an existing one fails, except for
   * addresses, routes, FDB and neighbour rows, which are replaced. Throws an OvlError with the operation as an `ip`
   * line and the kernel's reason; codes `kernel_refused`, `vni_taken_on_host`, `netns_not_found`, `not_permitted`.
   */
  apply(operations: readonly Operation[], mode: ApplyMode): void
  /**
   * Does the slow part of `link-del` in other threads: the kernel takes tens of milliseconds. Never rejects and reports
   * no failure, so delete the links again afterwards, which is quick for missing ones. Null if there is nothing to wait
   * for. Aborting `signal` blocks until no thread can delete a link any more, so that their names may be used again.
   */
  deleteInBackground(links: readonly LinkName[], signal: AbortSignal): Promise<void> | null
  /** Does the slow part of the next `netns-add` with `loopback` in advance. Errors: those of `netns-add`. */
  prepareSpareNamespace(): void
  /** The families that `ns` forwards if the next `netns-add` with `loopback` creates it. Errors: those of `netns-add`. */
  inheritedForwarding(ns: NamespacePath): Family[]
  /** The changes that the host's firewall rules need, one text a line; empty if they match. Errors: no_iptables. */
  firewallDifference(state: FirewallState): Steps<string[]>
  /**
   * Writes the host's firewall rules if they differ, each table in one atomic change. Returns whether it wrote. Only
   * one call may run at a time. Errors: no_iptables, iptables_failed, firewall_refused.
   */
  applyFirewall(state: FirewallState): Steps<boolean>
  /** True if the last of these two calls has found no working iptables, and used nf_tables itself. */
  hasNativeFirewall(): boolean
  /** Rules and policies of the administrator that the last of these calls has found in another place than ovl's rules. */
  firewallConflicts(): Problem[]
  /**
   * The short way to `state` from the last applied one, if they differ only by these published ports. Returns false,
   * and changes nothing, if `applyFirewall` is needed.
   */
  changePublishedPorts(state: FirewallState, gone: readonly PublishedPort[], added: readonly PublishedPort[]): boolean
  /**
   * Exempts these packets from connection tracking whenever no rule of another program needs it for them, until the next
   * call or `close`. Null: none.
   */
  untrackVxlan(vxlan: OwnVxlan | null): void
  /** Lets the open connections of the published ports outlast a flush of all rules, until the next call or `close`. */
  keepTranslation(state: FirewallState): void
  /**
   * Deletes tracked connections that came in by the `changed` ports and lead elsewhere than `published` says now, so
   * that their next packet passes the NAT rules again. Returns how many; 0 if the kernel does not list connections.
   */
  deleteStaleConnections(changed: readonly PublishedPort[], published: readonly PublishedPort[]): Steps<number>
  /**
   * Writes the guard of the host's own interfaces on networks, if it differs. Without members it closes such interfaces
   * while there are any, and is then removed. Errors: host_guard_refused.
   */
  guardMembers(members: readonly HostMember[]): GuardResult
  /** As `deleteStaleConnections`, for the ports of services; null: for all. `current` may change meanwhile. */
  deleteStaleIngress(changed: readonly IngressPort[] | null, current: () => readonly IngressPort[]): Steps<number>
  /** The kernel's error if it lacks what the ports of services need; else null. Slow: it tries in a new namespace. */
  ingressRefusal(family: Family): string | null
  /** Writes what a transit needs besides its links, which must exist. Returns the names of the objects that it wrote. */
  ensureTransit(transit: TransitState): string[]
  /** True if the anti-spoof rules of a bridge's ports match; false if the namespace does not exist. */
  antiSpoofMatches(ns: NamespacePath, state: AntiSpoofState): boolean
  /** Replaces the anti-spoof rules in one transaction; null removes them. Errors: guard_refused. */
  applyAntiSpoof(ns: NamespacePath, state: AntiSpoofState | null): void
  /**
   * Removes and adds ports in existing anti-spoof rules. Throws `LinuxError` ENOENT if there are none, or if a removed
   * port is not in them. Other errors: guard_refused.
   */
  changeAntiSpoofPorts(ns: NamespacePath, gone: readonly AntiSpoofPort[], added: readonly AntiSpoofPort[]): void
  /**
   * Removes everything that carries ovl's mark. Idempotent; needs no daemon and no catalog. Returns a line for each
   * removed object.
   */
  purge(): string[]
  inventory(): Inventory
  /** Starts to collect changes. Only the latest watch works. */
  watch(): KernelWatch
  /** True while a watch is open and receives the notifications of all namespaces. */
  isWatched(): boolean
  /**
   * Unchanged while the namespace and its rules of nf_tables are, apart from the elements of sets. Null unless the watch
   * follows the namespace and would notice a change.
   */
  rulesVersion(ns: NamespacePath): number | null
  /** Closes all sockets. */
  close(): void
}
