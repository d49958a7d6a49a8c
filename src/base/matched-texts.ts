/**
 * The parts of messages by which another process decides, because no code or field tells it. Releases write and match the
 * same words, so they must not change. Each writer is followed by its reader.
 */

/** In `request_invalid`, followed by the names. */
export const UNKNOWN_FIELD = "unknown field"

/** Whether a daemon has refused a request for a field or parameter that its version does not know. */
export function isUnknownField({ code, message }: { code: string; message: string }): boolean {
  return (code === "request_invalid" || code === "query_invalid") && message.includes(UNKNOWN_FIELD)
}

/** The message of `addresses_exhausted` for an endpoint. */
export function exhaustedText(network: string, ranges: readonly string[]): string {
  return `network ${network}: no free address in ${ranges.join(", ")}`
}

export function isExhausted(network: string, message: string): boolean {
  return message.includes(exhaustedText(network, []))
}

const NARROW_REMEDY = "ovl sends at most"

/** In the message of `tunnel_mtu` once ovl works around the fault. */
export function narrowRemedyText(mtu: number): string {
  return `${NARROW_REMEDY} ${mtu} bytes there`
}

export function hasNarrowRemedy(message: string): boolean {
  return message.includes(NARROW_REMEDY)
}

/** The subject of `snapshot_invalid`. */
export const SNAPSHOT_SUBJECT = "read snapshot"

/** An error on Consul's paths, without the beginning that a client replaces. The other one is Consul's wording. */
export function withoutSubject(line: string): string {
  const subject = [SNAPSHOT_SUBJECT, "Permission denied"].find((each) => line.startsWith(`${each}: `))
  return subject === undefined ? line : line.slice(`${subject}: `.length)
}

/** In the message of `peer_wrong_cluster`, and so in those that list failed connections. */
export const OTHER_AUTHORITY = "its certificate was not signed by this cluster's authority"

export function isOfOtherAuthority(message: string): boolean {
  return message.includes(OTHER_AUTHORITY)
}

/** In the message of `quota_exceeded` for keys, which Consul's API sends as text. */
export const KEY_QUOTA = "its quota of keys"

/** The detail of a trace's hop at a port that admits any source address. */
export const NO_ANTI_SPOOFING = "anti-spoofing is off"

/** The part of a routed trace between two workloads, or from one to an address. */
export interface LegEnds {
  from: string
  to: string
  /** Null on the way to the outside. */
  network: string | null
}

/** `pc1 > r1 on west`; with `isReturn`, the answer on the same leg: `back to pc1 on west`. */
export function legText({ from, to, network }: LegEnds, isReturn: boolean): string {
  return `${isReturn ? `back to ${from}` : `${from} > ${to}`}${network === null ? "" : ` on ${network}`}`
}

/** Null for an answer on the same leg, and for a hop inside a router. */
export function legEnds(leg: string): LegEnds | null {
  const [, from, to, network = null] = /^(\S+) > (\S+)(?: on (\S+))?$/.exec(leg) ?? []
  return from && to ? { from, to, network } : null
}
