/** What a host's kernel records about forwarded connections and probes, and the request for probes of ports. */
import * as z from "zod"
import type { Family } from "../addresses/ip.ts"
import { portSchema } from "../field-schemas.ts"
import { EGRESS_BRIDGE_NAME } from "../kernel/dataplane.ts"
import { DOCKER_GATEWAY_BRIDGE } from "../kernel/edge.ts"

/** The bridges by which workloads and Docker's containers leave the host, each with the prefix of its sets. */
const SET_PREFIXES = { [EGRESS_BRIDGE_NAME]: "egress", [DOCKER_GATEWAY_BRIDGE]: "gwbridge" } as const
export type ExitBridge = keyof typeof SET_PREFIXES

/**
 * The stages at which the kernel records users' connections to the outside. `opened` stands for the first packet of a
 * connection, `passed` for the same packet after the host's firewall, and `answered-any` for its first answer.
 * `answered` has only the answers from public addresses, and `passed-public` only the TCP connections to them.
 */
export const EGRESS_STAGES = ["opened", "passed", "passed-public", "answered", "answered-any"] as const
export type EgressStage = (typeof EGRESS_STAGES)[number]

export function egressSet(bridge: ExitBridge, stage: EgressStage) {
  return `${SET_PREFIXES[bridge]}-${stage}` as const
}

/** These sets record the connections to published ports. `probes-overflow` has a record while a set of probes is full. */
export const HOST_SETS = ["ports-opened", "ports-answered", "probes-overflow"] as const
export type ForwardingSet = ReturnType<typeof egressSet> | (typeof HOST_SETS)[number]

/**
 * The sets in which the kernel records probes, with keys of 32 bits. A probe has `passed` when the host's firewall has
 * let it through, and is `local` if a program of the host would have received it. Both sets have the probes' nonces.
 * An answer carries no nonce, so the keys of `probes-answered` are those of `answerKey`.
 */
export const PROBE_SETS = ["probes-passed", "probes-local", "probes-answered"] as const
export type ProbeSet = (typeof PROBE_SETS)[number]

/** Returns the key of an answer from the probed port, as it is after destination NAT, to the probe's source port. */
export function answerKey(port: number, sourcePort: number): number {
  return port * 0x1_0000 + sourcePort
}

/** The kernel keeps a record for this time after the last packet. */
export const FORWARDING_RECORD_MS = 8_000

export interface ForwardingRecord {
  family: Family
  protocol: "tcp" | "udp"
  /** The port of this host. The records of egress have the port 0. */
  port: number
  /** The time since the last packet. */
  ageMs: number
}

/** The most packets that one request for probes of ports may ask for. */
export const PORT_PROBES_MAX = 128

export const portProbesSchema = z.object({
  /** The address to which the probes are sent. It must belong to the node that asks. */
  address: z.string(),
  probes: z
    .array(z.object({ protocol: z.enum(["tcp", "udp"]), port: portSchema, sourcePort: portSchema, nonce: z.uint32() }))
    .max(PORT_PROBES_MAX),
})
export type PortProbes = z.infer<typeof portProbesSchema>

/** These documentation addresses (RFC 5737, RFC 3849) stand for the outside. A probe to them never leaves the host. */
export const OUTSIDE_ADDRESSES = { 4: "198.51.100.111", 6: "2001:db8:6f76:6c00::1" } as const
