/**
 * Encodes the note by which `nft` prints a set with `typeof`. A key that is a plain number has no type that `nft` can
 * read back, so a saved rule set loads only if such a set names the expressions of its key and value. The numbers are
 * those of include/expression.h, include/proto.h and include/libnftnl/udata.h in the sources of nftables and libnftnl.
 */

const USER_DATA = { keyByteOrder: 0, valueByteOrder: 1, keyExpression: 3, valueExpression: 4 }
const BYTE_ORDER = { ofParts: 0, host: 1, network: 2 }
const KINDS = { payload: 7, meta: 9, concatenation: 13, numgen: 23 }
const TRANSPORT_HEADER = 3

/** The kind and the fields of an expression of each type. */
const EXPRESSIONS = {
  ifname: [KINDS.meta, [6]],
  ether_addr: [KINDS.payload, [17, 2]],
  ipv4_addr: [KINDS.payload, [12, 12]],
  ipv6_addr: [KINDS.payload, [13, 9]],
  inet_service: [KINDS.payload, [11, 2]],
  number: [KINDS.numgen, [0, 1, 0]],
  raw64: [KINDS.payload, [0, 0, TRANSPORT_HEADER, 64, 64]],
} as const

type Part = keyof typeof EXPRESSIONS

/** Returns the user data of a set with this key, or of a map with this key and value. */
export function typeofNote(key: readonly string[], value?: readonly string[]): Uint8Array {
  const entries = [
    numberEntry(USER_DATA.keyByteOrder, byteOrderOf(key)),
    value ? numberEntry(USER_DATA.valueByteOrder, byteOrderOf(value)) : [],
    entry(USER_DATA.keyExpression, expressionOf(key)),
    value ? entry(USER_DATA.valueExpression, expressionOf(value)) : [],
  ]
  return Uint8Array.from(entries.flat())
}

function byteOrderOf(parts: readonly string[]): number {
  if (parts.length > 1) return BYTE_ORDER.ofParts
  return parts[0] === "number" ? BYTE_ORDER.host : BYTE_ORDER.network
}

function expressionOf(parts: readonly string[]): number[] {
  if (parts.length > 1)
    return withKind(
      KINDS.concatenation,
      parts.flatMap((part, at) => entry(at, expressionOf([part]))),
    )
  const [kind, fields] = EXPRESSIONS[parts[0] as Part]
  return withKind(
    kind,
    fields.flatMap((field, at) => numberEntry(at, field)),
  )
}

function withKind(kind: number, data: number[]): number[] {
  return [...numberEntry(0, kind), ...entry(1, data)]
}

/** All numbers here fit into the first of their four bytes. */
function numberEntry(type: number, value: number): number[] {
  return entry(type, [value, 0, 0, 0])
}

function entry(type: number, value: number[]): number[] {
  return [type, value.length, ...value]
}
