/**
 * Links, as `ip link` shows them: create, change, delete and list bridges, vxlan devices and veth pairs. A device is
 * given by index or name. `namespace` is always an open descriptor, which must stay open until the request is sent.
 */
import { assert } from "../base/assert.ts"
import { interfaceIndex } from "../linux/net/interfaces.ts"
import {
  AF_INET6,
  AF_UNSPEC,
  IFF_UP,
  IFLA_ADDRESS,
  IFLA_AF_SPEC,
  IFLA_ALT_IFNAME,
  IFLA_BR_FORWARD_DELAY,
  IFLA_BR_MCAST_SNOOPING,
  IFLA_BR_NF_CALL_IP6TABLES,
  IFLA_BR_NF_CALL_IPTABLES,
  IFLA_BR_VLAN_DEFAULT_PVID,
  IFLA_EXT_MASK,
  IFLA_GROUP,
  IFLA_GSO_MAX_SEGS,
  IFLA_IFALIAS,
  IFLA_IFNAME,
  IFLA_INET6_ADDR_GEN_MODE,
  IFLA_INFO_DATA,
  IFLA_INFO_KIND,
  IFLA_LINK,
  IFLA_LINKINFO,
  IFLA_MASTER,
  IFLA_MTU,
  IFLA_NET_NS_FD,
  IFLA_NUM_RX_QUEUES,
  IFLA_NUM_TX_QUEUES,
  IFLA_PROP_LIST,
  IFLA_TXQLEN,
  IFLA_VXLAN_ID,
  IFLA_VXLAN_LEARNING,
  IFLA_VXLAN_LOCAL,
  IFLA_VXLAN_LOCAL6,
  IFLA_VXLAN_PORT,
  IFLA_VXLAN_PORT_RANGE,
  IFLA_VXLAN_PROXY,
  IN6_ADDR_GEN_MODE_NONE,
  NLM_F_APPEND,
  NLM_F_CREATE,
  NLM_F_EXCL,
  RTEXT_FILTER_SKIP_STATS,
  RTM_DELLINK,
  RTM_GETLINK,
  RTM_NEWLINK,
  RTM_NEWLINKPROP,
  VETH_INFO_PEER,
} from "./constants.ts"
import { decodeLink, type Link } from "./link-decode.ts"
import type { MessageWriter, ReceivedMessage } from "./message.ts"
import type { QuerySocket, RequestTarget } from "./request.ts"
import { addressBytes } from "./address-bytes.ts"
import { nullOnErrno } from "../linux/errno.ts"

/** An interface by index, name or alternative name. */
export type Device = number | string

/** Options of every kind of link. */
export interface NewLink {
  name: string
  /** The interface's index; the kernel chooses one if omitted. EBUSY if it is taken. */
  index?: number
  mac?: string
  /** The MTU in bytes. */
  mtu?: number
  /** Index of the bridge to join, in the namespace of the new link. */
  master?: number
  /** Descriptor of the new link's namespace; the socket's own if omitted. */
  namespace?: number
  up?: boolean
}

export interface NewBridge extends NewLink {
  kind: "bridge"
  /** The default VLAN of new ports. 0 leaves ports out of any VLAN, so that no `vlan 1` entries appear in the FDB. */
  vlanDefaultPvid?: number
  mcastSnooping?: boolean
  /**
   * How long a port listens before it forwards, if the bridge has a spanning tree. Without a spanning tree the port
   * forwards at once, but the kernel reports it again after this time (br_make_forwarding in net/bridge/br_stp.c). The
   * default is 15 s, and 0 avoids the report.
   */
  forwardDelaySeconds?: number
}

export interface NewVxlan extends NewLink {
  kind: "vxlan"
  vni: number
  /** The outer source address; chosen by routing if omitted. */
  local?: string
  /** UDP port. The kernel's default is 8472, not the IANA port. */
  port?: number
  /** The bounds of the source ports. The kernel cannot change them later. */
  sourcePorts?: readonly [low: number, high: number]
  learning?: boolean
  proxy?: boolean
}

/**
 * The second end of a veth pair. The kernel cannot create it up or in a bridge, and uses its `index` only if the first
 * end has an index too (drivers/net/veth.c).
 */
