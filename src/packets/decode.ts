/**
 * Decodes Ethernet frames into one line of text each, with the addresses and the kind of packet. A truncated frame is
 * not an error.
 */
import { plural } from "../base/name-list.ts"
import { formatIp } from "../model/addresses/ip.ts"
import { STANDBY_PORT, TUNNEL_PORT } from "../model/tunnel/addresses.ts"
import { ETHERNET_BYTES, readMacText, readUint16, readUint32, viewOf } from "./fields.ts"

export interface DecodedFrame {
  /** Ethernet addresses. */
  macs: { from: string; to: string }
  /** The IP addresses, or for ARP the sender's and target's addresses; null for other frames. */
  ips: { from: string; to: string } | null
  /** A description in printable text, such as `TCP 40112 > 80 [SYN]` or `ARP who has 10.65.10.3`. */
  summary: string
}

export interface VxlanFrame {
  /** The addresses of the two VTEPs. */
  outer: { from: string; to: string }
  vni: number
  inner: DecodedFrame
  /** Where the inner frame begins. */
  innerAt: number
}

const ETHERTYPES: Record<number, string> = { 35020: "LLDP", 34997: "experimental" }
/** The EtherTypes of VLAN tags (IEEE 802.1Q and 802.1ad). */
const VLAN_TYPES = [0x8100, 0x88a8]
const VLAN_TAG_BYTES = 4
const VLAN_TAGS_MAX = 2
const VXLAN_VNI_VALID = 0x08
/** The all-zero MAC, which frames of `lo` have, and so does the header that is added to packets of a tunnel device. */
const NO_MAC = "00:00:00:00:00:00"
const TUNNEL_PORTS = [TUNNEL_PORT, STANDBY_PORT]
const DNS_PORTS = [53, 5353]

/** Reads fields of a frame. Bytes beyond the end count as zero. */
class Bytes {
  constructor(private readonly bytes: Uint8Array) {}
  get length(): number {
    return this.bytes.length
  }
  byte(at: number): number {
    return this.bytes[at] ?? 0
  }
  half(at: number): number {
    return readUint16(this.bytes, at)
  }
  word(at: number): number {
    return readUint32(this.bytes, at)
  }
  slice(from: number): Uint8Array {
    return this.bytes.subarray(Math.min(from, this.length))
  }
  mac(at: number): string {
    return readMacText(this.bytes, at)
  }
  ip(at: number, family: 4 | 6): string {
    const count = family === 4 ? 4 : 16
    let value = 0n
    for (let i = 0; i < count; i++) value = (value << 8n) | BigInt(this.byte(at + i))
    return formatIp({ family, value })
  }
}

export function decodeFrame(frame: Uint8Array): DecodedFrame {
  const bytes = new Bytes(frame)
  return { macs: { from: bytes.mac(6), to: bytes.mac(0) }, ...payload(bytes, 0) }
}

/**
 * Decodes a frame from its EtherType on. `bytes` must have the EtherType at offset 12, and `tags` is the number of VLAN
 * tags that were skipped to get it there.
 */
function payload(bytes: Bytes, tags: number): Omit<DecodedFrame, "macs"> {
  const type = bytes.half(12)
  if (bytes.length < ETHERNET_BYTES) return { ips: null, summary: "cut frame" }
  if (type === 0x0806) return arp(bytes)
  if (type === 0x0800) return ipv4(bytes)
  if (type === 0x86dd) return ipv6(bytes)
  if (VLAN_TYPES.includes(type) && tags < VLAN_TAGS_MAX) {
    const { ips, summary } = payload(new Bytes(bytes.slice(VLAN_TAG_BYTES)), tags + 1)
    return { ips, summary: `VLAN ${bytes.half(14) & 0xfff}, ${summary}` }
  }
  const name = ETHERTYPES[type] ?? `EtherType 0x${type.toString(16).padStart(4, "0")}`
  return { ips: null, summary: `${name}, ${bytes.length + tags * VLAN_TAG_BYTES} bytes` }
}

