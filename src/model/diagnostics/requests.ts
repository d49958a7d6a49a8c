/** What one node can ask of another. A new request is a row of `REQUESTS` and a handler given to `NodeRequests`. */
import * as z from "zod"
import { CAPTURES_MAX, PING_PAIRS_MAX, PING_REQUESTS_PER_NODE_MAX } from "../../base/limits.ts"
import { eventSchema } from "../event.ts"
import type { Feature } from "../features.ts"
import { flowsAnswerSchema, flowsRequestSchema } from "../flows/flow.ts"
import { networkViewSchema } from "../network.ts"
import { pathViewSchema, problemSchema } from "../node.ts"
import { reservationRecordSchema } from "../reservation.ts"
import { capturePartSchema } from "./capture.ts"
import { pingResultSchema, pingTaskSchema } from "./ping.ts"
import { insideRequestSchema, insideSchema, traceEndSchema, traceTaskSchema, traceTokenSchema } from "./trace.ts"

const idSchema = z.string().min(1).max(64)

const countersSchema = z.object({ bytes: z.number(), packets: z.number(), drops: z.number() })
const trafficSchema = z.object({
  network: z.string(),
  /** Left out for `default`. */
  tenant: z.string().optional(),
  /** Null: the network's VXLAN device, which has the traffic with other nodes. */
  endpoint: z.string().nullable(),
  way: z.enum(["overlay", "egress"]),
  /** As the workload or the node sees it, since the device was created. */
  receive: countersSchema,
  transmit: countersSchema,
})
export type Traffic = z.infer<typeof trafficSchema>

/** The path of a pair's secure networks, or of its plain ones. */
const networkPathSchema = pathViewSchema.extend({ secure: z.boolean() })
export type NetworkPath = z.infer<typeof networkPathSchema>

const activitySchema = z.object({
  /** The node's monotonic clock at the reading of `traffic`. */
  readAtMs: z.number(),
  traffic: z.array(trafficSchema),
  events: z.array(eventSchema),
  /** Problems of the node's own kernel, paths and DNS. */
  problems: z.array(problemSchema),
  /** The worst paths to other nodes, with `traffic`. Version 0.2 leaves them out. */
  paths: z.array(networkPathSchema).optional(),
})
export type Activity = z.infer<typeof activitySchema>

export interface RequestRules {
  /** A node without this feature is not asked. Null: every release knows the request. */
  since: Feature | null
  /** Requests of this name that a node answers at the same time. */
  atOnceMax: number
  /** The time limit begins when a leader has the request. Otherwise it includes the search for one. */
  awaitsElection?: boolean
}

/** A request may be delivered twice. */
export const REQUESTS = {
  /** The node sends probes to the requester, and answers which ones it has received from there. */
  probe: {
    since: null,
    atOnceMax: 32,
    awaitsElection: true,
    params: z.null(),
    answer: z.object({ small: z.boolean(), full: z.boolean() }),
  },
  /** Echo requests from the node's endpoints; the tasks are by node id. */
  ping: {
    since: null,
    atOnceMax: PING_REQUESTS_PER_NODE_MAX,
    awaitsElection: true,
    params: z.record(idSchema, z.array(pingTaskSchema)),
    answer: z.array(pingResultSchema).max(PING_PAIRS_MAX),
  },
  /** Begins to watch for the packets of a trace. */
  watchTrace: { since: "capture", atOnceMax: 32, params: traceTaskSchema, answer: z.null() },
  /** The same for a task with `leg`, which an older node would take for a whole trace. */
  watchLeg: { since: "routed_traces", atOnceMax: 32, params: traceTaskSchema, answer: z.null() },
  /** Addresses and routes inside the workloads of those endpoints that are on the node. */
  inside: { since: "routed_traces", atOnceMax: 32, params: insideRequestSchema, answer: z.array(insideSchema) },
  /** Ends the watch. The source's node first sends the packets and waits for their answers. */
  finishTrace: { since: "capture", atOnceMax: 32, params: traceTokenSchema, answer: z.array(traceEndSchema) },
  /** The kernel objects of the network with this id. */
  kernel: { since: "capture", atOnceMax: 32, params: idSchema, answer: networkViewSchema.shape.kernel },
  /** The node gives up a reservation; false if its container has the addresses again. */
  release: {
    since: "reservations",
    atOnceMax: 32,
    params: reservationRecordSchema.pick({ id: true, networkId: true, addresses: true }),
    answer: z.boolean(),
  },
  /** A page of the flows that the node has recorded on a network; null if it has recorded none there. */
  flows: { since: "rules", atOnceMax: 32, params: flowsRequestSchema, answer: flowsAnswerSchema.nullable() },
  activity: {
    since: "capture",
    atOnceMax: 32,
    /** By node id. `since`: the time of the oldest event that is wanted, in milliseconds since the epoch. */
    params: z.record(idSchema, z.object({ since: z.number(), traffic: z.boolean() })),
    answer: activitySchema,
  },
} satisfies Record<string, RequestRules & { params: z.ZodType; answer: z.ZodType }>
export type RequestName = keyof typeof REQUESTS
export type RequestParams<N extends RequestName> = z.infer<(typeof REQUESTS)[N]["params"]>
export type RequestAnswer<N extends RequestName> = z.infer<(typeof REQUESTS)[N]["answer"]>
/** `failure` completes the sentence "The node has not answered: ". `atLeader`: the leader has not passed the request on. */
export type RequestResult<N extends RequestName> = { answer: RequestAnswer<N> } | { failure: string; atLeader?: true }

/** Nodes of one request; a ping may have more. */
export const REQUEST_NODES_MAX = 64

/** Requests that a node answers with a stream of bytes, until the requester ends it. */
export const STREAMS = {
  /** Pcapng of the node's part; the parts are by node id. */
  capture: { since: "capture", atOnceMax: CAPTURES_MAX, params: z.record(idSchema, capturePartSchema) },
} satisfies Record<string, RequestRules & { params: z.ZodType }>
export type StreamName = keyof typeof STREAMS
export type StreamParams<N extends StreamName> = z.infer<(typeof STREAMS)[N]["params"]>

/** Any piece of one node's stream, in base64. */
export interface StreamChunk {
  nodeId: string
  data: string
  ended: boolean
}