export type NewVethPeer = Omit<NewLink, "master" | "up">

export interface NewVeth extends NewLink {
  kind: "veth"
  /**
   * The number of queues of both ends in each direction. The default is one, or one for each processor from Linux 5.17
   * on.
   */
  queues?: number
  /** The most segments in a GSO packet. The kernel splits larger packets before the first end sends them. */
  gsoMaxSegments?: number
  peer: NewVethPeer
}

/** A WireGuard link. `wireguard.ts` configures its keys and peers. */
export interface NewWireguard extends NewLink {
  kind: "wireguard"
}

/** A macvlan link, which is always created in bridge mode. */
export interface NewMacvlan extends NewLink {
  kind: "macvlan"
  /** Index of the lower device, in the namespace of the socket. */
  parent: number
}

// The macvlan mode attribute and its value for bridge mode are from include/uapi/linux/if_link.h.
const IFLA_MACVLAN_MODE = 1
const MACVLAN_MODE_BRIDGE = 4

export type LinkSpec = NewBridge | NewVxlan | NewVeth | NewWireguard | NewMacvlan

/** Changes to an existing link. */
export interface LinkChange {
  up?: boolean
  mac?: string
  mtu?: number
  /** The index of the bridge to join; 0 removes the link from its bridge. */
  master?: number
  /** A new name. To rename a link, `set` must be given its index. */
  name?: string
  /** Descriptor of the namespace to move to. */
  namespace?: number
  /** The alias that `ip link` shows. An empty text removes the alias. */
  alias?: string
  /** A number by which many links can be deleted at once (`delGroup`); 0 is the default group. */
  group?: number
  /** The length of the transmit queue (`txqueuelen`). */
  queueFrames?: number
  /** Sets `nf_call_iptables` and `nf_call_ip6tables` of a bridge. */
  isFiltered?: boolean
}

/** Writes a `struct ifinfomsg`. */
function putHeader(writer: MessageWriter, index: number, up: boolean | undefined): void {
  writer.u32(AF_UNSPEC)
  writer.u32(index)
  writer.u32(up === true ? IFF_UP : 0)
  writer.u32(up === undefined ? 0 : IFF_UP)
}

/** Writes the header of a request about `device`. A name is looked up by the kernel. */
function putDevice(writer: MessageWriter, device: Device, up?: boolean): void {
  putHeader(writer, typeof device === "number" ? device : 0, up)
  if (typeof device === "string") writer.attributeString(IFLA_IFNAME, device)
}

function putCommon(writer: MessageWriter, spec: Omit<LinkChange, "up">): void {
  writer.attributeString(IFLA_IFNAME, spec.name)
  writer.attributeMac(IFLA_ADDRESS, spec.mac)
  writer.attributeU32(IFLA_MTU, spec.mtu)
  writer.attributeU32(IFLA_MASTER, spec.master)
  writer.attributeU32(IFLA_NET_NS_FD, spec.namespace)
  writer.attributeString(IFLA_IFALIAS, spec.alias)
  writer.attributeU32(IFLA_GROUP, spec.group)
  writer.attributeU32(IFLA_TXQLEN, spec.queueFrames)
}

function putFlag(writer: MessageWriter, type: number, value: boolean | undefined): void {
  if (value !== undefined) writer.attributeU8(type, value ? 1 : 0)
}

function putBridge(writer: MessageWriter, spec: NewBridge): void {
  writer.attributeU16(IFLA_BR_VLAN_DEFAULT_PVID, spec.vlanDefaultPvid)
  putFlag(writer, IFLA_BR_MCAST_SNOOPING, spec.mcastSnooping)
  // The kernel takes the delay in hundredths of a second (USER_HZ).
  if (spec.forwardDelaySeconds !== undefined) {
    writer.attributeU32(IFLA_BR_FORWARD_DELAY, spec.forwardDelaySeconds * 100)
  }
}