/** Decodes the VXLAN packet (RFC 7348) in a frame of the underlay. Returns null if the frame is not VXLAN. */
export function decodeVxlan(frame: Uint8Array, port: number): VxlanFrame | null {
  const bytes = new Bytes(frame)
  const family = bytes.half(12) === 0x0800 ? 4 : bytes.half(12) === 0x86dd ? 6 : null
  if (family === null) return null
  const protocol = family === 4 ? bytes.byte(23) : bytes.byte(20)
  const udpAt = ETHERNET_BYTES + (family === 4 ? (bytes.byte(14) & 0xf) * 4 : 40)
  if (protocol !== 17 || bytes.half(udpAt + 2) !== port || (bytes.byte(udpAt + 8) & VXLAN_VNI_VALID) === 0) return null
  const outer = addresses(bytes, family)
  const vni = Math.floor(bytes.word(udpAt + 12) / 256)
  return { outer, vni, inner: decodeFrame(bytes.slice(udpAt + 16)), innerAt: udpAt + 16 }
}

export interface Header {
  layer: string
  text: string
}

/**
 * Returns the headers of an IP packet in a frame, outermost first, including the inner headers of VXLAN to `vxlanPort`.
 */
export function decodeHeaders(frame: Uint8Array, vxlanPort: number): Header[] {
  const bytes = new Bytes(frame)
  const { macs, ips, summary } = decodeFrame(frame)
  const isIpv4 = bytes.half(12) === 0x0800
  const fields = isIpv4
    ? `TTL ${bytes.byte(22)}, ${bytes.half(16)} bytes`
    : `hop limit ${bytes.byte(21)}, ${bytes.half(18) + 40} bytes`
  const [protocol = "", ...rest] = summary.split(" ")
  const headers = [
    ...(macs.from === NO_MAC ? [] : [{ layer: "Ethernet", text: `${macs.from} > ${macs.to}` }]),
    ...(ips ? [{ layer: isIpv4 ? "IPv4" : "IPv6", text: `${ips.from} > ${ips.to}, ${fields}` }] : []),
    { layer: protocol, text: rest.join(" ") },
  ]
  const vxlan = decodeVxlan(frame, vxlanPort)
  if (!vxlan) return headers
  const inner = decodeHeaders(frame.subarray(vxlan.innerAt), vxlanPort)
  return [...headers, { layer: "VXLAN", text: `VNI ${vxlan.vni}` }, ...inner]
}

function addresses(bytes: Bytes, family: 4 | 6): { from: string; to: string } {
  const [from, to] = family === 4 ? [26, 30] : [22, 38]
  return { from: bytes.ip(from, family), to: bytes.ip(to, family) }
}

type Body = Pick<DecodedFrame, "ips" | "summary">

function arp(bytes: Bytes): Body {
  const ips = { from: bytes.ip(28, 4), to: bytes.ip(38, 4) }
  const isReply = bytes.half(20) === 2
  return { ips, summary: isReply ? `ARP ${ips.from} is at ${bytes.mac(22)}` : `ARP who has ${ips.to}` }
}

function ipv4(bytes: Bytes): Body {
  const ips = addresses(bytes, 4)
  const fragment = bytes.half(20)
  const at = ETHERNET_BYTES + (bytes.byte(14) & 0xf) * 4
  const offset = (fragment & 0x1fff) * 8
  if (offset > 0) return { ips, summary: `fragment at ${offset}` }
  const dataBytes = Math.max(0, bytes.half(16) - (at - ETHERNET_BYTES))
  const text = transport(bytes, bytes.byte(23), at, dataBytes)
  return { ips, summary: (fragment & 0x2000) !== 0 ? `${text}, first fragment` : text }
}

function ipv6(bytes: Bytes): Body {
  return { ips: addresses(bytes, 6), summary: transport(bytes, bytes.byte(20), ETHERNET_BYTES + 40, bytes.half(18)) }
}

function transport(bytes: Bytes, protocol: number, at: number, dataBytes: number): string {
  if (protocol === 6) return tcp(bytes, at, dataBytes)
  if (protocol === 17) return udp(bytes, at, dataBytes)
  if (protocol === 1) return icmp(bytes, at, ICMP_TYPES, ICMP_CODES)
  if (protocol === 58) return icmp(bytes, at, ICMP6_TYPES, {})
  return `IP protocol ${protocol}, ${dataBytes} bytes`
}

const TCP_FLAGS = ["FIN", "SYN", "RST", "PSH", "ACK", "URG", "ECE", "CWR"]

