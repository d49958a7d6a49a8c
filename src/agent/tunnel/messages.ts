/** Messages between daemons: hellos inside the tunnel, and the probes of its paths. */
import { createHmac, timingSafeEqual } from "node:crypto"
import * as z from "zod"
import { parseJson } from "../../base/json.ts"
import { PORT_MAX } from "../../base/limits.ts"
import { canonicalIp, parseIpv4 } from "../../model/addresses/ip.ts"
import { isInTunnelRange } from "../../model/tunnel/addresses.ts"
import { PROBE_MAGIC } from "../../model/tunnel/passthrough.ts"
import { splitEndpoint } from "../../model/tunnel/wireguard.ts"

export const CANDIDATES_MAX = 4

/** Whether the text is an IPv4 `address:port` on the underlay, that is, not on loopback or in the tunnel's range. */
export function isCandidate(endpoint: string): boolean {
  if (!/^[\d.]{7,15}:[1-9]\d{0,4}$/.test(endpoint)) return false
  const { address, port } = splitEndpoint(endpoint)
  return parseIpv4(address) !== null && port <= PORT_MAX && !isInTunnelRange(address) && !address.startsWith("127.")
}

const candidateSchema = z.string().refine(isCandidate)
const kindSchema = z.enum(["ask", "answer"])

const offerSchema = z.object({
  /** A random text that changes when the sender begins to probe the receiver, as after a restart. It signs nothing. */
  secret: z.string().length(32),
  /** Endpoints at which the sender may be reachable. */
  candidates: z.array(candidateSchema).max(CANDIDATES_MAX),
  /** The receiver's candidate endpoints for which the sender has just opened its NAT. */
  opened: z.array(candidateSchema).max(CANDIDATES_MAX),
})
export type Offer = z.infer<typeof offerSchema>

/** A hello needs no signature: WireGuard authenticates its source address. */
const helloSchema = z.object({
  kind: kindSchema,
  /** Whether the hello is padded to the size of a full frame. Its answer is padded likewise. */
  full: z.boolean(),
  /**
   * Set during a key rotation: whether the hello is bound to the main device, and does not follow the routes. An answer
   * repeats the value.
   */
  onMain: z.boolean().optional(),
  /** The offer for NAT traversal, exchanged between nodes that may both be behind NAT. */
  offer: offerSchema.optional(),
})
export type Hello = z.infer<typeof helloSchema>

export function encodeHello(hello: Hello, minimumBytes: number): Buffer {
  return Buffer.from(JSON.stringify(hello).padEnd(minimumBytes))
}

export function decodeHello(bytes: Uint8Array): Hello | null {
  return parseJson(helloSchema, Buffer.from(bytes).toString())
}

const MAGIC_BYTES = 4
const TAG_BYTES = 16
/** Whatever follows this much of the text of a probe is padding. */
const TEXT_MAX_BYTES = 480

const endpointSchema = z.string().refine((text) => {
  const { address, port } = splitEndpoint(text)
  return canonicalIp(address) !== null && Number.isInteger(port) && port > 0 && port <= PORT_MAX
})

/**
 * A path probe. An answer repeats `target` and `sentAt` of the request. `bind` is a binding request to a relay, and
 * `bound` its answer.
 */
const probeSchema = z.object({
  kind: z.enum([...kindSchema.options, "bind", "bound"]),
  from: z.string(),
  target: endpointSchema,
  sentAt: z.number(),
  /** The source endpoint from which the request arrived. Only answers have this field. */
  seen: endpointSchema.optional(),
  /** Whether the sender reaches the relay by a TLS link. It can be true only in an answer through a relay. */
  tls: z.boolean().optional(),
  /** The relay's proof that the node receives packets at its source. `bound` gives it, and `bind` repeats it. */
  cookie: z.string().max(64).optional(),
  /** Whether the peer has a binding too, so that the relay passes the pair's packets. Only `bound` has this field. */
  isPaired: z.boolean().optional(),
})
export type PathProbe = z.infer<typeof probeSchema>

/** Encodes and signs a probe, and pads it to `minimumBytes`. */
export function encodeProbe(probe: PathProbe, secret: string, minimumBytes = 0): Buffer {
  const body = Buffer.from(JSON.stringify(probe).padEnd(minimumBytes - MAGIC_BYTES - TAG_BYTES))
  const packet = Buffer.concat([Buffer.alloc(MAGIC_BYTES), tagOf(body, secret), body])
  packet.writeUInt32BE(PROBE_MAGIC)
  return packet
}

/** Returns the decoded probe, or null unless it is authentic. `secretOf` takes the sender's node id. */
export function decodeProbe(bytes: Uint8Array, secretOf: (nodeId: string) => string | null): PathProbe | null {
  const body = bytes.subarray(MAGIC_BYTES + TAG_BYTES)
  const probe = parseJson(probeSchema, Buffer.from(body.subarray(0, TEXT_MAX_BYTES)).toString())
  const secret = probe && secretOf(probe.from)
  if (!secret) return null
  return timingSafeEqual(bytes.subarray(MAGIC_BYTES, MAGIC_BYTES + TAG_BYTES), tagOf(body, secret)) ? probe : null
}

function tagOf(body: Uint8Array, secret: string): Buffer {
  return createHmac("sha256", secret).update(body).digest().subarray(0, TAG_BYTES)
}
