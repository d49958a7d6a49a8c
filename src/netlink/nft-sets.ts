/** Encodes the steps of an nf_tables transaction that create sets and maps. */
import { NEW_SET, type NftChange } from "./nfnetlink.ts"
import { typeofNote } from "./nft-typeof.ts"
import { bytes, nested, number, text, wideNumber } from "./nf-attributes.ts"

const NFT_SET_MAP = 0x8
const NFT_SET_TIMEOUT = 0x10
const NFT_SET_EVAL = 0x20

/**
 * The types of set keys. `id` is from enum datatypes of nft (include/datatype.h). Each part of a key is padded to a
 * multiple of four bytes.
 */
const KEY_TYPES = {
  nf_proto: { id: 2, paddedBytes: 4 },
  /** A number in host byte order, such as a choice by turns or by a hash. */
  number: { id: 4, paddedBytes: 4 },
  /** Eight bytes of a packet that are no field that `nft` knows. */
  raw64: { id: 4, paddedBytes: 8 },
  ipv4_addr: { id: 7, paddedBytes: 4 },
  ipv6_addr: { id: 8, paddedBytes: 16 },
  ether_addr: { id: 9, paddedBytes: 8 },
  /** This type cannot be a part of a concatenation. */
  ether_type: { id: 10, paddedBytes: 2 },
  inet_proto: { id: 12, paddedBytes: 4 },
  inet_service: { id: 13, paddedBytes: 4 },
  mark: { id: 19, paddedBytes: 4 },
  iface_index: { id: 20, paddedBytes: 4 },
  ifname: { id: 41, paddedBytes: 16 },
  /** NFT_DATA_VERDICT can only be the whole value of a map. */
  verdict: { id: 0xffffff00, paddedBytes: 0 },
} as const
/** The type of a concatenation has this many bits for each part. */
const TYPE_BITS = 6
/**
 * The user data by which libnftnl notes keys in host byte order: NFTNL_UDATA_SET_KEYBYTEORDER, length,
 * BYTEORDER_HOST_ENDIAN.
 */
const HOST_BYTE_ORDER = Uint8Array.of(0, 4, 1, 0, 0, 0)
/** The user data by which libnftnl notes a map's values in host byte order (NFTNL_UDATA_SET_DATABYTEORDER). */
const VALUES_IN_HOST_BYTE_ORDER = Uint8Array.of(1, 4, 1, 0, 0, 0)

/** The type of a set's key, as the list of its concatenated parts. */
export type SetKey = readonly (keyof typeof KEY_TYPES)[]

/**
 * Returns the change that creates a set. `id` must be unique in the transaction. The kernel uses only the key's length,
 * but `nft` needs its type to print it.
 */
export function newSet(table: string, name: string, key: SetKey, id: number): NftChange {
  const { type, length } = concatenation(key)
  const attributes = [text(1, table), text(2, name), number(3, 0), number(4, type), number(5, length), number(10, id)]
  // Without a note of the byte order, nft prints a key that is only an interface name as an empty string, and
  // swaps the bytes of an index.
  if (["ifname", "iface_index"].includes(key.join())) attributes.push(bytes(13, HOST_BYTE_ORDER))
  if (key.includes("raw64")) attributes.push(bytes(13, typeofNote(key)))
  return { type: NEW_SET, attributes }
}

function concatenation(parts: SetKey): { type: number; length: number } {
  return {
    type: parts.reduce((sum, part) => (sum << TYPE_BITS) | KEY_TYPES[part].id, 0),
    length: parts.reduce((sum, part) => sum + KEY_TYPES[part].paddedBytes, 0),
  }
}

export interface MapType {
  key: SetKey
  value: SetKey
}

export function newMap(table: string, name: string, type: MapType, id: number): NftChange {
  const key = concatenation(type.key)
  const value = concatenation(type.value)
  // A value that is only a port is not padded. With padding, nft would print another number.
  if (type.value.join() === "inet_service") value.length = 2
  const types = [number(4, key.type), number(5, key.length), number(6, value.type), number(7, value.length)]
  const byteOrder = type.key.join() === "mark" ? [bytes(13, HOST_BYTE_ORDER)] : []
  if (type.key.includes("number")) byteOrder.push(bytes(13, typeofNote(type.key, type.value)))
  if (type.value.join() === "iface_index") byteOrder.push(bytes(13, VALUES_IN_HOST_BYTE_ORDER))
  return {
    type: NEW_SET,
    attributes: [text(1, table), text(2, name), number(3, NFT_SET_MAP), ...types, number(10, id), ...byteOrder],
  }
}

/**
 * How often the kernel frees expired elements. They match nothing, so freeing can wait much longer than the default of
 * a second.
 */
const GC_INTERVAL_MS = 600_000

/** A set that rules update, and whose elements expire. */
export interface ExpiringSet {
  key: SetKey
  timeoutMs: number
  /** The maximum number of elements. */
  size?: number
  gcIntervalMs?: number
}

export function newExpiringSet(table: string, name: string, set: ExpiringSet, id: number): NftChange {
  const { type, length } = concatenation(set.key)
  const key = [number(4, type), number(5, length), ...(set.size ? [nested(9, [number(1, set.size)])] : [])]
  const interval = number(12, set.gcIntervalMs ?? GC_INTERVAL_MS)
  const expiry = [number(3, NFT_SET_TIMEOUT | NFT_SET_EVAL), wideNumber(11, set.timeoutMs), interval]
  return { type: NEW_SET, attributes: [text(1, table), text(2, name), ...key, number(10, id), ...expiry] }
}