function tcp(bytes: Bytes, at: number, dataBytes: number): string {
  const flags = TCP_FLAGS.filter((_, bit) => (bytes.byte(at + 13) & (1 << bit)) !== 0)
  const payload = Math.max(0, dataBytes - (bytes.byte(at + 12) >> 4) * 4)
  const size = payload > 0 ? `, ${payload} bytes` : ""
  return `TCP ${bytes.half(at)} > ${bytes.half(at + 2)} [${flags.join(" ")}]${size}`
}

function udp(bytes: Bytes, at: number, dataBytes: number): string {
  const from = bytes.half(at)
  const to = bytes.half(at + 2)
  const dns = DNS_PORTS.some((port) => port === from || port === to) ? dnsSummary(bytes.slice(at + 8)) : null
  const kind = TUNNEL_PORTS.some((port) => port === from || port === to) ? "WireGuard, " : ""
  return `UDP ${from} > ${to}, ${dns ?? `${kind}${Math.max(0, dataBytes - 8)} bytes`}`
}

const ICMP_TYPES: Record<number, string> = {
  0: "echo reply",
  3: "unreachable",
  5: "redirect",
  8: "echo request",
  11: "time exceeded",
}
/** Codes of ICMP "unreachable". */
const ICMP_CODES: Record<number, string> = {
  0: "network unreachable",
  1: "host unreachable",
  3: "port unreachable",
  4: "fragmentation needed",
  13: "administratively prohibited",
}
const ICMP6_TYPES: Record<number, string> = {
  1: "unreachable",
  2: "packet too big",
  3: "time exceeded",
  128: "echo request",
  129: "echo reply",
  133: "router solicitation",
  134: "router advertisement",
  135: "neighbour solicitation",
  136: "neighbour advertisement",
  143: "multicast listener report",
}

function icmp(bytes: Bytes, at: number, types: Record<number, string>, codes: Record<number, string>): string {
  const type = bytes.byte(at)
  const code = bytes.byte(at + 1)
  const name = type === 3 ? (codes[code] ?? types[type]) : types[type]
  const isEcho = name?.startsWith("echo") === true
  return `ICMP ${name ?? `type ${type}`}${isEcho ? ` id ${bytes.half(at + 4)} seq ${bytes.half(at + 6)}` : ""}`
}

// The code below summarises a DNS message in one line: its question, and the number of answers or the error.

const TYPES: Record<number, string> = {
  1: "A",
  2: "NS",
  5: "CNAME",
  6: "SOA",
  12: "PTR",
  15: "MX",
  16: "TXT",
  28: "AAAA",
  33: "SRV",
}
const ERRORS = ["", "FORMERR", "SERVFAIL", "NXDOMAIN", "NOTIMP", "REFUSED"]
const HEADER_BYTES = 12
const NAME_MAX_BYTES = 255

/** Summarises a DNS message. Returns null if the message has no question or is truncated within it. */
function dnsSummary(message: Uint8Array): string | null {
  if (message.length < HEADER_BYTES) return null
  const view = viewOf(message)
  const flags = view.getUint16(2)
  if (view.getUint16(4) === 0) return null
  const question = questionName(message)
  if (question === null || question.end + 2 > message.length) return null
  const type = view.getUint16(question.end)
  const asked = `${TYPES[type] ?? `type ${type}`} ${question.name}`
  if ((flags & 0x8000) === 0) return `DNS ${asked}?`
  const error = flags & 0xf
  const count = view.getUint16(6)
  return `DNS ${asked}: ${error === 0 ? plural(count, "answer") : (ERRORS[error] ?? `error ${error}`)}`
}

function questionName(message: Uint8Array): { name: string; end: number } | null {
  const labels: string[] = []
  let at = HEADER_BYTES
  while (at < message.length && at - HEADER_BYTES <= NAME_MAX_BYTES) {
    const length = message[at]!
    if (length === 0) return { name: labels.join(".") || ".", end: at + 1 }
    if (length > 63 || at + 1 + length > message.length) return null
    labels.push(printable(message.subarray(at + 1, at + 1 + length)))
    at += 1 + length
  }
  return null
}

/**
 * Escapes the bytes of a label that are not printable ASCII (RFC 1035, section 5.1), because names come from the
 * network.
 */
function printable(label: Uint8Array): string {
  return [...label]
    .map((byte) => (byte > 0x20 && byte < 0x7f ? String.fromCharCode(byte) : `\\${String(byte).padStart(3, "0")}`))
    .join("")
}
