/**
 * Decodes links. Common attributes are read in place, since there may be thousands of links; the data of vxlan and
 * bridge devices is decoded by npm's `netlink`.
 */
import type { Bridge, Vxlan } from "netlink/dist/rt/ifla"
import { parseBridge, parseVxlan } from "netlink/dist/rt/ifla"
import {
  AF_BRIDGE,
  IFF_LOWER_UP,
  IFF_UP,
  IFLA_ADDRESS,
  IFLA_ALT_IFNAME,
  IFLA_IFALIAS,
  IFLA_IFNAME,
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
  IFLA_OPERSTATE,
  IFLA_PROP_LIST,
  IFLA_PROTINFO,
} from "./constants.ts"
import { type AttributeReader, attributesAfter, malformed, type ReceivedMessage } from "./message.ts"
import { type BridgePort, decodePort } from "./bridge-port.ts"
import { readAddress } from "./address-bytes.ts"

/** RFC 2863 operational states, as `ip` prints them (include/uapi/linux/if.h). */
const OPERSTATES = ["unknown", "notpresent", "down", "lowerlayerdown", "testing", "dormant", "up"] as const
export type OperState = (typeof OPERSTATES)[number]

/** `struct ifinfomsg`. */
const IFINFOMSG_BYTES = 16

export interface VxlanInfo {
  vni: number
  local: string | null
  port: number
  /** Index of the underlay device it is bound to; null for none. */
  device: number | null
  learning: boolean
  proxy: boolean
  l2miss: boolean
  l3miss: boolean
  udpCsum: boolean
  ttl: number
}

export interface BridgeInfo {
  vlanFiltering: boolean
  vlanDefaultPvid: number
  mcastSnooping: boolean
  ageingSeconds: number
}

export interface Link {
  index: number
  name: string
  /** `bridge`, `vxlan`, `veth`, ...; null for loopback and physical interfaces. */
  kind: string | null
  /** Null if the hardware address does not have six bytes. */
  mac: string | null
  /** Bytes. */
  mtu: number
  /** The largest MTU that the driver accepts; left out if it names none. */
  maxMtu?: number
  /** IFF_* of include/uapi/linux/if.h. */
  flags: number
  /** Set up by the administrator (IFF_UP). */
  up: boolean
  /** Up, with a carrier. */
  lowerUp: boolean
  operState: OperState
  /** Index of the bridge it is a port of. */
  master: number | null
  alias: string | null
  altnames: string[]
  /** IFLA_LINK. For a veth: the index of its peer, in the namespace `linkNetnsid`. */
  link: number | null
  /** The nsid of the namespace that contains `link`; null for the same namespace. */
  linkNetnsid: number | null
  vxlan: VxlanInfo | null
  bridge: BridgeInfo | null
  /** Bridge port flags; null if the link is not a bridge port. */
  port: BridgePort | null
}

/** Decodes an RTM_NEWLINK or RTM_DELLINK message. Messages of family AF_BRIDGE describe the link as a port only. */
export function decodeLink(message: ReceivedMessage): Link {
  const attributes = attributesAfter(message, IFINFOMSG_BYTES)
  const flags = message.view.getUint32(message.start + 8, true)
  const link: Link = {
    index: message.view.getInt32(message.start + 4, true),
    name: "",
    kind: null,
    mac: null,
    mtu: 0,
    flags,
    up: (flags & IFF_UP) !== 0,
    lowerUp: (flags & IFF_LOWER_UP) !== 0,
    operState: "unknown",
    master: null,
    alias: null,
    altnames: [],
    link: null,
    linkNetnsid: null,
    vxlan: null,
    bridge: null,
    port: null,
  }
  const isPort = message.view.getUint8(message.start) === AF_BRIDGE
  while (attributes.next()) {
    if (isPort && attributes.type === IFLA_PROTINFO) link.port = decodePort(attributes.nested())
    else decodeAttribute(link, attributes)
  }
  return link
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
    case IFLA_OPERSTATE:
      link.operState = OPERSTATES[attribute.u8()] ?? "unknown"
      break
    case IFLA_MASTER:
      link.master = attribute.u32()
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
    else if (info.type === IFLA_INFO_DATA) decodeKind(link, info.copy())
    else if (info.type === IFLA_INFO_SLAVE_DATA && slaveKind === "bridge") link.port = decodePort(info.nested())
  }
}

/** The kernel sends the kind before its data. */
function decodeKind(link: Link, data: Buffer): void {
  try {
    if (link.kind === "vxlan") link.vxlan = vxlanInfo(parseVxlan(data))
    else if (link.kind === "bridge") link.bridge = bridgeInfo(parseBridge(data))
  } catch (error) {
    throw malformed(`the ${link.kind} data of ${link.name}: ${String(error)}`)
  }
}

function vxlanInfo(data: Vxlan): VxlanInfo {
  const local = data.local ?? data.local6
  return {
    vni: data.id ?? 0,
    local: local === undefined ? null : readAddress(local, 0, local.length),
    port: data.port?.readUInt16BE(0) ?? 0,
    device: data.link || null,
    learning: data.learning === 1,
    proxy: data.proxy === 1,
    l2miss: data.l2miss === 1,
    l3miss: data.l3miss === 1,
    udpCsum: data.udpCsum === 1,
    ttl: data.ttl ?? 0,
  }
}

function bridgeInfo(data: Bridge): BridgeInfo {
  return {
    vlanFiltering: data.vlanFiltering?.readUInt8(0) === 1,
    vlanDefaultPvid: data.vlanDefaultPvid?.readUInt16LE(0) ?? 0,
    mcastSnooping: data.mcastSnooping?.readUInt8(0) === 1,
    ageingSeconds: (data.ageingTime?.readUInt32LE(0) ?? 0) / 100,
  }
}
