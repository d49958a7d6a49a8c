/** For tests: encodes queries as a client does, and formats messages as text. */
import { ipBytes, parseIp } from "../model/addresses/ip.ts"
import { viewOf } from "../packets/fields.ts"
import { parseQuery, type Query, TYPE } from "./message.ts"

const TYPE_NAMES = new Map(Object.entries(TYPE).map(([name, number]) => [number, name]))
const RCODE_NAMES = ["NOERROR", "FORMERR", "SERVFAIL", "NXDOMAIN", "NOTIMP", "REFUSED"]
const FLAGS = [
  [0x8000, "qr"],
  [0x0400, "aa"],
  [0x0200, "tc"],
  [0x0100, "rd"],
  [0x0080, "ra"],
  [0x0020, "ad"],
  [0x0010, "cd"],
] as const

export type TypeName = keyof typeof TYPE | "TXT"

export interface QuestionOptions {
  id?: number
  flags?: number
  class?: number
  /** The UDP buffer size that the client announces by EDNS. */
  edns?: number
  ednsVersion?: number
  dnssecOk?: boolean
}

const u16 = (value: number) => [value >> 8, value & 255]

export function wireName(name: string): number[] {
  const labels = name === "." ? [] : name.replace(/\.$/, "").split(".")
  return [...labels.flatMap((label) => [label.length, ...Buffer.from(label, "latin1")]), 0]
}

export function typeNumber(type: TypeName): number {
  return type === "TXT" ? 16 : TYPE[type]
}

export function question(name: string, type: TypeName = "A", options: QuestionOptions = {}): Uint8Array {
  const { id = 0x1234, flags = 0x0100, edns, ednsVersion = 0, dnssecOk = false } = options
  const opt = [0, ...u16(41), ...u16(edns ?? 0), 0, ednsVersion, dnssecOk ? 0x80 : 0, 0, 0, 0]
  return Uint8Array.from([
    ...u16(id),
    ...u16(flags),
    ...[0, 1, 0, 0, 0, 0, 0, edns === undefined ? 0 : 1],
    ...wireName(name),
    ...u16(typeNumber(type)),
    ...u16(options.class ?? 1),
    ...(edns === undefined ? [] : opt),
  ])
}

/**
 * Renders a message as its code and flags, its question, and its records with their TTL, such as `NOERROR qr aa rd ra;
 * web A?; web 1 A 10.65.10.2; edns 1232`. Throws for a malformed message.
 */
export function readable(bytes: Uint8Array): string {
  const view = viewOf(bytes)
  const flags = view.getUint16(2)
  const flagNames = FLAGS.filter(([bit]) => flags & bit).map(([, name]) => name)
  const parts = [[RCODE_NAMES[flags & 15], ...flagNames].join(" ")]
  let at = 12
  for (let left = view.getUint16(4); left > 0; left--) {
    const name = readName(bytes, at)
    parts.push(`${name.text} ${typeName(view.getUint16(name.end))}?`)
    at = name.end + 4
  }
  for (let left = view.getUint16(6) + view.getUint16(8) + view.getUint16(10); left > 0; left--) {
    const name = readName(bytes, at)
    const type = view.getUint16(name.end)
    const ttl = view.getUint32(name.end + 4)
    const length = view.getUint16(name.end + 8)
    const start = name.end + 10
    const end = name.end + 10 + length
    if (end > bytes.length) throw new Error("a record is cut off")
    if (type === TYPE.OPT) parts.push(describeOpt(view, name.end))
    else parts.push(`${name.text} ${ttl} ${typeName(type)} ${data(bytes, type, start, end)}`)
    at = end
  }
  if (at !== bytes.length) throw new Error(`${bytes.length - at} bytes too many`)
  return parts.join("; ")
}

function describeOpt(view: DataView, at: number): string {
  const extended = view.getUint8(at + 4)
  return `edns ${view.getUint16(at + 2)}${extended > 0 ? ` rcode+${extended << 4}` : ""}${view.getUint8(at + 6) & 0x80 ? " do" : ""}`
}

function typeName(type: number): string {
  return TYPE_NAMES.get(type) ?? (type === 16 ? "TXT" : String(type))
}

function data(bytes: Uint8Array, type: number, start: number, end: number): string {
  const raw = bytes.subarray(start, end)
  if (type === TYPE.A) return raw.join(".")
  if (type === TYPE.PTR || type === TYPE.CNAME || type === TYPE.SOA) return readName(bytes, start).text
  if (type === TYPE.SRV)
    return [...[0, 2, 4].map((at) => (raw[at]! << 8) | raw[at + 1]!), readName(bytes, start + 6).text].join(" ")
  const hex = Buffer.from(raw).toString("hex")
  return type === TYPE.AAAA ? (hex.match(/.{4}/g) ?? []).join(":") : hex
}

function readName(bytes: Uint8Array, start: number): { text: string; end: number } {
  const labels: string[] = []
  let at = start
  let end = -1
  let jumps = 0
  for (;;) {
    const length = bytes[at]
    if (length === undefined || jumps > 10) throw new Error("a name that does not end")
    if (length >= 0xc0) {
      if (end < 0) end = at + 2
      at = ((length & 63) << 8) | bytes[at + 1]!
      jumps++
      continue
    }
    at++
    if (length === 0) break
    labels.push(Buffer.from(bytes.subarray(at, at + length)).toString("latin1"))
    at += length
  }
  return { text: labels.length === 0 ? "." : labels.join("."), end: end < 0 ? at : end }
}

/** Encodes the response to a query. A record is `NAME ADDRESS`, or `NAME TARGET` for a CNAME. */
export function responseTo(
  query: Uint8Array,
  answers: readonly string[],
  additional: readonly string[] = [],
): Uint8Array {
  const encode = (record: string) => {
    const [name, value] = record.split(" ") as [string, string]
    const data = parseIp(value) ? [...ipBytes(value)] : wireName(value)
    const addressType = data.length === 4 ? TYPE.A : TYPE.AAAA
    return [
      ...wireName(name),
      ...[parseIp(value) ? addressType : TYPE.CNAME, 1, 0, 0, data.length].flatMap(u16),
      ...data,
    ]
  }
  return Uint8Array.from([
    ...query.subarray(0, 2),
    ...[0x8180, 1, answers.length, 0, additional.length].flatMap(u16),
    ...query.subarray(12, readName(query, 12).end + 4),
    ...[...answers, ...additional].flatMap(encode),
  ])
}

export function parsed(message: Uint8Array): Query {
  const result = parseQuery(message)
  if ("malformed" in result) throw new Error("a malformed query")
  return result.query
}
