/** The kernel's WireGuard over generic netlink, as `wg show` and `wg set` use it (include/uapi/linux/wireguard.h). */
import { socketAddress } from "../linux/net/ip-sockets.ts"
import { ipBytes } from "../model/addresses/ip.ts"
import {
  type DeviceChange,
  formatEndpoint,
  newObservedPeer,
  type ObservedDevice,
  type ObservedPeer,
  type PeerChange,
  splitEndpoint,
} from "../model/tunnel/wireguard.ts"
import { addressFamily, readAddress, splitPrefix } from "./address-bytes.ts"
import {
  type AttributeReader,
  attributesAfter,
  malformed,
  type MessageWriter,
  type ReceivedMessage,
} from "./message.ts"
import type { QuerySocket, RequestTarget } from "./request.ts"
import { NetlinkSocket } from "./socket.ts"
import { nullOnErrno } from "../linux/errno.ts"

/** The constants of generic netlink (include/uapi/linux/genetlink.h). */
const NETLINK_GENERIC = 16
const GENL_HEADER_BYTES = 4
const GENL_VERSION = 1
const GENL_ID_CTRL = 16
const CTRL_CMD_GETFAMILY = 3
const CTRL_ATTR = { familyId: 1, familyName: 2 } as const

const COMMAND = { get: 0, set: 1 } as const
const DEVICE = { name: 2, privateKey: 3, port: 6, peers: 8 } as const
const PEER = { key: 1, flags: 3, endpoint: 4, keepalive: 5, handshake: 6, received: 7, sent: 8, allowedIps: 9 } as const
const PEER_FLAG = { remove: 1, replaceAllowedIps: 2 } as const
const ALLOWED_IP = { family: 1, address: 2, length: 3 } as const

/** Opens a generic netlink socket. Its errors do not show the request, which may hold a private key. */
export function openGenericSocket(namespace?: string): NetlinkSocket {
  return NetlinkSocket.open({ family: NETLINK_GENERIC, namespace, describe: () => "wireguard" })
}

/** The message type of a generic netlink family; null if the kernel lacks it. The request loads its module. */
export function familyId(socket: QuerySocket, name: string): number | null {
  const build = (writer: MessageWriter) => {
    putHeader(writer, CTRL_CMD_GETFAMILY)
    writer.attributeString(CTRL_ATTR.familyName, name)
  }
  const decode = (message: ReceivedMessage) => {
    const attributes = attributesAfter(message, GENL_HEADER_BYTES)
    if (attributes.find(CTRL_ATTR.familyId)) return attributes.u16()
    throw malformed("a family without its id")
  }
  return nullOnErrno(["ENOENT"], () => socket.get(GENL_ID_CTRL, build, decode))
}

function putHeader(writer: MessageWriter, command: number): void {
  writer.u8(command)
  writer.u8(GENL_VERSION)
  writer.u16(0)
}

/**
 * Configures a WireGuard device. It sends one request for the device and one for each peer, so that no request outgrows
 * a message.
 */
export function setDevice(target: RequestTarget, family: number, name: string, change: DeviceChange): void {
  const request = (put: (writer: MessageWriter) => void) => {
    const writer = target.begin(family, 0)
    putHeader(writer, COMMAND.set)
    writer.attributeString(DEVICE.name, name)
    put(writer)
    target.end()
  }
  request((writer) => {
    if (change.privateKey) writer.attributeBytes(DEVICE.privateKey, Buffer.from(change.privateKey, "base64"))
    if (change.port) writer.attributeU16(DEVICE.port, change.port)
  })
  for (const peer of change.peers) request((writer) => putList(writer, DEVICE.peers, [peer], putPeer))
}

function putList<T>(
  writer: MessageWriter,
  type: number,
  items: readonly T[],
  put: (to: MessageWriter, item: T) => void,
) {
  const list = writer.nest(type)
  for (const item of items) {
    const element = writer.nest(0)
    put(writer, item)
    writer.endNest(element)
  }
  writer.endNest(list)
}

function putPeer(writer: MessageWriter, change: PeerChange) {
  const { publicKey, remove, endpoint, keepaliveSeconds, allowedIps, keepIps } = change
  writer.attributeBytes(PEER.key, Buffer.from(publicKey, "base64"))
  writer.attributeU32(
    PEER.flags,
    (remove ? PEER_FLAG.remove : 0) | (allowedIps && !keepIps ? PEER_FLAG.replaceAllowedIps : 0),
  )
  if (endpoint) {
    const { address, port } = splitEndpoint(endpoint)
    writer.attributeBytes(PEER.endpoint, socketAddress(ipBytes(address), port))
  }
  writer.attributeU16(PEER.keepalive, keepaliveSeconds)
  if (allowedIps) putList(writer, PEER.allowedIps, allowedIps, putAllowedIp)
}

