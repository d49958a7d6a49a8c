/**
 * Writes and reads the elements of nf_tables sets and maps. Keys and values are in hexadecimal; a set's value is empty.
 */
import type { Steps } from "../base/steps.ts"
import { GET_ELEMENT, type NetfilterSocket, NEW_ELEMENT, type NftChange, nftType } from "./nfnetlink.ts"
import { hostOrder, LIST_ELEMENT, NFT_JUMP } from "./nft-rules.ts"
import {
  attributeList,
  attributesOf,
  bytes,
  encodeAttributes,
  nested,
  number,
  text,
  wideNumber,
} from "./nf-attributes.ts"

/** The elements of sets and maps, by the name of the set or map and then by the element's key. */
export type MapElements = Map<string, Map<string, string>>

/**
 * The attribute NFTA_SET_ELEM_LIST_ELEMENTS, and the attributes of one element
 * (include/uapi/linux/netfilter/nf_tables.h).
 */
const ELEMENT = { list: 3, key: 1, value: 2, expiration: 5, expression: 7 } as const
/** The size of `struct nlattr`, which has a length and a type. */
const HEADER_BYTES = 4
const NOTHING = Buffer.alloc(0)
/** The number of elements in one message is limited, because their list is one attribute, whose length has 16 bits. */
const ELEMENTS_PER_CHANGE_MAX = 512

/** Encodes a number as a part of a concatenated key, in hexadecimal and padded to four bytes. */
export function keyPart(value: number, bytes: number): string {
  const digits = value.toString(16).padStart(2 * bytes, "0")
  return digits.padEnd(8, "0")
}

/** Encodes a mark as a part of a key, in hexadecimal and in host byte order. */
export function markPart(mark: number): string {
  return hostOrder(mark).toHex()
}

/** Encodes a jump to `chain` as the value of a verdict map. */
export function jumpValue(chain: string): string {
  return encodeAttributes([number(1, NFT_JUMP), text(2, chain)]).toString("hex")
}

/** Returns the changes that add or delete elements of a set or map. `type` is NEW_ELEMENT or DELETE_ELEMENT. */
export function changeMapElements(
  type: number,
  table: string,
  map: string,
  elements: readonly (readonly [key: string, value: string, expiresInMs?: number])[],
  hasVerdicts = false,
): NftChange[] {
  const data = (hex: string) => bytes(1, Buffer.from(hex, "hex"))
  const encodeValue = (hex: string) => (hasVerdicts ? nested(2, [Buffer.from(hex, "hex")]) : data(hex))
  const encoded = elements.map(([key, value, expiresInMs]) => {
    const values = type === NEW_ELEMENT && value !== "" ? [nested(ELEMENT.value, [encodeValue(value)])] : []
    if (expiresInMs !== undefined) values.push(wideNumber(ELEMENT.expiration, expiresInMs))
    return nested(LIST_ELEMENT, [nested(ELEMENT.key, [data(key)]), ...values])
  })
  const parts = Map.groupBy(encoded, (_, at) => Math.floor(at / ELEMENTS_PER_CHANGE_MAX))
  return [...parts.values()].map((part) => ({
    type,
    attributes: [text(1, table), text(2, map), nested(ELEMENT.list, part)],
  }))
}

/** Reads the elements of a set or map. The result is empty if the set or map does not exist. */
export function readElements(socket: NetfilterSocket, family: number, table: string, map: string): Map<string, string> {
  const found = new Map<string, string>()
  for (const list of dumpElements(socket, family, table, map)) addElements(list, found)
  return found
}

/** Reads the milliseconds until one element of a set expires. Returns 0 if the set lacks the element. */
export function readExpiry(socket: NetfilterSocket, family: number, table: string, set: string, key: string): number {
  const [request] = changeMapElements(GET_ELEMENT, table, set, [[key, ""]])
  const answer = socket.get(GET_ELEMENT, request!.attributes, family)
  const [element] = timedElements([attributesOf(answer ?? NOTHING).get(ELEMENT.list) ?? NOTHING])
  return element?.expiresInMs ?? 0
}

/** Calls `visit` for each element of a large set or map, in steps. Nothing else may use the socket meanwhile. */
export function readElementsInSteps(
  socket: NetfilterSocket,
  family: number,
  table: string,
  map: string,
  visit: (key: string, value: string) => void,
): Steps<void> {
  return socket.listInSteps(nftType(GET_ELEMENT), family, [text(1, table), text(2, map)], ({ attributes }) =>
    addElements(attributesOf(attributes).get(ELEMENT.list) ?? NOTHING, { set: visit }),
  )
}

/** Dumps the elements of a set or map, and returns their lists undecoded. */
export function dumpElements(socket: NetfilterSocket, family: number, table: string, set: string): Buffer[] {
  const messages = socket.dump(GET_ELEMENT, [text(1, table), text(2, set)], family)
  return messages.map((message) => attributesOf(message).get(ELEMENT.list) ?? NOTHING)
}

/**
 * Decodes the elements of a set that rules update. `expiresInMs` is 0 without a timeout, and `packets` is 0 without a
 * counter.
 */
export function* timedElements(
  lists: readonly Buffer[],
): Generator<{ key: Buffer; expiresInMs: number; packets: number }> {
  const inner = (outer: Buffer | undefined, type: number) => outer && attributesOf(outer).get(type)
  const numberOf = (value: Buffer | undefined) => Number(value?.readBigUInt64BE(0) ?? 0)
  for (const list of lists)
    for (const [, element] of attributeList(list)) {
      const parts = attributesOf(element)
      // The packet count is the attribute NFTA_COUNTER_PACKETS (2) inside NFTA_EXPR_DATA (2).
      const packets = numberOf(inner(inner(parts.get(ELEMENT.expression), 2), 2))
      yield { key: inner(parts.get(ELEMENT.key), 1)!, expiresInMs: numberOf(parts.get(ELEMENT.expiration)), packets }
    }
}

/**
 * Decodes a list of elements into `found`. It reads by offsets, because a buffer and a map for each of thousands of
 * elements would take milliseconds.
 */
function addElements(list: Buffer, found: { set(key: string, value: string): unknown }): void {
  const hex = list.toString("hex")
  const endOf = (attribute: number) => attribute + ((list.readUInt16LE(attribute) + 3) & ~3)
  for (let element = 0; element < list.length; element = endOf(element)) {
    const parts: string[] = []
    // A key or value is an attribute within an attribute.
    for (let at = element + HEADER_BYTES; at < endOf(element); at = endOf(at))
      parts[list[at + 2]!] = hex.slice(
        2 * (at + 2 * HEADER_BYTES),
        2 * (at + HEADER_BYTES + list.readUInt16LE(at + HEADER_BYTES)),
      )
    found.set(parts[ELEMENT.key] ?? "", parts[ELEMENT.value] ?? "")
  }
}

/** Encodes a port as the whole value of a map's element, which has no padding. */
export function portValue(port: number): string {
  return port.toString(16).padStart(4, "0")
}
