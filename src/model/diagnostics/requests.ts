/** What one node can ask of another. A new request is a row of `REQUESTS` and a handler given to `NodeRequests`. */
import * as z from "zod"
import { CAPTURES_MAX, PING_PAIRS_MAX, PING_REQUESTS_PER_NODE_MAX } from "../../base/limits.ts"
import { eventSchema } from "../event.ts"
import type { Feature } from "../features.ts"
import { flowsAnswerSchema, flowsRequestSchema } from "../flows/flow.ts"
import { networkViewSchema } from "../network.ts"
import { pathViewSchema, problemSchema } from "../node.ts"
import { reservationRecordSchema } from "../reservation.ts"
import { obstacleSchema } from "../routing/relay-state.ts"
import { ALL_TENANTS } from "../tenant.ts"
import { workloadViewSchema } from "../workload.ts"
import { taskRequestSchema, taskStateSchema } from "../workload-task.ts"
import { type CapturePart, capturePartSchema } from "./capture.ts"
import { pingResultSchema, pingTaskSchema } from "./ping.ts"
import {
  insideRequestSchema,
  insideSchema,
  portReportSchema,
  portTaskSchema,
  traceEndSchema,
  type TraceTask,
  traceTaskSchema,
  traceTokenSchema,
  withoutHostDetails,
} from "./trace.ts"

const idSchema = z.string().min(1).max(64)

/** The latest time that a `Date` holds. */
const TIME_MAX_MS = 8.64e15

export const probeAnswerSchema = z.object({ small: z.boolean(), full: z.boolean() })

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
  /** Requests of this name that a node answers at the same time, for each tenant. */
  atOnceMax: number
  /** The time limit begins when a leader has the request. Otherwise it includes the search for one. */
  awaitsElection?: boolean
}

/** The records that a request names, by id. */
export interface Subjects {
  /** By name. */
  tenants?: string[]
  networks?: string[]
  endpoints?: string[]
  /** Endpoints in whose network namespace the node reads or sends beyond their own link. */
  entered?: string[]
}

/** The leader enforces it: see `cluster/requests/limited-requests.ts`. */
export interface RequestAccess<Params, Answer> {
  /** `tenant`: a limited node may ask too, about the records of its tenants. */
  requires: "tenant" | "admin"
  params: z.ZodType<Params>
  answer: z.ZodType<Answer>
  /** A limited node is only asked about the records of its tenants. */
  about(params: Params): Subjects
  /** The answer for a limited node, where it has more than the subjects. */
  redact?(answer: Answer): Answer
}

/** Ties the functions of a row to the types of its parameters and its answer. */
function request<Params, Answer>(row: RequestRules & RequestAccess<Params, Answer>) {
  return row
}

const noRecord = (): Subjects => ({})

/** A limited node has the workloads of its own tenants only, so it may be asked about all. */
const ofTenant = (tenant: string): Subjects => ({ tenants: tenant === ALL_TENANTS ? [] : [tenant] })

const traceRequest = {
  requires: "tenant",
  atOnceMax: 32,
  params: traceTaskSchema,
  answer: z.null(),
  about: ({ sourceId, targetId, leg }: TraceTask): Subjects => ({
    entered: [sourceId, targetId ?? sourceId, leg?.origin.id ?? sourceId],
  }),
} as const

