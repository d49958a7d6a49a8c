/**
 * The merger lets wireguard-go read a workload's large TCP segments whole. A tun device takes a large UDP packet, but
 * the kernel cuts a large VXLAN packet into single ones before it. So such a packet makes a detour through a veth pair:
 *
 *     ovl-wg, egress -> ovl-split, cuts it into finished datagrams -> ovl-merge, joins them as plain UDP -> ovl-wg
 *
 * Another program's tunnel, such as Tailscale's, gets a pair and a table of its own. Its device is not changed.
 */
import { release } from "node:os"
import { OvlError } from "../../base/errors.ts"
import { VXLAN_PORT, VXLAN_SOURCE_PORTS } from "../../base/limits.ts"
import { type Features, hasFeatures, setFeatures } from "../../linux/net/device-features.ts"
import { isShortage, LinuxError } from "../../linux/errno.ts"
import { withNewNamespace } from "../../linux/namespaces.ts"
import { ipBytes } from "../../model/addresses/ip.ts"
import { PROBE_VNI } from "../../model/diagnostics/probe-packet.ts"
import { HOST_NAMESPACE } from "../../model/kernel/dataplane.ts"
import { MERGERS, SECURE_VXLAN_PORT, STANDBY_PORT, TUNNEL_MARK, TUNNEL_PORT } from "../../model/tunnel/addresses.ts"
import { type MergerLimits, nameTaken } from "../../model/tunnel/wireguard.ts"
import { addr, type Link, link, NetlinkSocket } from "../../netlink/index.ts"
import * as nft from "../../netlink/nft-rules.ts"
import { ETHERTYPE, uint16 } from "../../packets/fields.ts"
import { addressHex } from "../firewall/conntrack.ts"
import { LAST_PRIORITY } from "../firewall/forwarding-records.ts"
import {
  ADDRESS_FIELDS,
  DESTINATION_PORT,
  dport,
  longerThan,
  memberOf,
  metaPriority,
  not,
  SOURCE_PORT,
  sport,
  vniRange,
} from "../firewall/matches.ts"
import {
  ACCEPT,
  type Action,
  type FirewallRule,
  type Match,
  rule,
  sequence,
  setPriority,
  update,
} from "../firewall/rule.ts"
import { writeSysctl } from "../sysctl.ts"
import { type Contents, NO_CONTENTS } from "../tables/contents.ts"
import { OwnedTable, type TableContext } from "../tables/owned-table.ts"
import type { Chain, Table } from "../tables/table.ts"
import { isReleaseAtLeast } from "../../base/version.ts"
import { IP_PRIORITY } from "../../netlink/nft-changes.ts"

/** The feature of a tun device whose program reads large UDP packets (TUN_F_USO4, Linux 6.2). */
const TAKES_LARGE_UDP: Features = { "tx-udp-segmentation": true }
const CUTS_UDP: Features = { "tx-udp-segmentation": false }
/** Without these offloads, the kernel cuts what a veth sends, and computes all checksums. */
const CUTS: Features = { ...CUTS_UDP, "tx-checksum-ip-generic": false }
const END_FEATURES: Record<End, Features> = {
  split: { ...CUTS, "rx-gro": false },
  merge: { ...CUTS, "rx-gro": true, "rx-udp-gro-forwarding": true },
}
/** The pair has the largest MTU, so that it need not follow the tunnel's. */
const PAIR_MTU = 65_535
/** Packets up to this size skip the detour. */
const SMALL_BYTES = 1_500
/** The packet priority that marks a packet on its way back from the pair. It needs no bit of the packet mark. */
const RETURNING = 0x4794_0000
/** The lease outlasts one missed check of a path, which is due every 10 seconds. */
const LEASE = { key: ["ether_type"], timeoutMs: 25_000 } as const

type End = "split" | "merge"
type Names = Record<End, string>
type Pair = Record<End, Link>

/**
 * Returns true if the device's program reads large UDP packets, and this kernel has all parts of the merger. Before Linux
 * 6.16, the kernel refuses a chain whose device is missing, and with it a whole saved firewall at a boot.
 */