function putAllowedIp(writer: MessageWriter, prefix: string): void {
  const { address, length } = splitPrefix(prefix)
  writer.attributeU16(ALLOWED_IP.family, addressFamily(address))
  writer.attributeAddress(ALLOWED_IP.address, address)
  writer.attributeU8(ALLOWED_IP.length, length)
}

/** Reads a WireGuard device with its peers. Fails with ENODEV if there is no such device. */
export function getDevice(socket: QuerySocket, family: number, name: string): ObservedDevice {
  const build = (writer: MessageWriter) => {
    putHeader(writer, COMMAND.get)
    writer.attributeString(DEVICE.name, name)
  }
  const parts = socket.dump(family, family, build, decodeDevice)
  const peers: ObservedPeer[] = []
  for (const peer of parts.flatMap((part) => part.peers)) {
    const last = peers.at(-1)
    // A peer that did not fit its message continues in the next, with its key and further addresses only.
    if (last?.publicKey === peer.publicKey) last.allowedIps = [...last.allowedIps, ...peer.allowedIps]
    else peers.push(peer)
  }
  return { privateKey: parts[0]?.privateKey ?? null, port: parts[0]?.port ?? 0, peers }
}

function decodeDevice(message: ReceivedMessage): ObservedDevice {
  const device: ObservedDevice = { privateKey: null, port: 0, peers: [] }
  const attributes = attributesAfter(message, GENL_HEADER_BYTES)
  while (attributes.next()) {
    if (attributes.type === DEVICE.privateKey) device.privateKey = attributes.copy().toString("base64")
    else if (attributes.type === DEVICE.port) device.port = attributes.u16()
    else if (attributes.type === DEVICE.peers) device.peers = decodeList(attributes, decodePeer)
  }
  return device
}

function decodeList<T>(attribute: AttributeReader, decode: (attributes: AttributeReader) => T): T[] {
  const items: T[] = []
  for (const list = attribute.nested(); list.next();) items.push(decode(list.nested()))
  return items
}

function decodePeer(attributes: AttributeReader): ObservedPeer {
  const peer = newObservedPeer("")
  while (attributes.next()) {
    if (attributes.type === PEER.key) peer.publicKey = attributes.copy().toString("base64")
    else if (attributes.type === PEER.endpoint) peer.endpoint = decodeEndpoint(attributes.copy())
    else if (attributes.type === PEER.keepalive) peer.keepaliveSeconds = attributes.u16()
    else if (attributes.type === PEER.handshake) peer.lastHandshake = decodeTime(attributes.copy())
    else if (attributes.type === PEER.received) peer.receivedBytes = attributes.u64()
    else if (attributes.type === PEER.sent) peer.sentBytes = attributes.u64()
    else if (attributes.type === PEER.allowedIps) peer.allowedIps = decodeList(attributes, decodeAllowedIp)
  }
  return peer
}

/** Decodes a peer's endpoint from a `struct sockaddr_in` or `struct sockaddr_in6`. */
function decodeEndpoint(bytes: Buffer): string {
  if (bytes.length !== 16 && bytes.length !== 28) throw malformed(`an endpoint of ${bytes.length} bytes`)
  const address = bytes.length === 16 ? readAddress(bytes, 4, 4) : readAddress(bytes, 8, 16)
  return formatEndpoint(address, bytes.readUInt16BE(2))
}

/** Converts a `struct __kernel_timespec` to milliseconds. */
function decodeTime(bytes: Buffer): number {
  if (bytes.length !== 16) throw malformed(`a time of ${bytes.length} bytes`)
  return Number(bytes.readBigInt64LE(0) * 1_000n + bytes.readBigInt64LE(8) / 1_000_000n)
}

function decodeAllowedIp(attributes: AttributeReader): string {
  let address: string | null = null
  let length = 0
  while (attributes.next()) {
    if (attributes.type === ALLOWED_IP.address) address = attributes.address()
    else if (attributes.type === ALLOWED_IP.length) length = attributes.u8()
  }
  return `${address}/${length}`
}
