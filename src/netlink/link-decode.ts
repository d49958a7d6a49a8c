/**
 * Decodes links. Common attributes are read in place, since there may be thousands of links; the data of vxlan and
 * bridge devices is decoded by npm's `netlink`.
 */
import type { Bridge, Vxlan } from "netlink/dist/rt/ifla"
import { parseBridge, parseVxlan } from "netlink/dist/rt/ifla"
import {
  AF_INET6,
  AF_UNSPEC,
  IFF_BROADCAST,
  IFF_LOWER_UP,
  IFF_NOARP,
  IFF_UP,
  IFLA_ADDRESS,
  IFLA_AF_SPEC,
  IFLA_ALT_IFNAME,
  IFLA_GROUP,
  IFLA_IFALIAS,
  IFLA_IFNAME,
  IFLA_INET6_CONF,
  IFLA_INFO_DATA,
  IFLA_INFO_KIND,
  IFLA_INFO_SLAVE_DATA,
  IFLA_INFO_SLAVE_KIND,
  IFLA_LINK,
  IFLA_LINK_NETNSID,
  IFLA_LINKINFO,
  IFLA_MASTER,
  IFLA_MAX_MTU,
  IFLA_MTU,
  IFLA_PROP_LIST,
  IFLA_QDISC,
  IFLA_TUN_VNET_HDR,
} from "./constants.ts"
import { type AttributeReader, attributesAfter, malformed, type ReceivedMessage } from "./message.ts"
import { type BridgePort, decodePort } from "./bridge-port.ts"
import { readAddress } from "./address-bytes.ts"

/** The size of `struct ifinfomsg`. */
const IFINFOMSG_BYTES = 16
/** Position of `disable_ipv6` in the 32-bit values of IFLA_INET6_CONF (include/uapi/linux/ipv6.h). */
const DEVCONF_DISABLE_IPV6 = 26
/** The qdiscs that mean that a link has no queue. `noop` is the qdisc of a link that was never up. */
const NO_QDISC: ReadonlySet<string> = new Set(["noqueue", "noop"])

export interface VxlanInfo {
  vni: number
  local: string | null
  port: number
  learning: boolean
  proxy: boolean
  /** Set if the device has a range of source ports. */
  hasSourcePorts?: true
}

export interface BridgeInfo {
  mcastSnooping: boolean
  /**
   * The families whose frames pass the IP hooks (`nf_call_iptables`, `nf_call_ip6tables`). It is omitted if there are
   * none.
   */
  filtered?: (4 | 6)[]
}

export interface Link {
  index: number
  name: string
  /** The link's type, such as `bridge`, `vxlan` or `veth`; null for loopback and physical interfaces. */
  kind: string | null
  /** The hardware address, or null if it does not have six bytes. */
  mac: string | null
  /** The MTU in bytes. */
  mtu: number
  /** The largest MTU that the driver accepts; left out if it names none. */
  maxMtu?: number
  /** True if the link is administratively up (IFF_UP). */
  up: boolean
  /** Set if the link is up but has no carrier. */
  noCarrier?: true
  /** Set if the link could broadcast, but resolves no neighbours (`arp off`). */
  noArp?: true
  /** The link's group number; omitted for the default group. */
  group?: number
  /** The index of the bridge that the link is a port of. */
  master: number | null
  /** Kind of the root qdisc; left out if the link has no queue. */
  qdisc?: string
  /** Set if IPv6 is on. IPv6 can be off by `disable_ipv6`, by an MTU below 1280, or in the whole kernel. */
  ipv6?: true
  /** Set for a tun or tap device with IFF_VNET_HDR, which lets its program write several packets as one. */
  vnetHeader?: true
  alias: string | null
  altnames: string[]
  /** The attribute IFLA_LINK. For a veth it is the index of the peer, in the namespace `linkNetnsid`. */
  link: number | null
  /** The nsid of the namespace that contains `link`; null for the same namespace. */
  linkNetnsid: number | null
  vxlan: VxlanInfo | null
  bridge: BridgeInfo | null
  /** Bridge port flags; null if the link is not a bridge port. */
  port: BridgePort | null
}

