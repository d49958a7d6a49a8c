/**
 * The parts of error messages that another process must match, because no code or field carries the information. All
 * releases write and match the same words, so they must not change. Each writer is followed by its reader.
 */

/** The text in a `request_invalid` message that precedes the names of unknown fields. */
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

/** The reason in a `mac_invalid` message for a MAC that is derived from another address than the endpoint's. */
export function macOfOtherText(address: string): string {
  return `belongs to the address ${address}`
}

/** The reason in a `mac_taken` message. */
export function macInUseText(owner: string): string {
  return `in use by ${owner}`
}

/** Returns the MAC that a message refuses for one of these two reasons. */
export function refusedMacOf(message: string): string | undefined {
  return /MAC (\S+): (?:belongs to the address|in use by)/.exec(message)?.[1]
}

const NARROW_REMEDY = "ovl sends at most"

/**
 * Returns the text that the message of `tunnel_mtu` contains once ovl works around a path's low MTU by sending smaller
 * packets.
 */
export function narrowRemedyText(mtu: number): string {
  return `${NARROW_REMEDY} ${mtu} bytes there`
}

export function hasNarrowRemedy(message: string): boolean {
  return message.includes(NARROW_REMEDY)
}

/** The text with which a `snapshot_invalid` message begins. */
export const SNAPSHOT_SUBJECT = "read snapshot"

/**
 * Strips the beginning of an error on Consul's paths, which the client replaces by its own. The beginning is
 * SNAPSHOT_SUBJECT or Consul's "Permission denied".
 */
export function withoutSubject(line: string): string {
  const subject = [SNAPSHOT_SUBJECT, "Permission denied"].find((each) => line.startsWith(`${each}: `))
  return subject === undefined ? line : line.slice(`${subject}: `.length)
}

/** A text in the message of `peer_wrong_cluster`, and so in the messages that list failed connections. */
export const OTHER_AUTHORITY = "its certificate was not signed by this cluster's authority"

export function isOfOtherAuthority(message: string): boolean {
  return message.includes(OTHER_AUTHORITY)
}

/** A text in the message of `quota_exceeded` for keys, which Consul's API sends as plain text. */
export const KEY_QUOTA = "its quota of keys"

/** The detail of a trace's hop at a port that admits any source address. */
export const NO_ANTI_SPOOFING = "anti-spoofing is off"

/** The part of a routed trace between two workloads, or from one to an address. */
export interface LegEnds {
  from: string
  to: string
  /** The network of this part of the trace, or null on the way to the outside. */
  network: string | null
}

/**
 * Names a part of a routed trace, such as `pc1 > r1 on west`, or if `isReturn` is true its answer, such as
 * `back to pc1 on west`.
 */
export function legText({ from, to, network }: LegEnds, isReturn: boolean): string {
  return `${isReturn ? `back to ${from}` : `${from} > ${to}`}${network === null ? "" : ` on ${network}`}`
}

/** Parses the result of `legText`. Returns null for the text of an answer, and for a hop inside a router. */
export function legEnds(leg: string): LegEnds | null {
  const [, from, to, network = null] = /^(\S+) > (\S+)(?: on (\S+))?$/.exec(leg) ?? []
  return from && to ? { from, to, network } : null
}

/** The start of the hint of `no_daemon`, which the command line replaces on a host with the installed service. */
export const START_BY_HAND = "start it with `ovl serve` or `ovl join`"
