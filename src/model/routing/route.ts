/** A route leads the workloads of a network to a destination beyond it, through a workload or a node. */
import { originFields } from "../file/origin.ts"
import * as z from "zod"
import { warningsField } from "../nodes/node.ts"

/** The length of a route's hexadecimal id. It is short enough that every listing and message has the whole id. */
export const ROUTE_ID_CHARS = 16

/** Matches the name of a router namespace's endpoint. */
export const ROUTER_NAME_PATTERN = /^route-[0-9a-f]{8}$/

/** The body of `POST /api/v1/routes`. It has either `via` or `nodes`. */
export const routeSpecSchema = z.strictObject({
  network: z.string(),
  /** The destination: a CIDR, an address, or `default` for both families. */
  to: z.string(),
  /** A selector of the workloads that get the route. Default: `any`. */
  from: z.string().optional(),
  /** The name or alias of the workload that forwards. */
  via: z.string().optional(),
  /** The names or ids of the nodes that carry the route. One forwards, and the others stand by. */
  nodes: z.array(z.string()).optional(),
  /** An interface of the route's nodes. Workloads keep their own addresses on that interface's LAN. */
  device: z.string().optional(),
})
export type RouteSpec = z.infer<typeof routeSpecSchema>

/**
 * A stored route, with its texts as `routeSettings` normalises them. Its id is derived from the network, `to` and
 * `from`, which never change.
 */
export const routeRecordSchema = z.object({
  id: z.string().length(ROUTE_ID_CHARS),
  networkId: z.string(),
  to: z.string(),
  from: z.string(),
  via: z.string().optional(),
  nodeIds: z.array(z.string()).optional(),
  /** The names of `nodeIds`, which outlast the nodes' records. Version 0.4.0 lists them, but writes none. */
  nodeNames: z.array(z.string()).optional(),
  /**
   * The name of the router namespace's endpoint, for a route with `nodeIds`. The routes of a network with the same
   * nodes and device share it. The field keeps the name `relay`, under which releases store and print it.
   */
  relay: z.string().optional(),
  device: z.string().optional(),
  ...originFields,
  created: z.string(),
  /** The time of the last change of its router or origin. */
  updated: z.string().optional(),
})
export type RouteRecord = z.infer<typeof routeRecordSchema>

export const routeViewSchema = routeRecordSchema.omit({ networkId: true, nodeIds: true }).extend({
  network: z.string(),
  /** The network's tenant; left out for `default`. */
  tenant: z.string().optional(),
  nodes: z.array(z.string()).optional(),
  /** The `nodes` that were removed from the cluster. A later node of such a name does not carry the route. */
  removedNodes: z.array(z.string()).optional(),
  /** The node of the endpoint that forwards now; null without one. */
  node: z.string().nullable(),
  /** The route's state. While it is `down`, its packets are refused, or lost with a failed node. */
  state: z.enum(["up", "down"]),
  /** The reason why the route is down. */
  reason: z.string().optional(),
  /**
   * Set while the router's node does not say whether it forwards. `state` then follows from the cluster state alone.
   */
  unverified: z.literal(true).optional(),
  ...warningsField,
})
export type RouteView = z.infer<typeof routeViewSchema>
