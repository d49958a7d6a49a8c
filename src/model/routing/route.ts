/** A route leads the members of a network to a destination beyond it, by a workload or by a node. */
import * as z from "zod"
import { problemSchema } from "../node.ts"

/** Hexadecimal. Short enough that every listing and message has the whole id. */
export const ROUTE_ID_CHARS = 16

/** The name of a relay's endpoint. */
export const RELAY_NAME_PATTERN = /^route-[0-9a-f]{8}$/

/** The body of `POST /api/v1/routes`. It has either `via` or `nodes`. */
export const routeSpecSchema = z.strictObject({
  network: z.string(),
  /** A CIDR, an address, or `default` for both families. */
  to: z.string(),
  /** A selector of the members that get the route. Default: `any`. */
  from: z.string().optional(),
  /** The name or alias of the workload that forwards. */
  via: z.string().optional(),
  /** Names or ids. One forwards, and the others stand by. */
  nodes: z.array(z.string()).optional(),
  /** An interface of these nodes, on whose LAN the members keep their addresses. */
  device: z.string().optional(),
})
export type RouteSpec = z.infer<typeof routeSpecSchema>

/** Its texts are those of `routeSettings`. Its id follows from the network, `to` and `from`, which never change. */
export const routeRecordSchema = z.object({
  id: z.string().length(ROUTE_ID_CHARS),
  networkId: z.string(),
  to: z.string(),
  from: z.string(),
  via: z.string().optional(),
  nodeIds: z.array(z.string()).optional(),
  /** With `nodeIds`: the name of the relay's endpoint. The routes of a network with the same nodes and device share it. */
  relay: z.string().optional(),
  device: z.string().optional(),
  /** The `name` of the file of `ovl apply` that created or adopted it. */
  origin: z.string().optional(),
  created: z.string(),
  /** Of the last change by `ovl apply`. */
  updated: z.string().optional(),
})
export type RouteRecord = z.infer<typeof routeRecordSchema>

export const routeViewSchema = routeRecordSchema.omit({ networkId: true, nodeIds: true }).extend({
  network: z.string(),
  /** Left out for `default`. */
  tenant: z.string().optional(),
  nodes: z.array(z.string()).optional(),
  /** The node of the endpoint that forwards now; null without one. */
  node: z.string().nullable(),
  /** `down`: the packets of its members are refused, or lost with a failed node. */
  state: z.enum(["up", "down"]),
  /** Why it is down. */
  reason: z.string().optional(),
  /** Only while the router's node does not say whether it forwards. `state` is then that of the catalog. */
  unverified: z.literal(true).optional(),
  /** Only in the answer to a change, and only if there are any. */
  problems: z.array(problemSchema).optional(),
})
export type RouteView = z.infer<typeof routeViewSchema>