export function canMerge(host: NetlinkSocket, tunnel: Link): boolean {
  if (!tunnel.vnetHeader || !isReleaseAtLeast(release(), "6.16") || !hasFeatures(tunnel.name, TAKES_LARGE_UDP))
    return false
  return mergerLinks(host, Object.values(MERGERS.tunnel)).length > 0 || isSupported()
}

let wasBuilt: boolean | undefined

/** Builds the merger once in a namespace that ends afterwards, where `lo` stands for the tunnel's device. */
function isSupported(): boolean {
  wasBuilt ??= withNewNamespace(() => {
    using socket = NetlinkSocket.open()
    try {
      const { pair } = ensurePair(socket, MERGERS.tunnel)
      new OwnedTable(HOST_NAMESPACE, tunnelTable(link.get(socket, "lo")!, pair, 0)).replace()
      return hasFeatures(pair.merge.name, END_FEATURES.merge)
    } catch (error) {
      if (error instanceof LinuxError && !isShortage(error)) return false
      throw error
    }
  })
  return wasBuilt
}

/** Implements `TunnelDriver.ensureMerger` for ovl's device. After an error, no packet makes the detour. */
export function ensureMerger(host: NetlinkSocket, tunnel: Link, limits: MergerLimits): string[] {
  if (!canMerge(host, tunnel)) {
    // Without a merger, only the kernel can cut a relay's large packets for a narrow path.
    if (tunnel.vnetHeader) setFeatures(tunnel.name, CUTS_UDP)
    return removeMerger()
  }
  const { narrow, nested, nestedBytes } = limits
  const tableOf = (pair: Pair) => tunnelTable(tunnel, pair, nestedBytes)
  const { pair, lines } = ensure(host, MERGERS.tunnel, tableOf, { narrow, nested })
  const group = groupOf(tunnel, pair)
  if (tunnel.group !== group) link.set(host, tunnel.index, { group })
  return lines
}

/**
 * Returns the link group that ovl's device has while the table for these devices is installed. The table ignores a device
 * of another group. A copy saved before a boot would otherwise send plain text to whichever device has an index now.
 */
function groupOf(tunnel: Link, { split, merge }: Pair): number {
  return (Bun.hash.crc32(`${tunnel.index} ${split.index} ${merge.index}`) >>> 2) | 0x4000_0001
}

/** Implements `TunnelDriver.mergeOnUnderlay`. */
export function mergeOnUnderlay(context: TableContext, local: string | null, wide: readonly string[]): boolean {
  const { host } = context.namespaces
  const index = addr.list(host, { family: 4 }).find(({ address }) => address === local)?.index
  const device = index === undefined ? null : link.get(host, index)
  const isForeignTun = device?.mac === null && device.alias !== TUNNEL_MARK
  const isServed = isForeignTun && canMerge(host, device)
  if (isServed) ensure(host, MERGERS.underlay, (pair) => underlayTable(device, pair), { wide }, context)
  else removeMerger(MERGERS.underlay, context)
  return isServed
}

function ensure(
  host: NetlinkSocket,
  names: Names,
  tableOf: (pair: Pair) => Table,
  sets: Record<string, readonly string[]>,
  context?: TableContext,
): { pair: Pair; lines: string[] } {
  try {
    const { pair, hasChanged } = ensurePair(host, names)
    const table = new OwnedTable(HOST_NAMESPACE, tableOf(pair), { context })
    return { pair, lines: linesOf(names, hasChanged, table.ensure(contentsOf(sets))) }
  } catch (error) {
    removeTable(names, context)
    throw error
  }
}

/** Removes a merger, and returns a line for each object that existed. A table of this process needs its `context`. */
export function removeMerger(names: Names = MERGERS.tunnel, context?: TableContext): string[] {
  using host = NetlinkSocket.open()
  const hadTable = removeTable(names, context)
  const [end] = mergerLinks(host, Object.values(names))
  if (end) link.del(host, end.index)
  return linesOf(names, end !== undefined, hadTable)
}

function removeTable({ merge }: Names, context?: TableContext): boolean {
  const table: Table = { family: "netdev", name: merge, chains: [], ...(context && { endsWithProcess: true }) }
  return new OwnedTable(HOST_NAMESPACE, table, { context }).ensure(null)
}