function putVxlan(writer: MessageWriter, spec: NewVxlan): void {
  writer.attributeU32(IFLA_VXLAN_ID, spec.vni)
  if (spec.local !== undefined) {
    const type = addressBytes(spec.local) === 4 ? IFLA_VXLAN_LOCAL : IFLA_VXLAN_LOCAL6
    writer.attributeAddress(type, spec.local)
  }
  putFlag(writer, IFLA_VXLAN_LEARNING, spec.learning)
  putFlag(writer, IFLA_VXLAN_PROXY, spec.proxy)
  if (spec.port !== undefined) writer.attributeU16be(IFLA_VXLAN_PORT, spec.port)
  if (spec.sourcePorts)
    writer.attributeBytes(IFLA_VXLAN_PORT_RANGE, Buffer.from(Uint16Array.from(spec.sourcePorts).buffer).swap16())
}

function putQueues(writer: MessageWriter, queues: number | undefined): void {
  writer.attributeU32(IFLA_NUM_TX_QUEUES, queues)
  writer.attributeU32(IFLA_NUM_RX_QUEUES, queues)
}

function putVethPeer(writer: MessageWriter, peer: NewVethPeer, queues: number | undefined): void {
  const nest = writer.nest(VETH_INFO_PEER)
  putHeader(writer, peer.index ?? 0, undefined)
  putCommon(writer, { name: peer.name, mac: peer.mac, mtu: peer.mtu, namespace: peer.namespace })
  putQueues(writer, queues)
  writer.endNest(nest)
}

/**
 * Creates a link. The UDP socket of a vxlan device stays in the namespace of `target`'s socket, wherever `namespace`
 * puts the device. Refusals: EEXIST (the name, or the VNI on that port), EBUSY (the index), ENODEV (the master).
 */
export function add(target: RequestTarget, spec: LinkSpec): void {
  const choosesPeer = spec.kind === "veth" && spec.peer.index !== undefined
  assert(!choosesPeer || spec.index !== undefined, "netlink: a veth's peer has an index only if its first end has one")
  const writer = target.begin(RTM_NEWLINK, NLM_F_CREATE | NLM_F_EXCL)
  putHeader(writer, spec.index ?? 0, spec.up === true ? true : undefined)
  const { name, mac, mtu, master, namespace } = spec
  putCommon(writer, { name, mac, mtu, master, namespace })
  if (spec.kind === "veth") putQueues(writer, spec.queues)
  if (spec.kind === "veth" && spec.gsoMaxSegments) writer.attributeU32(IFLA_GSO_MAX_SEGS, spec.gsoMaxSegments)
  if (spec.kind === "macvlan") writer.attributeU32(IFLA_LINK, spec.parent)
  const info = writer.nest(IFLA_LINKINFO)
  writer.attributeString(IFLA_INFO_KIND, spec.kind)
  const data = writer.nest(IFLA_INFO_DATA)
  if (spec.kind === "bridge") putBridge(writer, spec)
  else if (spec.kind === "vxlan") putVxlan(writer, spec)
  else if (spec.kind === "veth") putVethPeer(writer, spec.peer, spec.queues)
  else if (spec.kind === "macvlan") writer.attributeU32(IFLA_MACVLAN_MODE, MACVLAN_MODE_BRIDGE)
  writer.endNest(data)
  writer.endNest(info)
  target.end()
}

/** Changes a link. Move and rename it in one call, so that its name cannot conflict in the new namespace. */
export function set(target: RequestTarget, device: Device, change: LinkChange): void {
  assert(change.name === undefined || typeof device === "number", "netlink: a link is renamed by its index")
  const writer = target.begin(RTM_NEWLINK, 0)
  putDevice(writer, device, change.up)
  putCommon(writer, change)
  if (change.isFiltered !== undefined) putBridgeFilter(writer, change.isFiltered)
  target.end()
}

function putBridgeFilter(writer: MessageWriter, isOn: boolean): void {
  const info = writer.nest(IFLA_LINKINFO)
  writer.attributeString(IFLA_INFO_KIND, "bridge")
  const data = writer.nest(IFLA_INFO_DATA)
  for (const flag of [IFLA_BR_NF_CALL_IPTABLES, IFLA_BR_NF_CALL_IP6TABLES]) putFlag(writer, flag, isOn)
  writer.endNest(data)
  writer.endNest(info)
}

