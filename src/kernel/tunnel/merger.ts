/**
 * The merger lets wireguard-go read a workload's large TCP segments whole. A tun device takes a large UDP packet, but
 * the kernel cuts a large VXLAN packet into single ones before it. So such a packet makes a detour through a veth pair:
 *
 *     ovl-wg, egress -> ovl-split, cuts it into finished datagrams -> ovl-merge, joins them as plain UDP -> ovl-wg
 *
 * Only tagged packets make the detour. The tag is set by a chain of the table `inet ovl-wg`, which is written last and
 * removed first. A version without the merger removes that chain at its start, and so turns the detour off.
 */
import { release } from "node:os"
import { OvlError } from "../../base/errors.ts"
import { VXLAN_PORT } from "../../base/limits.ts"
import { type Features, hasFeatures, setFeatures } from "../../linux/net/device-features.ts"
import { isShortage, LinuxError, nullOnErrno } from "../../linux/errno.ts"
import { withNewNamespace } from "../../linux/namespaces.ts"
import { ipBytes } from "../../model/addresses/ip.ts"
import { HOST_NAMESPACE } from "../../model/kernel/dataplane.ts"
import { MERGER_TABLE, TUNNEL_TABLE } from "../../model/kernel/firewall.ts"
import {
  MERGE_DEVICE,
  SECURE_VXLAN_PORT,
  SPLIT_DEVICE,
  STANDBY_PORT,
  TUNNEL_DEVICE,
  TUNNEL_MARK,
  TUNNEL_PORT,
} from "../../model/tunnel/addresses.ts"
import { type MergerLimits, nameTaken } from "../../model/tunnel/wireguard.ts"
import { type Link, link, NetlinkSocket } from "../../netlink/index.ts"
import { type NetfilterSocket, UNSUPPORTED } from "../../netlink/nfnetlink.ts"
import * as nft from "../../netlink/nft-rules.ts"
import { ETHERTYPE, uint16 } from "../../packets/fields.ts"
import { addressHex } from "../firewall/conntrack.ts"
import {
  ADDRESS_FIELDS,
  DESTINATION_PORT,
  dport,
  longerThan,
  memberOf,
  metaPriority,
  not,
  oif,
  SOURCE_PORT,
  sport,
} from "../firewall/matches.ts"
import { ACCEPT, type Action, type Match, rule, sequence, setPriority } from "../firewall/rule.ts"
import { writeSysctl } from "../sysctl.ts"
import { type Contents, NO_CONTENTS } from "../tables/contents.ts"
import { OwnedTable } from "../tables/owned-table.ts"
import { hasChain, type Table } from "../tables/table.ts"
import { isReleaseAtLeast } from "../../base/version.ts"
import { IP_PRIORITY } from "../../netlink/nft-changes.ts"

/** The feature of a tun device whose program reads large UDP packets (TUN_F_USO4, Linux 6.2). */
const TAKES_LARGE_UDP: Features = { "tx-udp-segmentation": true }
/** Without these offloads, the kernel cuts what a veth sends, and computes all checksums. */
const CUTS: Features = { "tx-checksum-ip-generic": false, "tx-udp-segmentation": false }
const END_FEATURES: Record<string, Features> = {
  [SPLIT_DEVICE]: { ...CUTS, "rx-gro": false },
  [MERGE_DEVICE]: { ...CUTS, "rx-gro": true, "rx-udp-gro-forwarding": true },
}
/** The pair has the largest MTU, so that it need not follow the tunnel's. */
const PAIR_MTU = 65_535
/** Packets up to this size skip the detour. */
const SMALL_BYTES = 1_500
/**
 * The tag is a packet priority, which needs no bit of the packet mark. Its low bits are zero, so a qdisc with bands
 * treats it like no priority. A veth clears it, so no packet makes the detour twice.
 */
const TAG = 0x4794_0000
const TAG_CHAIN = "merger"
const TAGGING: Contents = {
  chains: new Map([[TAG_CHAIN, [rule([oif(TUNNEL_DEVICE)], setPriority(TAG))]]]),
  hooks: new Map([[TAG_CHAIN, { name: TAG_CHAIN, hook: "postrouting", priority: IP_PRIORITY.filter }]]),
  elements: new Map(),
}
const TAG_TABLE: Table = { family: "inet", name: TUNNEL_TABLE, chains: [] }
const TABLE: Table = {
  family: "netdev",
  name: MERGER_TABLE,
  sets: { narrow: ["ipv4_addr"], nested: ["ipv4_addr"] },
  chains: [],
}
const NAMES = {
  pair: `link ${SPLIT_DEVICE}`,
  table: `nf_tables netdev ${MERGER_TABLE}`,
  tagging: `nf_tables inet ${TUNNEL_TABLE} chain ${TAG_CHAIN}`,
}