function linesOf({ split, merge }: Names, withPair: boolean, withTable: boolean): string[] {
  return [...(withPair ? [`link ${split}`] : []), ...(withTable ? [`nf_tables netdev ${merge}`] : [])]
}

// The code below keeps the veth pair.

/** Returns the ends of these names that exist. An unmarked end that is down is left from a crash before the marking. */
export function mergerLinks(host: NetlinkSocket, names: readonly string[]): Link[] {
  const found = names.flatMap((name) => link.get(host, name) ?? [])
  return found.filter(({ kind, alias, up }) => kind === "veth" && (alias === TUNNEL_MARK || (alias === null && !up)))
}

function ensurePair(host: NetlinkSocket, names: Names): { pair: Pair; hasChanged: boolean } {
  const [split, merge] = mergerLinks(host, [names.split, names.merge])
  const pair = split && merge ? { split, merge } : createPair(host, names, split)
  const isRight = ({ name, up, mtu, master }: Link, features: Features) =>
    up && mtu === PAIR_MTU && master === null && hasFeatures(name, features)
  const wrong = (["split", "merge"] as const).filter((end) => !isRight(pair[end], END_FEATURES[end]))
  for (const end of wrong) {
    writeSysctl(HOST_NAMESPACE, `net.ipv6.conf.${names[end]}.disable_ipv6`, "1", null)
    setFeatures(names[end], END_FEATURES[end])
    link.set(host, pair[end].index, { alias: TUNNEL_MARK, mtu: PAIR_MTU, master: 0, up: true })
  }
  return { pair, hasChanged: wrong.length > 0 }
}

/** Creates the pair. `leftOver` is an end whose peer was renamed or moved. */
function createPair(host: NetlinkSocket, names: Names, leftOver: Link | undefined): Pair {
  if (leftOver) link.del(host, leftOver.index)
  const ends = [names.split, names.merge]
  const taken = ends.find((name) => link.exists(host, name))
  if (taken) throw nameTaken(taken)
  link.add(host, { kind: "veth", name: names.split, queues: 1, peer: { name: names.merge } })
  const [split, merge] = mergerLinks(host, ends)
  if (!split || !merge)
    throw new OvlError("tunnel_failed", `${names.split}: the device was deleted right after ovl created it`)
  return { split, merge }
}

// The code below builds the tables.

/** `network(4)` would read the Ethernet header, which a tun device lacks. */
const IS_IPV4: Match = {
  text: ["meta protocol", "ip"],
  netlink: (not) => nft.equals({ meta: "protocol" }, uint16(ETHERTYPE[4]), not),
}

function inGroup(group: number): Match {
  const netlink = (not: boolean) => nft.equals({ meta: "oifgroup" }, nft.hostOrder(group), not)
  return { text: ["oifgroup", String(group)], netlink }
}

function contentsOf(sets: Record<string, readonly string[]>): Contents {
  const elementsOf = (addresses: readonly string[]) => new Map(addresses.map((address) => [addressHex(address), ""]))
  const elements = new Map(Object.entries(sets).map(([name, addresses]) => [name, elementsOf(addresses)]))
  return { ...NO_CONTENTS, elements }
}

const isTo = (set: string) => memberOf(set, ADDRESS_FIELDS.daddr[4])
const IS_LARGE = longerThan(SMALL_BYTES)

