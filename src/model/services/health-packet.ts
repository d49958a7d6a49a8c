/** The probes with which a node asks another one for its passing members. They take the path of the members' frames. */
import { hex } from "../../base/random.ts"
import type { Family } from "../addresses/ip.ts"
import { emptyProbe, kindOfProbe, PAYLOAD_AT, PROBE_KINDS, probeNodeTag, putHex } from "../diagnostics/probe-packet.ts"

/** The offsets of a health packet's fields in the frame's payload. */
const AT = { part: 6, parts: 7, from: 8, to: 24, round: 40, version: 48, entries: 52 }
const TAG_BYTES = 10
const ENTRY_BYTES = TAG_BYTES + 1
/** The most entries in one packet, so that it fits the smallest MTU that IPv6 allows. */
export const PART_MAX_ENTRIES = 96
export const PARTS_MAX = 255

/** A passing member's `memberTag`, and the address family in which the member fails, if any. */
export type PassingEntry = readonly [tag: string, failsIn: Family | undefined]

export interface HealthPacket {
  kind: "healthAsk" | "healthAnswer"
  /** The ids of the sending and the receiving node, truncated by `probeNodeTag`. */
  from: string
  to: string
  /** The id of the exchange: 16 hexadecimal digits that the asking node has chosen. */
  round: string
  /**
   * The version of the list of passing members: in a request the asking node's, in an answer the current. 0 is none.
   */
  version: number
  /**
   * Which of the `parts` pieces of the list of passing members this packet has. The list is sent only if the asking
   * node lacks its version.
   */
  part: number
  parts: number
  entries: readonly PassingEntry[]
}

/**
 * Identifies a member by service and MAC. Its endpoint id would not do: a container that restarts while no server
 * answers has a new endpoint, which the other nodes lack.
 */
export function memberTag(serviceId: string, { mac }: { mac: string }): string {
  const digits = mac.replaceAll(":", "")
  return serviceId.slice(0, 2 * TAG_BYTES - digits.length) + digits
}

/** Returns the tag under which a stalled member is listed. */
export function stalledTag(serviceId: string, endpoint: { mac: string }): string {
  return hex(Uint8Array.fromHex(memberTag(serviceId, endpoint)).map((byte) => ~byte))
}

/**
 * Returns the tag of the entry by which a host says that it does not forward connections of published ports to its
 * members in this family. No member has that tag.
 */
export function blockedTag(family: Family): string {
  return `0${family}`.padEnd(2 * TAG_BYTES, "f")
}

export function encodeHealth({ kind, from, to, round, version, part, parts, entries }: HealthPacket): Uint8Array {
  const bytes = emptyProbe(PROBE_KINDS[kind], AT.entries + entries.length * ENTRY_BYTES)
  const payload = bytes.subarray(PAYLOAD_AT)
  payload.set([part, parts], AT.part)
  putHex(payload, AT.from, probeNodeTag(from))
  putHex(payload, AT.to, probeNodeTag(to))
  putHex(payload, AT.round, round)
  new DataView(bytes.buffer).setUint32(PAYLOAD_AT + AT.version, version)
  for (const [at, [tag, failsIn = 0]] of entries.entries()) {
    putHex(payload, AT.entries + at * ENTRY_BYTES, tag)
    payload[AT.entries + at * ENTRY_BYTES + TAG_BYTES] = failsIn
  }
  return bytes
}

/** Decodes a health packet, or returns null for any other UDP payload. */
export function decodeHealth(bytes: Uint8Array): HealthPacket | null {
  const kind = (["healthAsk", "healthAnswer"] as const).find((each) => PROBE_KINDS[each] === kindOfProbe(bytes))
  const payload = bytes.subarray(PAYLOAD_AT)
  const count = (payload.length - AT.entries) / ENTRY_BYTES
  if (!kind || !Number.isInteger(count) || count < 0 || count > PART_MAX_ENTRIES) return null
  const digits = (first: number, end: number) => hex(payload.subarray(first, end))
  const entries = Array.from({ length: count }, (_, at): PassingEntry => {
    const first = AT.entries + at * ENTRY_BYTES
    return [digits(first, first + TAG_BYTES), ([4, 6] as const).find((each) => each === payload[first + TAG_BYTES])]
  })
  return {
    kind,
    from: digits(AT.from, AT.to),
    to: digits(AT.to, AT.round),
    round: digits(AT.round, AT.version),
    version: new DataView(payload.buffer, payload.byteOffset).getUint32(AT.version),
    part: payload[AT.part]!,
    parts: payload[AT.parts]!,
    entries,
  }
}
