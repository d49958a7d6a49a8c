/** A WireGuard client: the request for one, what its endpoint stores, and the JSON of the API. */
import * as z from "zod"
import { CLIENT_MTU_MIN_BYTES, CLIENT_NAME_SERVERS_MAX, MTU_MAX_BYTES, TTL_MAX_MS } from "../../base/limits.ts"
import { ipSchema, portSchema } from "../field-schemas.ts"
import { keySchema } from "../tunnel/schemas.ts"

/**
 * An address or a DNS name. Its characters are restricted because it is written into the client's file, where a line
 * break would begin another setting.
 */
const hostSchema = z.string().regex(/^[A-Za-z0-9.:-]{1,254}$/)

/** The options of a client that its endpoint stores. */
export const clientSettingsSchema = z.object({
  /** The addresses of `--dns`. */
  nameServers: z.array(ipSchema).min(1).max(CLIENT_NAME_SERVERS_MAX).optional(),
  mtu: z.int().min(CLIENT_MTU_MIN_BYTES).max(MTU_MAX_BYTES).optional(),
  /** The end of the client's access, in RFC 3339. */
  expires: z.iso.datetime().optional(),
})
export type ClientSettings = z.infer<typeof clientSettingsSchema>

export const clientSpecSchema = z.strictObject({
  publicKey: keySchema,
  /**
   * True if the key was generated: an existing client then keeps its own key. Otherwise a differing key is a conflict.
   */
  isGenerated: z.boolean().optional(),
  /**
   * True if `publicKey` replaces the key of an existing client. With a network's first client on a node, the node's key
   * is replaced too.
   */
  replacesKey: z.boolean().optional(),
  /** The time from now until the client expires. An existing client keeps this and the next two if they are absent. */
  ttlMs: z.int().positive().max(TTL_MAX_MS).optional(),
  nameServers: clientSettingsSchema.shape.nameServers,
  mtu: clientSettingsSchema.shape.mtu,
  /** The address and port at which the client reaches this node. A network's first client also sets the node's port. */
  publicAddress: hostSchema.optional(),
  publicPort: portSchema.optional(),
})
export type ClientSpec = z.infer<typeof clientSpecSchema>

/** The node's end of a client's tunnel, as the client's last printed file has it. */
export const serverSchema = z.object({
  publicKey: keySchema,
  /** The UDP port of the node, the same for all its clients on the network. */
  port: portSchema,
  publicAddress: hostSchema,
  publicPort: portSchema,
  /** The addresses that a DNS name in `publicAddress` had on the node when the file was printed. */
  resolved: z.array(z.string()).optional(),
})
export type Server = z.infer<typeof serverSchema>

export const clientViewSchema = z.object({
  /** The client's addresses, with the prefix lengths /32 and /128. */
  addresses: z.array(z.string()),
  /** The one of `addresses` that only makes a full tunnel take the family which the network lacks. */
  placeholder: z.string().optional(),
  /**
   * The client's name servers. By default an internal network has none: its server would get all the client's queries,
   * and answers no outside name.
   */
  nameServers: z.array(z.string()),
  mtu: z.int(),
  /** The network's subnets and the destinations of the client's routes. */
  allowedIps: z.array(z.string()),
  /** Destinations that are left out because they contain the node's address: the tunnel would lead into itself. */
  omittedIps: z.array(z.string()),
  /**
   * The time of the last handshake; null if there was none since the device was created. It is left out if the node has
   * not answered.
   */
  lastHandshake: z.string().nullish(),
})
export type ClientView = z.infer<typeof clientViewSchema>