/** Decodes an RTM_NEWLINK or RTM_DELLINK message. */
export function decodeLink(message: ReceivedMessage): Link {
  const attributes = attributesAfter(message, IFINFOMSG_BYTES)
  const flags = message.view.getUint32(message.start + 8, true)
  const link: Link = {
    index: message.view.getInt32(message.start + 4, true),
    name: "",
    kind: null,
    mac: null,
    mtu: 0,
    up: (flags & IFF_UP) !== 0,
    master: null,
    alias: null,
    altnames: [],
    link: null,
    linkNetnsid: null,
    vxlan: null,
    bridge: null,
    port: null,
  }
  if (link.up && (flags & IFF_LOWER_UP) === 0) link.noCarrier = true
  if (flags & IFF_BROADCAST && flags & IFF_NOARP) link.noArp = true
  // IFLA_AF_SPEC has per-family attributes only in AF_UNSPEC messages. In the bridge's own messages it has other
  // attributes.
  const hasFamilies = message.view.getUint8(message.start) === AF_UNSPEC
  while (attributes.next()) {
    if (attributes.type !== IFLA_AF_SPEC) decodeAttribute(link, attributes)
    else if (hasFamilies && hasIpv6(attributes.nested(), message.view)) link.ipv6 = true
  }
  return link
}

function hasIpv6(families: AttributeReader, view: DataView): boolean {
  const settings = families.find(AF_INET6)?.nested().find(IFLA_INET6_CONF)
  return settings ? view.getInt32(settings.start + 4 * DEVCONF_DISABLE_IPV6, true) === 0 : false
}

function decodeAttribute(link: Link, attribute: AttributeReader): void {
  switch (attribute.type) {
    case IFLA_IFNAME:
      link.name = attribute.string()
      break
    case IFLA_ADDRESS:
      link.mac = attribute.mac()
      break
    case IFLA_MTU:
      link.mtu = attribute.u32()
      break
    case IFLA_MAX_MTU:
      link.maxMtu = attribute.u32() || undefined
      break
    case IFLA_GROUP:
      if (attribute.u32() !== 0) link.group = attribute.u32()
      break
    case IFLA_MASTER:
      link.master = attribute.u32()
      break
    case IFLA_QDISC:
      if (!NO_QDISC.has(attribute.string())) link.qdisc = attribute.string()
      break
    case IFLA_IFALIAS:
      link.alias = attribute.string()
      break
    case IFLA_LINK:
      // Some tunnels report 0 if they have no underlay device.
      link.link = attribute.u32() === 0 ? null : attribute.u32()
      break
    case IFLA_LINK_NETNSID:
      link.linkNetnsid = attribute.i32()
      break
    case IFLA_PROP_LIST: {
      const properties = attribute.nested()
      while (properties.next()) if (properties.type === IFLA_ALT_IFNAME) link.altnames.push(properties.string())
      break
    }
    case IFLA_LINKINFO:
      decodeInfo(link, attribute.nested())
      break
  }
}

function decodeInfo(link: Link, info: AttributeReader): void {
  let slaveKind = ""
  while (info.next()) {
    if (info.type === IFLA_INFO_KIND) link.kind = info.string()
    else if (info.type === IFLA_INFO_SLAVE_KIND) slaveKind = info.string()
    else if (info.type === IFLA_INFO_DATA && link.kind === "tun") decodeTun(link, info.nested())
    else if (info.type === IFLA_INFO_DATA) decodeKind(link, info.copy())
    else if (info.type === IFLA_INFO_SLAVE_DATA && slaveKind === "bridge") link.port = decodePort(info.nested())
  }
}

function decodeTun(link: Link, data: AttributeReader): void {
  if (data.find(IFLA_TUN_VNET_HDR)?.u8() === 1) link.vnetHeader = true
}

/**
 * Decodes the data of a vxlan or bridge link. `link.kind` is already set, because the kernel sends the kind before the
 * data.
 */
function decodeKind(link: Link, data: Buffer): void {
  try {
    if (link.kind === "vxlan") link.vxlan = vxlanInfo(parseVxlan(data))
    else if (link.kind === "bridge") link.bridge = bridgeInfo(parseBridge(data))
  } catch (error) {
    throw malformed(`the ${link.kind} data of ${link.name}: ${String(error)}`)
  }
}

function bridgeInfo({ mcastSnooping, nfCallIptables, nfCallIp6tables }: Bridge): BridgeInfo {
  const filtered = ([4, 6] as const).filter((family) => (family === 4 ? nfCallIptables : nfCallIp6tables)?.[0] === 1)
  return { mcastSnooping: mcastSnooping?.[0] === 1, ...(filtered.length > 0 && { filtered }) }
}

function vxlanInfo(data: Vxlan): VxlanInfo {
  const local = data.local ?? data.local6
  return {
    vni: data.id ?? 0,
    local: local === undefined ? null : readAddress(local, 0, local.length),
    port: data.port?.readUInt16BE(0) ?? 0,
    learning: data.learning === 1,
    proxy: data.proxy === 1,
    ...(data.portRange?.some(Boolean) && { hasSourcePorts: true }),
  }
}