type Device = Pick<Link, "name" | "index">
type Pair = { split: Link; merge: Link }

/** Returns true if the device's program reads large UDP packets, and this kernel has all parts of the merger. */
export function canMerge(host: NetlinkSocket, tunnel: Link): boolean {
  if (!tunnel.vnetHeader || !cutsMergedVxlan() || !hasFeatures(tunnel.name, TAKES_LARGE_UDP)) return false
  return mergerLinks(host).length > 0 || isSupported()
}

/**
 * Whether the kernel cuts a merged UDP packet that arrives for a VXLAN socket (udp_unexpected_gso). A wireguard-go with
 * offloads delivers such packets. Linux 6.9 does; only some stable releases before it do.
 */
export function cutsMergedVxlan(kernel = release()): boolean {
  return isReleaseAtLeast(kernel, "6.9")
}

let wasBuilt: boolean | undefined

/** Builds the merger once in a namespace that ends afterwards, where `lo` stands for the tunnel's device. */
function isSupported(): boolean {
  wasBuilt ??= withNewNamespace(() => {
    using socket = NetlinkSocket.open()
    try {
      const { pair } = ensurePair(socket)
      new OwnedTable(HOST_NAMESPACE, tableOf(link.get(socket, "lo")!, pair, 0)).replace()
      return hasFeatures(MERGE_DEVICE, END_FEATURES[MERGE_DEVICE]!)
    } catch (error) {
      if (error instanceof LinuxError && !isShortage(error)) return false
      throw error
    }
  })
  return wasBuilt
}

/** Creates or repairs the merger of a device that `canMerge`. After an error, no packet makes the detour. */
export function ensureMerger(host: NetlinkSocket, tunnel: Link, limits: MergerLimits): string[] {
  try {
    const { pair, hasChanged } = ensurePair(host)
    const elements = new Map(Object.entries({ narrow: elementsOf(limits.narrow), nested: elementsOf(limits.nested) }))
    const table = new OwnedTable(HOST_NAMESPACE, tableOf(tunnel, pair, limits.nestedBytes))
    return namesOf({ pair: hasChanged, table: table.ensure({ ...NO_CONTENTS, elements }), tagging: setTagging(true) })
  } catch (error) {
    setTagging(false)
    throw error
  }
}

/** Removes the merger, and returns a line for each object that existed. */
export function removeMerger(): string[] {
  using host = NetlinkSocket.open()
  const tagging = setTagging(false)
  const table = new OwnedTable(HOST_NAMESPACE, TABLE).ensure(null)
  const [end] = mergerLinks(host)
  if (end) link.del(host, end.index)
  return namesOf({ pair: end !== undefined, table, tagging })
}

function namesOf(changed: Record<keyof typeof NAMES, boolean>): string[] {
  return (["pair", "table", "tagging"] as const).filter((part) => changed[part]).map((part) => NAMES[part])
}

/** Returns the merger's chain of the table `inet ovl-wg` if it is installed, so that a repair of the table keeps it. */
export function installedTagging(): Contents {
  const isInstalled = (socket: NetfilterSocket) => hasChain(socket, TAG_TABLE, TAG_CHAIN)
  return nullOnErrno(UNSUPPORTED, () => new OwnedTable(HOST_NAMESPACE, TAG_TABLE).read(isInstalled))
    ? TAGGING
    : NO_CONTENTS
}

/** Adds or removes the chain that tags packets. Returns false if it was as wanted. */
function setTagging(isWanted: boolean): boolean {
  const before = installedTagging()
  const after = isWanted ? TAGGING : NO_CONTENTS
  if (before !== after) new OwnedTable(HOST_NAMESPACE, TAG_TABLE).change(before, after)
  return before !== after
}

// The code below keeps the veth pair.

/** Returns the ends of the pair that exist. An unmarked end that is down is left from a crash before the marking. */
export function mergerLinks(host: NetlinkSocket): Link[] {
  const found = [SPLIT_DEVICE, MERGE_DEVICE].flatMap((name) => link.get(host, name) ?? [])
  return found.filter(({ kind, alias, up }) => kind === "veth" && (alias === TUNNEL_MARK || (alias === null && !up)))
}

