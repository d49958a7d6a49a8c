/**
 * Pings between workloads: the request, the result, and the tasks of other nodes. An echo request is sent from inside
 * the workload's namespace, so the workload's node has to do it.
 */
import * as z from "zod"
import {
  PING_COUNT_DEFAULT,
  PING_COUNT_MAX,
  PING_DURATION_MAX_MS,
  PING_INTERVAL_DEFAULT_MS,
  PING_INTERVAL_MAX_MS,
  PING_INTERVAL_MIN_MS,
  PING_PAIR_COUNT_MAX,
  PING_PAIR_INTERVAL_MAX_MS,
  PING_PAIRS_MAX,
} from "../../base/limits.ts"
import { idSchema } from "../field-schemas.ts"
import { pathViewSchema } from "../nodes/node.ts"
import { verdictSchema } from "../rules/verdict.ts"
import { pingDurationMs } from "./ping-statistics.ts"

const countSchema = z.int().min(1).max(PING_COUNT_MAX)
const intervalSchema = z.int().min(PING_INTERVAL_MIN_MS).max(PING_INTERVAL_MAX_MS)
const familySchema = z.union([z.literal(4), z.literal(6)])

/** A ping request. `from` and `to` are names or ids of workloads or endpoints; `to` may be an address or `dns:NAME`. */
export const pingRequestSchema = z
  .strictObject({
    from: z.string(),
    to: z.string(),
    /** The network to use if `from` and `to` share several. The default is the first shared network. */
    network: z.string().optional(),
    /** The address family. The default is IPv4 if both ends have it. */
    family: familySchema.optional(),
    count: countSchema.default(PING_COUNT_DEFAULT),
    intervalMs: intervalSchema.default(PING_INTERVAL_DEFAULT_MS),
  })
  .refine(fitsTime, { error: `the ping would take longer than ${PING_DURATION_MAX_MS / 1_000} s`, path: ["count"] })
export type PingRequest = z.infer<typeof pingRequestSchema>
export type PingOptions = z.input<typeof pingRequestSchema>

export const pingNetworkRequestSchema = z.strictObject({
  family: familySchema.optional(),
  /** The number of packets for each pair of endpoints. */
  count: z.int().min(1).max(PING_PAIR_COUNT_MAX).default(2),
  intervalMs: z.int().min(PING_INTERVAL_MIN_MS).max(PING_PAIR_INTERVAL_MAX_MS).default(PING_INTERVAL_DEFAULT_MS),
})
export type PingNetworkRequest = z.infer<typeof pingNetworkRequestSchema>
export type PingNetworkOptions = z.input<typeof pingNetworkRequestSchema>

const pingReplySchema = z.object({
  /** The sequence number, counted from 1. */
  seq: z.int(),
  /** The round-trip time in milliseconds; null without a reply. */
  ms: z.number().nullable(),
  /** The reason of an ICMP error, such as `host unreachable`. */
  why: z.string().max(256).nullable(),
})
export type PingReply = z.infer<typeof pingReplySchema>

const sideSchema = z.object({ name: z.string().nullable(), node: z.string().nullable(), ip: z.string() })

export const pingViewSchema = z.object({
  /** The network that both ends are on; null if the target is an address outside it. */
  network: z.string().nullable(),
  /** The sender. In `to`, `name` and `node` are null if the address belongs to no endpoint. */
  from: sideSchema.extend({ name: z.string(), node: z.string() }),
  to: sideSchema,
  sent: z.int(),
  received: z.int(),
  lossPercent: z.number(),
  /** The shortest round-trip time in milliseconds. It is null without a reply, as are `avg` and `max`. */
  min: z.number().nullable(),
  avg: z.number().nullable(),
  max: z.number().nullable(),
  replies: z.array(pingReplySchema),
  /** Why nothing could be sent, or null. */
  problem: z.string().nullable(),
  /**
   * The path from the sender's node to the target's. It is set only if a single ping lost packets, and the sender's
   * node reports the path.
   */
  path: pathViewSchema.optional(),
  /** What the rules say about the ping. It is set only on a closed network, and for closed egress. */
  verdict: verdictSchema.optional(),
  /** The lab's fault between the two ends that explains a loss. It is set only in a lab. */
  fault: z.object({ detail: z.string(), hint: z.string() }).optional(),
})
export type PingView = z.infer<typeof pingViewSchema>

export type PingPairView = Pick<PingView, "network" | "from" | "to">

/** A line of a streamed ping: first the pair, then each reply, at last the whole result. */
export type PingLine = { pair: PingPairView } | { reply: PingReply } | { view: PingView }

export const pingNetworkViewSchema = z.object({
  network: z.string(),
  /** The result of each pair, ordered by source and then by target. Each direction is a pair of its own. */
  pairs: z.array(pingViewSchema),
  /** The number of pairs that lost at least one packet. */
  failed: z.int(),
})
export type PingNetworkView = z.infer<typeof pingNetworkViewSchema>

/** Echo requests from one endpoint of the node that receives the task. */
export const pingTaskSchema = z.strictObject({
  /**
   * The number of this pair of sender and target among the pairs that are pinged together. The result repeats it, so
   * that the requester can match results to pairs.
   */
  task: z.int().min(0).max(PING_PAIRS_MAX),
  endpointId: idSchema,
  /** The destination address. */
  to: z.string().max(64),
  /** True sends on the endpoint's interface, regardless of the workload's routes. */
  onLink: z.boolean(),
  count: countSchema,
  intervalMs: intervalSchema,
})
export type PingTask = z.infer<typeof pingTaskSchema>

export const pingResultSchema = z.strictObject({
  task: z.int(),
  replies: z.array(pingReplySchema).max(PING_COUNT_MAX),
  problem: z.string().max(1_024).nullable(),
})
export type PingResult = z.infer<typeof pingResultSchema>

function fitsTime(request: { count: number; intervalMs: number }): boolean {
  return pingDurationMs(request) <= PING_DURATION_MAX_MS
}
