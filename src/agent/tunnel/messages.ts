/** Messages between daemons: hellos inside the tunnel, and the probes of its paths. */
import { createHmac, timingSafeEqual } from "node:crypto"
import * as z from "zod"
import { parseJson } from "../../base/json.ts"
import { PORT_MAX } from "../../base/limits.ts"
import { canonicalIp } from "../../model/addresses/ip.ts"
import { parseIpv4 } from "../../model/addresses/ipv4.ts"
import { isInTunnelRange } from "../../model/tunnel/addresses.ts"
import { splitEndpoint } from "../../model/tunnel/wireguard.ts"

export const CANDIDATES_MAX = 4

/** An IPv4 endpoint on the underlay. */
export function isCandidate(endpoint: string): boolean {
  if (!/^[\d.]{7,15}:[1-9]\d{0,4}$/.test(endpoint)) return false
  const { address, port } = splitEndpoint(endpoint)
  return parseIpv4(address) !== null && port <= PORT_MAX && !isInTunnelRange(address) && !address.startsWith("127.")
}

const candidateSchema = z.string().refine(isCandidate)
const kindSchema = z.enum(["ask", "answer"])

const offerSchema = z.object({
  /** Authenticates the receiver's probes to the sender, unless the pair derives a secret from its keys. */
  secret: z.string().length(32),
  /** Endpoints at which the sender may be reachable. */
  candidates: z.array(candidateSchema).max(CANDIDATES_MAX),
  /** Candidates of the receiver for which the sender has just opened its NAT. */
  opened: z.array(candidateSchema).max(CANDIDATES_MAX),
})
export type Offer = z.infer<typeof offerSchema>

/** WireGuard authenticates a hello by its source address. */
const helloSchema = z.object({
  kind: kindSchema,
  /** Padded to the size of a full frame, as its answer is. */
  full: z.boolean(),
  /** Sent by public nodes: the receiver's endpoint as the sender observes it. */
  seen: candidateSchema.optional(),
  /** Between nodes that may both be behind NAT. */
  offer: offerSchema.optional(),
})
export type Hello = z.infer<typeof helloSchema>

export function encodeHello(hello: Hello, minimumBytes: number): Buffer {
  return Buffer.from(JSON.stringify(hello).padEnd(minimumBytes))
}

export function decodeHello(bytes: Uint8Array): Hello | null {
  return parseJson(helloSchema, Buffer.from(bytes).toString())
}

/** "ovlp". WireGuard, which owns the port, ignores the packet: its own types are 1 to 4. */
export const PROBE_MAGIC = 0x6f76_6c70
const MAGIC_BYTES = 4
const TAG_BYTES = 16
const PROBE_MAX_BYTES = 512

const endpointSchema = z.string().refine((text) => {
  const { address, port } = splitEndpoint(text)
  return canonicalIp(address) !== null && Number.isInteger(port) && port > 0 && port <= PORT_MAX
})

/** An answer repeats `target` and `sentAt` of the request. Version 0.2 takes only candidates, and lacks the last two. */
const probeSchema = z.object({
  kind: kindSchema,
  from: z.string(),
  target: endpointSchema,
  sentAt: z.number(),
  /** In an answer: the source of the request. */
  seen: endpointSchema.optional(),
  /** In an answer through a relay: the sender reaches that relay by a TLS link. */
  tls: z.boolean().optional(),
})
export type PathProbe = z.infer<typeof probeSchema>

export function encodeProbe(probe: PathProbe, secret: string): Buffer {
  const body = Buffer.from(JSON.stringify(probe))
  const packet = Buffer.concat([Buffer.alloc(MAGIC_BYTES), tagOf(body, secret), body])
  packet.writeUInt32BE(PROBE_MAGIC)
  return packet
}

/** Null unless the probe is authentic. `secretOf` takes the sender's node id. */
export function decodeProbe(bytes: Uint8Array, secretOf: (nodeId: string) => string | undefined): PathProbe | null {
  const body = bytes.subarray(MAGIC_BYTES + TAG_BYTES)
  const probe = bytes.length > PROBE_MAX_BYTES ? null : parseJson(probeSchema, Buffer.from(body).toString())
  const secret = probe && secretOf(probe.from)
  if (!secret) return null
  return timingSafeEqual(bytes.subarray(MAGIC_BYTES, MAGIC_BYTES + TAG_BYTES), tagOf(body, secret)) ? probe : null
}

function tagOf(body: Uint8Array, secret: string): Buffer {
  return createHmac("sha256", secret).update(body).digest().subarray(0, TAG_BYTES)
}