function ensurePair(host: NetlinkSocket): { pair: Pair; hasChanged: boolean } {
  const [split, merge] = mergerLinks(host)
  const pair = split && merge ? { split, merge } : createPair(host, split)
  const isRight = ({ name, up, mtu, master }: Link) =>
    up && mtu === PAIR_MTU && master === null && hasFeatures(name, END_FEATURES[name]!)
  const wrong = [pair.split, pair.merge].filter((end) => !isRight(end))
  for (const { name, index } of wrong) {
    writeSysctl(HOST_NAMESPACE, `net.ipv6.conf.${name}.disable_ipv6`, "1", null)
    setFeatures(name, END_FEATURES[name]!)
    link.set(host, index, { alias: TUNNEL_MARK, mtu: PAIR_MTU, master: 0, up: true })
  }
  return { pair, hasChanged: wrong.length > 0 }
}

/** Creates the pair. `leftOver` is an end whose peer was renamed or moved. */
function createPair(host: NetlinkSocket, leftOver: Link | undefined): Pair {
  if (leftOver) link.del(host, leftOver.index)
  const taken = [SPLIT_DEVICE, MERGE_DEVICE].find((name) => link.exists(host, name))
  if (taken) throw nameTaken(taken)
  link.add(host, { kind: "veth", name: SPLIT_DEVICE, queues: 1, peer: { name: MERGE_DEVICE } })
  const [split, merge] = mergerLinks(host)
  if (!split || !merge)
    throw new OvlError("tunnel_failed", `${SPLIT_DEVICE}: the device was deleted right after ovl created it`)
  return { split, merge }
}

// The code below builds the table `netdev ovl-merge`.

/** `network(4)` would read the Ethernet header, which a tun device lacks. */
const IS_IPV4: Match = {
  text: ["meta protocol", "ip"],
  netlink: (not) => nft.equals({ meta: "protocol" }, uint16(ETHERTYPE[4]), not),
}

function elementsOf(addresses: readonly string[]): Map<string, string> {
  return new Map(addresses.map((address) => [addressHex(address), ""]))
}

function tableOf(tunnel: Device, { split, merge }: Pair, nestedBytes: number): Table {
  const vxlanPorts = [SECURE_VXLAN_PORT, VXLAN_PORT]
  const isNarrow = memberOf("narrow", ADDRESS_FIELDS.daddr[4])
  const isNested = memberOf("nested", ADDRESS_FIELDS.daddr[4])
  const outgoing = [
    rule([not(metaPriority(TAG))], ACCEPT),
    // Relayed packets may be large UDP packets already. The pair only cuts what passes it in this direction.
    rule([dport("udp", TUNNEL_PORT, STANDBY_PORT), IS_IPV4, isNarrow], forwardTo(merge)),
    // A rule cannot read the size of a large packet's segments, so these are cut first, and joined if they fit.
    rule([longerThan(SMALL_BYTES), IS_IPV4, isNested], forwardTo(merge)),
    ...vxlanPorts.map((port) =>
      rule([longerThan(SMALL_BYTES), dport("udp", port), IS_IPV4, not(isNarrow)], swapPorts("dport", port, split)),
    ),
  ]
  const cut = [
    rule([longerThan(nestedBytes)], forwardTo(tunnel)),
    ...vxlanPorts.map((port) => rule([dport("udp", port)], swapPorts("dport", port, split))),
    rule([], forwardTo(tunnel)),
  ]
  const merged = vxlanPorts.map((port) => rule([sport("udp", port)], swapPorts("sport", port, tunnel)))
  const priority = IP_PRIORITY.filter
  const chains: Table["chains"] = [
    { name: "outgoing", hook: "egress", device: tunnel.name, priority, rules: outgoing },
    { name: "merged", hook: "ingress", device: merge.name, priority, rules: merged },
    { name: "cut", hook: "ingress", device: split.name, priority, rules: cut },
  ]
  return { ...TABLE, chains }
}

/**
 * Swaps the UDP ports, of which `known` is `port`, and forwards the packet. With the destination port of a VXLAN socket,
 * the datagrams would be merged as VXLAN again (udp_gro_receive in net/ipv4/udp_offload.c). A swap keeps the checksum.
 */
function swapPorts(known: "sport" | "dport", port: number, next: Device): Action {
  const other = known === "sport" ? "dport" : "sport"
  const fields = { sport: SOURCE_PORT, dport: DESTINATION_PORT }
  const netlink = () => [
    ...nft.setPayload(fields[known], fields[other], {}),
    ...nft.setPayload(fields[other], uint16(port), {}),
  ]
  return sequence({ text: "swap ports", netlink }, forwardTo(next))
}

/** The next hop is the broadcast address, which needs no ARP. A host never forwards a packet of a broadcast frame. */
const NEXT_HOP = "255.255.255.255"

function forwardTo({ index }: Device): Action {
  return { text: `fwd ip to ${NEXT_HOP} device ${index}`, netlink: () => nft.forwardVia(index, ipBytes(NEXT_HOP)) }
}