/** Deletes a link; for a veth pair, both ends. */
export function del(target: RequestTarget, device: Device): void {
  putDevice(target.begin(RTM_DELLINK, 0), device)
  target.end()
}

/** Removes all links of a group (`ip link del group N`). Fails with ENODEV if the group is empty. */
export function delGroup(target: RequestTarget, group: number): void {
  const writer = target.begin(RTM_DELLINK, 0)
  putHeader(writer, 0, undefined)
  writer.attributeU32(IFLA_GROUP, group)
  target.end()
}

/**
 * `ip link set DEV addrgenmode none`: IPv6 gives the interface no address by itself, so it sends no router
 * solicitation, no duplicate address detection and no multicast report. Addresses can still be added.
 */
export function disableAddressGeneration(target: RequestTarget, device: Device): void {
  const writer = target.begin(RTM_NEWLINK, 0)
  putDevice(writer, device)
  const families = writer.nest(IFLA_AF_SPEC)
  const inet6 = writer.nest(AF_INET6)
  writer.attributeU8(IFLA_INET6_ADDR_GEN_MODE, IN6_ADDR_GEN_MODE_NONE)
  writer.endNest(inet6)
  writer.endNest(families)
  target.end()
}

/** Adds an alternative name of up to 127 characters. */
export function addAltname(target: RequestTarget, device: Device, altname: string): void {
  const writer = target.begin(RTM_NEWLINKPROP, NLM_F_CREATE | NLM_F_EXCL | NLM_F_APPEND)
  putDevice(writer, device)
  const nest = writer.nest(IFLA_PROP_LIST)
  writer.attributeString(IFLA_ALT_IFNAME, altname)
  writer.endNest(nest)
  target.end()
}

export interface LinkFilter {
  /** Lists only the ports of the bridge with this index. */
  master?: number
  /** Lists only links of this kind, such as `vxlan`. */
  kind?: string
}

/** All links of the socket's namespace, in order of their indexes. */
export function list(socket: QuerySocket, filter: LinkFilter = {}): Link[] {
  const { master, kind } = filter
  const build = (writer: MessageWriter) => {
    putHeader(writer, 0, undefined)
    writer.attributeU32(IFLA_EXT_MASK, RTEXT_FILTER_SKIP_STATS)
    writer.attributeU32(IFLA_MASTER, master)
    if (kind !== undefined) {
      const nest = writer.nest(IFLA_LINKINFO)
      writer.attributeString(IFLA_INFO_KIND, kind)
      writer.endNest(nest)
    }
  }
  const links = socket.dump(RTM_GETLINK, RTM_NEWLINK, build, decodeLink)
  return links
    .filter((link) => (master === undefined || link.master === master) && (kind === undefined || link.kind === kind))
    .sort((a, b) => a.index - b.index)
}

/** Returns the link with this index or name, or null if there is none. */
export function get(socket: QuerySocket, device: Device): Link | null {
  return query(socket, device, decodeLink)
}

/** Returns true if the link exists. It is cheaper than `get`, since it does not decode the answer. */
export function exists(socket: QuerySocket, device: Device): boolean {
  return query(socket, device, () => true) ?? false
}

function query<T>(socket: QuerySocket, device: Device, decode: (message: ReceivedMessage) => T): T | null {
  const build = (writer: MessageWriter) => {
    putHeader(writer, typeof device === "number" ? device : 0, undefined)
    // IFLA_ALT_IFNAME matches names and alternative names, and may be longer than 15 characters.
    if (typeof device === "string") writer.attributeString(IFLA_ALT_IFNAME, device)
    writer.attributeU32(IFLA_EXT_MASK, RTEXT_FILTER_SKIP_STATS)
  }
  return nullOnErrno(["ENODEV"], () => socket.get(RTM_GETLINK, build, decode))
}

/** The index of a link by its name or an alternative name; null if there is none. */
export function indexOf(socket: QuerySocket, name: string): number | null {
  return interfaceIndex(socket.fd, name) ?? get(socket, name)?.index ?? null
}

export { setPort } from "./bridge-port.ts"
