/** The probes with which a node asks another one for its passing members. They take the path of the members' frames. */
import { hex } from "../../base/random.ts"
import type { Family } from "../addresses/ip.ts"
import { emptyProbe, kindOfProbe, PAYLOAD_AT, PROBE_KINDS, probeNodeTag, putHex } from "../diagnostics/probe-packet.ts"

/** Offsets in the frame's payload. */
const AT = { part: 6, parts: 7, from: 8, to: 24, round: 40, version: 48, entries: 52 }
const TAG_BYTES = 10
const ENTRY_BYTES = TAG_BYTES + 1
/** A part passes the narrowest path that carries IPv6. */
export const PART_MAX_ENTRIES = 96
export const PARTS_MAX = 255

/** A member that passes, by its `memberTag`, with the family in which it does not. */
export type PassingEntry = readonly [tag: string, failsIn: Family | undefined]

export interface HealthPacket {
  kind: "healthAsk" | "healthAnswer"
  /** Node ids, as far as `probeNodeTag` keeps them. */
  from: string
  to: string
  /** 16 hexadecimal digits that the asking node has chosen. */
  round: string
  /** Of the list of passing members: the one that the asking node has, or the present one. 0: none. */
  version: number
  /** The list comes in parts, and only if the asking node lacks it. */
  part: number
  parts: number
  entries: readonly PassingEntry[]
}

/** By the MAC: a container that restarts while no server answers has a new endpoint, which the other nodes lack. */
export function memberTag(serviceId: string, { mac }: { mac: string }): string {
  const digits = mac.replaceAll(":", "")
  return serviceId.slice(0, 2 * TAG_BYTES - digits.length) + digits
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

/** Null for any other UDP payload. */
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