/** A request may be delivered twice. */
export const REQUESTS = {
  /** The node sends probes to the requester, and answers which ones it has received from there. */
  probe: request({
    requires: "tenant",
    since: null,
    atOnceMax: 32,
    awaitsElection: true,
    params: z.null(),
    answer: probeAnswerSchema,
    about: noRecord,
  }),
  /** Echo requests from the node's endpoints; the tasks are by node id. */
  ping: request({
    requires: "tenant",
    since: null,
    atOnceMax: PING_REQUESTS_PER_NODE_MAX,
    awaitsElection: true,
    params: z.record(idSchema, z.array(pingTaskSchema)),
    answer: z.array(pingResultSchema).max(PING_PAIRS_MAX),
    about(byNode) {
      const tasks = Object.values(byNode).flat()
      const routed = tasks.filter(({ onLink }) => !onLink)
      return { endpoints: tasks.map((each) => each.endpointId), entered: routed.map((each) => each.endpointId) }
    },
  }),
  /** Begins to watch for the packets of a trace. */
  watchTrace: request({ ...traceRequest, since: "capture" }),
  /** The same for a task with `leg`, which an older node would take for a whole trace. */
  watchLeg: request({ ...traceRequest, since: "routed_traces" }),
  /** The same for a whole trace or a leg of UDP, which an older node would take for TCP. */
  watchUdp: request({ ...traceRequest, since: "udp_traces" }),
  /** Addresses and routes inside the workloads of those endpoints that are on the node. */
  inside: request({
    requires: "tenant",
    since: "routed_traces",
    atOnceMax: 32,
    params: insideRequestSchema,
    answer: z.array(insideSchema),
    about: ({ endpointIds }) => ({ entered: endpointIds }),
  }),
  /** Ends the watch, whose token only its nodes have. The source's node first sends the packets and waits for their answers. */
  finishTrace: request({
    requires: "tenant",
    since: "capture",
    atOnceMax: 32,
    params: traceTokenSchema,
    answer: z.array(traceEndSchema),
    about: noRecord,
    redact: withoutHostDetails,
  }),
  /** Begins to watch for the packets of a trace at the published port of a service. */
  watchPort: request({
    requires: "tenant",
    since: "port_traces",
    atOnceMax: 32,
    params: portTaskSchema,
    answer: z.null(),
    about: ({ networkId }) => ({ networks: [networkId] }),
  }),
  /** Ends that watch. The answer is empty if it has ended before. */
  finishPort: request({
    requires: "tenant",
    since: "port_traces",
    atOnceMax: 32,
    params: traceTokenSchema,
    answer: z.array(portReportSchema).max(1),
    about: noRecord,
    redact: withoutHostDetails,
  }),
  /** The kernel objects of the network with this id. */
  kernel: request({
    requires: "tenant",
    since: "capture",
    atOnceMax: 32,
    params: idSchema,
    answer: networkViewSchema.shape.kernel,
    about: (id) => ({ networks: [id] }),
  }),
  /** The node gives up a reservation; false if its container has the addresses again. */
  release: request({
    requires: "tenant",
    since: "reservations",
    atOnceMax: 32,
    params: reservationRecordSchema.pick({ id: true, networkId: true, addresses: true }),
    answer: z.boolean(),
    about: ({ networkId }) => ({ networks: [networkId] }),
  }),
  /** A page of the flows that the node has recorded on a network; null if it has recorded none there. */
  flows: request({
    requires: "tenant",
    since: "rules",
    atOnceMax: 32,
    params: flowsRequestSchema,
    answer: flowsAnswerSchema.nullable(),
    about: ({ networkId }) => ({ networks: [networkId] }),
  }),
  /**
   * What the node cannot carry of the routes that name it, once it has `revision`. With `places` it first creates and
   * removes their relays.
   */
  routeRelays: request({
    requires: "tenant",
    since: "network_routes",
    atOnceMax: 32,
    params: z.object({ networkIds: z.array(idSchema), revision: z.int(), places: z.boolean() }),
    answer: z.object({ revision: z.int(), obstacles: z.array(obstacleSchema) }),
    about: ({ networkIds }) => ({ networks: networkIds }),
  }),
  /** The node's workloads of a tenant, or of ALL_TENANTS. */
  workloads: request({
    requires: "admin",
    since: "remote_workloads",
    atOnceMax: 32,
    params: z.object({ tenant: z.string() }),
    answer: z.array(workloadViewSchema),
    about: ({ tenant }) => ofTenant(tenant),
  }),
  /** Starts an action on a workload of the node, or asks how it goes on. */
  workloadTask: request({
    requires: "admin",
    since: "remote_workloads",
    atOnceMax: 32,
    params: taskRequestSchema,
    answer: taskStateSchema,
    about: ({ tenant }) => ofTenant(tenant),
  }),
  /** The last handshakes of WireGuard clients, in milliseconds since the epoch; 0: none. By endpoint id. */
  handshakes: request({
    requires: "tenant",
    since: "wireguard_clients",
    atOnceMax: 32,
    params: z.array(idSchema),
    answer: z.record(idSchema, z.int().min(0).max(TIME_MAX_MS)),
    about: (endpointIds) => ({ entered: endpointIds }),
  }),
  /** A limited node erases what it has of other tenants. `failure` says why something is left. */
  erase: request({
    requires: "admin",
    since: "tenants",
    atOnceMax: 32,
    params: z.null(),
    answer: z.object({ failure: z.string().nullable(), hasWireguard: z.boolean() }),
    about: noRecord,
  }),
  /** Answered when the node has the removal of a tenant at this revision, and none of its workloads is left. */
  endTenant: request({
    requires: "admin",
    since: "tenant_limits",
    atOnceMax: 32,
    params: z.object({ revision: z.int() }),
    answer: z.null(),
    about: noRecord,
  }),
  /** A limited node only learns that the node's daemon answers. */
  activity: request({
    requires: "tenant",
    since: "capture",
    atOnceMax: 32,
    /** By node id. `since`: the time of the oldest event that is wanted, in milliseconds since the epoch. */
    params: z.record(idSchema, z.object({ since: z.number(), traffic: z.boolean() })),
    answer: activitySchema,
    about: noRecord,
    redact: ({ readAtMs }) => ({ readAtMs, traffic: [], events: [], problems: [] }),
  }),
}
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
  capture: {
    requires: "admin",
    since: "capture",
    atOnceMax: CAPTURES_MAX,
    params: z.record(idSchema, capturePartSchema),
    about: (parts: Record<string, CapturePart>): Subjects => ({
      networks: Object.values(parts).flatMap(({ networkIds }) => networkIds),
      endpoints: Object.values(parts).flatMap(({ endpointIds }) => endpointIds),
    }),
  },
} satisfies Record<string, RequestRules & Omit<RequestAccess<unknown, never>, "answer">>
export type StreamName = keyof typeof STREAMS
export type StreamParams<N extends StreamName> = z.infer<(typeof STREAMS)[N]["params"]>

/** Any piece of one node's stream, in base64. */
export interface StreamChunk {
  nodeId: string
  data: string
  ended: boolean
}
