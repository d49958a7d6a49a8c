/** A node's end of the tunnel: its stored form, and the JSON of the API. */
import * as z from "zod"

/** A WireGuard key: 32 bytes in base64, as `wg` prints them. */
export const keySchema = z.string().regex(/^[A-Za-z0-9+/]{42}[AEIMQUYcgkosw048]=$/)

/** What a node reports about its end of the tunnel. */
export const tunnelFactsSchema = z.object({
  publicKey: keySchema,
  /** The standby device's public key during a key rotation. It equals `publicKey` once the main device has it too. */
  nextKey: keySchema.nullable(),
  /** An id that changes whenever the device is created again and so loses its sessions. */
  instance: z.string().max(64),
  /** An X25519 public key from which each pair of nodes derives the secret of its probes. */
  probeKey: keySchema.optional(),
})
export type TunnelFacts = z.infer<typeof tunnelFactsSchema>

export const tunnelRecordSchema = tunnelFactsSchema.extend({
  /** The node's address in the tunnel, which the cluster assigns. */
  address: z.string(),
  /** True from the request for a new key until the node has cleared `nextKey`. */
  rotating: z.boolean(),
})
export type TunnelRecord = z.infer<typeof tunnelRecordSchema>

/** The state of the tunnel's path to a peer. `idle` means that the two nodes share no network that uses the tunnel. */
export const tunnelPathSchema = z.enum(["direct", "relay", "connecting", "down", "idle"])
export type TunnelPath = z.infer<typeof tunnelPathSchema>

const tunnelPeerViewSchema = z.object({
  node: z.string(),
  address: z.string(),
  path: tunnelPathSchema,
  /** Name of the server that relays; null for other paths. */
  relay: z.string().nullable(),
  /** Set if a part of the relayed path is a TLS connection. */
  tls: z.literal(true).optional(),
  /** Set if the relay passes the packets through as they are, instead of carrying them in its own tunnels. */
  passthrough: z.literal(true).optional(),
  /** The peer's `ADDR:PORT` on the underlay; null while it is unknown or a relay is used. */
  endpoint: z.string().nullable(),
  lastHandshake: z.string().nullable(),
  receivedBytes: z.number(),
  sentBytes: z.number(),
})
export type TunnelPeerView = z.infer<typeof tunnelPeerViewSchema>

export const tunnelViewSchema = z.object({
  device: z.string(),
  implementation: z.enum(["kernel", "wireguard-go"]),
  address: z.string(),
  port: z.int(),
  publicKey: z.string(),
  peers: z.array(tunnelPeerViewSchema),
})
export type TunnelView = z.infer<typeof tunnelViewSchema>
export type WireguardImplementation = TunnelView["implementation"]

export const keyRotationViewSchema = z.object({
  node: z.string(),
  publicKey: z.string(),
  /** Nodes whose daemon is down. They cannot reach this node through the tunnel until it runs again. */
  failedNodes: z.array(z.string()),
})
export type KeyRotationView = z.infer<typeof keyRotationViewSchema>
