/** Encodes the creation of an nf_tables set. The kernel uses only a key's length; `nft` needs its type to print it. */
import { bytes, NEW_SET, type NftChange, number, text } from "./nfnetlink.ts"

/** `id`: enum datatypes of nft (include/datatype.h). Each part of a key is padded to a multiple of four bytes. */
const KEY_TYPES = {
  ipv4_addr: { id: 7, paddedBytes: 4 },
  ipv6_addr: { id: 8, paddedBytes: 16 },
  ether_addr: { id: 9, paddedBytes: 8 },
  ifname: { id: 41, paddedBytes: 16 },
} as const
/** The type of a concatenation has this many bits for each part. */
const TYPE_BITS = 6
/** libnftnl's user data: NFTNL_UDATA_SET_KEYBYTEORDER, length, BYTEORDER_HOST_ENDIAN. */
const HOST_BYTE_ORDER = Uint8Array.of(0, 4, 1, 0, 0, 0)

/** A device's name, and the addresses that are concatenated with it. */
export type NftSetKey = readonly ["ifname", ...(keyof typeof KEY_TYPES)[]]

/** `id` must be unique in the transaction. */
export function newSet(table: string, name: string, key: NftSetKey, id: number): NftChange {
  const type = key.reduce((sum, part) => (sum << TYPE_BITS) | KEY_TYPES[part].id, 0)
  const length = key.reduce((sum, part) => sum + KEY_TYPES[part].paddedBytes, 0)
  const attributes = [text(1, table), text(2, name), number(3, 0), number(4, type), number(5, length), number(10, id)]
  // Without its byte order, nft prints a lone name as an empty string.
  if (key.length === 1) attributes.push(bytes(13, HOST_BYTE_ORDER))
  return { type: NEW_SET, attributes }
}