function tunnelTable(tunnel: Link, pair: Pair, nestedBytes: number): Table {
  const vxlanPorts = [SECURE_VXLAN_PORT, VXLAN_PORT]
  const outgoing = [
    rule([not(inGroup(groupOf(tunnel, pair)))], ACCEPT),
    // Relayed packets may be large UDP packets already. The pair only cuts what passes it in this direction.
    rule([dport("udp", TUNNEL_PORT, STANDBY_PORT), IS_IPV4, isTo("narrow")], forwardTo(pair.merge)),
    // A rule cannot read the size of a large packet's segments, so these are cut first, and joined if they fit.
    rule([IS_LARGE, IS_IPV4, isTo("nested")], forwardTo(pair.merge)),
    ...vxlanPorts.map((port) => detour(pair, port, IS_LARGE, IS_IPV4, not(isTo("narrow")))),
  ]
  const cut = [
    rule([longerThan(nestedBytes)], returnTo(tunnel)),
    ...vxlanPorts.map((port) => detour(pair, port)),
    rule([], returnTo(tunnel)),
  ]
  const chains: Chain[] = [
    ...detourChains(tunnel, pair, vxlanPorts, outgoing),
    { name: "cut", hook: "ingress", device: pair.split.name, priority: IP_PRIORITY.filter, rules: cut },
  ]
  return { family: "netdev", name: pair.merge.name, sets: { narrow: ["ipv4_addr"], nested: ["ipv4_addr"] }, chains }
}

/**
 * The table ends with the daemon, because only the daemon's probes show which paths carry large packets. A saved copy ends
 * with the nft(8) that loads it. The probes renew a lease, so a hung daemon stops the merging too.
 */
function underlayTable(device: Link, pair: Pair): Table {
  const key = { meta: "protocol" } as const
  const renew = update("lease", [key])
  const isServed = [sport("udp", ...VXLAN_SOURCE_PORTS), IS_IPV4, isTo("wide"), memberOf("lease", key)]
  const outgoing = [
    rule([dport("udp", VXLAN_PORT), vniRange(PROBE_VNI, PROBE_VNI)], renew),
    detour(pair, VXLAN_PORT, IS_LARGE, ...isServed),
  ]
  const chains = detourChains(device, pair, [VXLAN_PORT], outgoing)
  const sets = { sets: { wide: ["ipv4_addr"] }, expiringSets: { lease: LEASE } } as const
  return { family: "netdev", name: pair.merge.name, ...sets, chains, endsWithProcess: true }
}

/**
 * The egress chain runs last, so other chains judge each packet before it is joined with another. A packet with a
 * priority makes no detour, because a veth would clear the priority.
 */
function detourChains(device: Link, { merge }: Pair, vxlanPorts: number[], detours: FirewallRule[]): Chain[] {
  const outgoing = [
    rule([metaPriority(RETURNING)], sequence(setPriority(0), ACCEPT)),
    rule([not(metaPriority(0))], ACCEPT),
    ...detours,
  ]
  const merged = vxlanPorts.map((port) => rule([sport("udp", port)], swapPorts("sport", port, returnTo(device))))
  return [
    { name: "outgoing", hook: "egress", device: device.name, priority: LAST_PRIORITY, rules: outgoing },
    { name: "merged", hook: "ingress", device: merge.name, priority: IP_PRIORITY.filter, rules: merged },
  ]
}

function detour({ split }: Pair, vxlanPort: number, ...matches: Match[]): FirewallRule {
  return rule([...matches, dport("udp", vxlanPort)], swapPorts("dport", vxlanPort, forwardTo(split)))
}

function returnTo(device: Link): Action {
  return sequence(setPriority(RETURNING), forwardTo(device))
}

/**
 * Swaps the UDP ports, of which `known` is `port`, and forwards the packet. With the destination port of a VXLAN socket,
 * the datagrams would be merged as VXLAN again (udp_gro_receive in net/ipv4/udp_offload.c). A swap keeps the checksum.
 */
function swapPorts(known: "sport" | "dport", port: number, next: Action): Action {
  const other = known === "sport" ? "dport" : "sport"
  const fields = { sport: SOURCE_PORT, dport: DESTINATION_PORT }
  const netlink = () => [
    ...nft.setPayload(fields[known], fields[other], {}),
    ...nft.setPayload(fields[other], uint16(port), {}),
  ]
  return sequence({ text: "swap ports", netlink }, next)
}

/** The next hop is the broadcast address, which needs no ARP. A host never forwards a packet of a broadcast frame. */
const NEXT_HOP = "255.255.255.255"

function forwardTo({ index }: Link): Action {
  return { text: `fwd ip to ${NEXT_HOP} device ${index}`, netlink: () => nft.forwardVia(index, ipBytes(NEXT_HOP)) }
}
