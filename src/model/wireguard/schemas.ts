/** A WireGuard client: the request for one, what its endpoint stores, and the JSON of the API. */
import * as z from "zod"
import { PORT_MAX } from "../../base/limits.ts"
import { keySchema } from "../tunnel/schemas.ts"

const portSchema = z.int().min(1).max(PORT_MAX)
/** An address or a DNS name. It is written into the client's file, where a line break would begin another setting. */
const hostSchema = z.string().regex(/^[A-Za-z0-9.:-]{1,254}$/)

export const clientSpecSchema = z.strictObject({
  publicKey: keySchema,
  /** An existing client of the name keeps its own key. Without this, another key is a conflict. */
  isGenerated: z.boolean().optional(),
  /** Where the client reaches this node. The first client of a network also chooses the node's port by it. */
  publicAddress: hostSchema.optional(),
  publicPort: portSchema.optional(),
})
export type ClientSpec = z.infer<typeof clientSpecSchema>

/** The node's side, as the client's file has it. */
export const serverSchema = z.object({
  publicKey: keySchema,
  /** The UDP port of the node, the same for all its clients on the network. */
  port: portSchema,
  publicAddress: hostSchema,
  publicPort: portSchema,
})
export type Server = z.infer<typeof serverSchema>

export const clientViewSchema = z.object({
  /** With the lengths /32 and /128. */
  addresses: z.array(z.string()),
  /** Empty on an internal network: it answers no outside name, and would get all queries of the client. */
  nameServers: z.array(z.string()),
  mtu: z.int(),
  /** The network's subnets and the destinations of the client's routes. */
  allowedIps: z.array(z.string()),
  /** Destinations that are left out because they contain the node's address: the tunnel would lead into itself. */
  omittedIps: z.array(z.string()),
  /** Null: none since the device was created. Left out: the node has not answered. */
  lastHandshake: z.string().nullish(),
})
export type ClientView = z.infer<typeof clientViewSchema>
