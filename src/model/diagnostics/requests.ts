/** What one node can ask another. The leader passes queries and answers on without reading them. */
import * as z from "zod"
import { eventSchema } from "../event.ts"
import { networkViewSchema } from "../network.ts"
import { problemSchema } from "../node.ts"
import { traceEndSchema, traceTaskSchema, traceTokenSchema } from "./trace.ts"

const idSchema = z.string().min(1).max(64)
const roundSchema = z.string().regex(/^[0-9a-f]{16}$/)

const countersSchema = z.object({ bytes: z.number(), packets: z.number(), drops: z.number() })
const trafficSchema = z.object({
  network: z.string(),
  /** Null: the network's VXLAN device, which has the traffic with other nodes. */
  endpoint: z.string().nullable(),
  way: z.enum(["overlay", "egress"]),
  /** As the workload or the node sees it, since the device was created. */
  receive: countersSchema,
  transmit: countersSchema,
})
export type Traffic = z.infer<typeof trafficSchema>

const activitySchema = z.object({
  /** The node's monotonic clock at the reading of `traffic`. */
  readAtMs: z.number(),
  traffic: z.array(trafficSchema),
  events: z.array(eventSchema),
  /** Problems of the node's own kernel, paths and DNS. */
  problems: z.array(problemSchema),
})
export type Activity = z.infer<typeof activitySchema>

/** A query may be delivered twice. */
export const QUERIES = {
  /** Begins to watch for the packets of a trace. */
  watchTrace: { params: traceTaskSchema, answer: z.null() },
  /** Ends the watch. The source's node first sends the packets and waits for their answers. */
  finishTrace: { params: traceTokenSchema, answer: z.array(traceEndSchema) },
  /** The kernel objects of the network with this id. */
  kernel: { params: idSchema, answer: networkViewSchema.shape.kernel },
  activity: {
    /** By node id. `since`: the time of the oldest event that is wanted, in milliseconds since the epoch. */
    params: z.record(idSchema, z.object({ since: z.number(), traffic: z.boolean() })),
    answer: activitySchema,
  },
}
export type QueryName = keyof typeof QUERIES
export type QueryParams<N extends QueryName> = z.infer<(typeof QUERIES)[N]["params"]>
export type QueryAnswer<N extends QueryName> = z.infer<(typeof QUERIES)[N]["answer"]>

export const QUERY_NODES_MAX = 64
const QUERY_TIMEOUT_MAX_MS = 10_000

export const queryOrderSchema = z.object({
  asker: idSchema,
  round: roundSchema,
  name: z.string().max(64),
  params: z.unknown(),
})
export type QueryOrder = z.infer<typeof queryOrderSchema>

export const queryRoundSchema = queryOrderSchema.extend({
  nodeIds: z.array(idSchema).max(QUERY_NODES_MAX),
  timeoutMs: z.number().min(0).max(QUERY_TIMEOUT_MAX_MS),
})

export const queryReportSchema = z.object({
  nodeId: idSchema,
  round: roundSchema,
  answer: z.unknown(),
  /** Why there is no answer. */
  failure: z.string().nullable(),
})
export type QueryReport = z.infer<typeof queryReportSchema>
