/** What one node can ask of another. A new request is a row of `REQUESTS` and a handler given to `NodeRequests`. */
import * as z from "zod"
import { idSchema } from "../field-schemas.ts"
import { absenceSchema } from "./absence.ts"
import { CAPTURES_MAX, PING_PAIRS_MAX, PING_REQUESTS_PER_NODE_MAX } from "../../base/limits.ts"
import { eventSchema } from "../event.ts"
import { flowsAnswerSchema, flowsRequestSchema } from "../flows/flow.ts"
import { networkViewSchema } from "../networks/network.ts"
import { pathViewSchema, problemSchema } from "../nodes/node.ts"
import { observationSchema } from "../nodes/observation.ts"
import { reservationRecordSchema } from "../endpoints/reservation.ts"
import { obstacleSchema, takeoverQuestionSchema } from "../routing/router-namespace.ts"
import { ALL_TENANTS } from "../tenants/tenant.ts"
import { workloadViewSchema } from "../workloads/workload.ts"
import { taskRequestSchema, taskStateSchema } from "../workloads/workload-task.ts"
import { type CapturePart, capturePartSchema } from "./capture.ts"
import { portProbesSchema } from "./forwarding.ts"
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
import { verdictSchema } from "../rules/verdict.ts"
import { egressQuestionSchema, lookUpResultSchema, lookUpTaskSchema } from "./egress.ts"
import { explainTaskSchema, explanationSchema } from "../dns/explanation.ts"
import { connectionsAnswerSchema, connectionsRequestSchema } from "../flows/cuts.ts"

/** The latest time that a `Date` holds. */
const TIME_MAX_MS = 8.64e15

export const probeAnswerSchema = z.object({ small: z.boolean(), full: z.boolean() })

const countersSchema = z.object({ bytes: z.number(), packets: z.number(), drops: z.number() })
const probeCountersSchema = countersSchema.omit({ drops: true })
const trafficSchema = z.object({
  network: z.string(),
  /** The network's tenant; left out for `default`. */
  tenant: z.string().optional(),
  /** The endpoint that is counted; null for the network's VXLAN device, which carries the traffic with other nodes. */
  endpoint: z.string().nullable(),
  way: z.enum(["overlay", "egress"]),
  /** The counters since the device was created. Directions are as the workload or the node sees them. */
  receive: countersSchema,
  transmit: countersSchema,
  /** The part of these counters that the running daemon's probes of the bridge have caused, if there were any. */
  probes: z.object({ receive: probeCountersSchema, transmit: probeCountersSchema }).optional(),
})
export type Traffic = z.infer<typeof trafficSchema>

/** The path to another node for secure networks, or for unencrypted networks. */
const networkPathSchema = pathViewSchema.extend({ secure: z.boolean() })
export type NetworkPath = z.infer<typeof networkPathSchema>

const activitySchema = z.object({
  /** The node's monotonic clock at the reading of `traffic`. */
  readAtMs: z.number(),
  traffic: z.array(trafficSchema),
  events: z.array(eventSchema),
  /** Problems of the node's own kernel and of the functions that it observes. */
  problems: z.array(problemSchema),
  /** The worst paths to other nodes, sent together with `traffic`. */
  paths: z.array(networkPathSchema).optional(),
  /** What the node has observed of its functions, sent together with `traffic`. */
  observations: z.array(observationSchema).optional(),
  absences: z.array(absenceSchema).optional(),
})
export type Activity = z.infer<typeof activitySchema>

export interface RequestRules {
  /** The most requests of this name that a node answers at the same time, for each tenant. The default is 32. */
  atOnceMax: number
  /** True if the time limit begins when a leader has the request. Otherwise it includes the search for a leader. */
  awaitsElection?: boolean
}

/** The records that a request names, by id. */
export interface Subjects {
  /** The tenants, by name rather than id. */
  tenants?: string[]
  networks?: string[]
  endpoints?: string[]
  /** Endpoints in whose network namespace the node reads or sends beyond their own link. */
  entered?: string[]
}

/** The access rules of a request. The leader enforces them: see `cluster/requests/limited-requests.ts`. */
export interface RequestAccess<Params, Answer> {
  /** The access that the requester needs. With `tenant`, a node limited to tenants may ask about their records. */
  requires: "tenant" | "admin"
  params: z.ZodType<Params>
  answer: z.ZodType<Answer>
  /** Returns the records that a request concerns. A node limited to tenants is asked only about their records. */
  about(params: Params): Subjects
  /** Reduces the answer for a node limited to tenants, if it reveals more than the records that the request names. */
  redact?(answer: Answer): Answer
}

/** Completes an entry of `REQUESTS`, and types its functions by the request's parameters and answer. */
function request<Params, Answer>(row: Partial<RequestRules> & RequestAccess<Params, Answer>) {
  return { atOnceMax: 32, ...row }
}

const noRecord = (): Subjects => ({})

/**
 * Returns the subjects of a request about a tenant. ALL_TENANTS names none, so a node limited to tenants may be asked:
 * it has only the workloads of its own tenants.
 */
const tenantSubjects = (tenant: string): Subjects => ({ tenants: tenant === ALL_TENANTS ? [] : [tenant] })

const traceRequest = {
  requires: "tenant",
  params: traceTaskSchema,
  answer: z.null(),
  about: ({ sourceId, targetId, leg }: TraceTask): Subjects => ({
    entered: [sourceId, targetId ?? sourceId, leg?.origin.id ?? sourceId],
  }),
} as const

/** The requests that one node can send to another, by name. A request may be delivered twice. */
export const REQUESTS = {
  /** The node sends probes to the requester, and answers which ones it has received from there. */
  probe: request({
    requires: "tenant",
    awaitsElection: true,
    params: z.null(),
    answer: probeAnswerSchema,
    about: noRecord,
  }),
  /** The node sends probes to published ports of the requester, and answers with their source address. */
  probePorts: request({
    requires: "admin",
    params: portProbesSchema,
    answer: z.string(),
    about: noRecord,
  }),
  /** The node sends echo requests from its endpoints. The parameters map node ids to their tasks. */
  ping: request({
    requires: "tenant",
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
  watchTrace: request(traceRequest),
  /**
   * Begins to watch for a trace's packets on one segment of a path through routers, which the task's `leg` describes.
   */
  watchLeg: request(traceRequest),
  /** Begins to watch for the packets of a UDP trace. */
  watchUdp: request(traceRequest),
  /** Returns the addresses and routes inside the workloads of the requested endpoints that are on the node. */
  inside: request({
    requires: "tenant",
    params: insideRequestSchema,
    answer: z.array(insideSchema),
    about: ({ endpointIds }) => ({ entered: endpointIds }),
  }),
  /** The node looks a domain name up from inside one of its workloads. */
  lookUp: request({
    requires: "tenant",
    params: lookUpTaskSchema,
    answer: lookUpResultSchema,
    about: ({ endpointId }) => ({ entered: [endpointId] }),
  }),
  /** The node says where a name leads for one of its workloads. Send it only if `isUpgraded`. */
  explainName: request({
    requires: "tenant",
    params: explainTaskSchema,
    answer: explanationSchema,
    about: ({ endpointId }) => ({ entered: [endpointId] }),
  }),
  /** Returns the open connections of the node's workloads on a network. Send it only if `isUpgraded`. */
  openConnections: request({
    requires: "tenant",
    atOnceMax: 8,
    params: connectionsRequestSchema,
    answer: connectionsAnswerSchema,
    about: ({ networkId }) => ({ networks: [networkId] }),
  }),
  /** Returns what closed egress does with a connection of one of the node's workloads; null if it does not apply. */
  judgeEgress: request({
    requires: "tenant",
    params: egressQuestionSchema,
    answer: verdictSchema.nullable(),
    about: ({ endpointId }) => ({ entered: [endpointId] }),
  }),
  /**
   * Ends the watch of a trace, whose token only the trace's nodes know. The source's node first sends the packets and
   * waits for their answers.
   */
  finishTrace: request({
    requires: "tenant",
    params: traceTokenSchema,
    answer: z.array(traceEndSchema),
    about: noRecord,
    redact: withoutHostDetails,
  }),
  /** Begins to watch for the packets of a trace at the published port of a service. */
  watchPort: request({
    requires: "tenant",
    params: portTaskSchema,
    answer: z.null(),
    about: ({ networkId }) => ({ networks: [networkId] }),
  }),
  /** Ends the watch that `watchPort` began. The answer is empty if the watch has already ended. */
  finishPort: request({
    requires: "tenant",
    params: traceTokenSchema,
    answer: z.array(portReportSchema).max(1),
    about: noRecord,
    redact: withoutHostDetails,
  }),
  /** Returns the node's kernel objects for the network whose id is the parameter. */
  kernel: request({
    requires: "tenant",
    params: idSchema,
    answer: networkViewSchema.shape.kernel,
    about: (id) => ({ networks: [id] }),
  }),
  /** The node gives up an address reservation. The answer is false if its container uses the addresses again. */
  release: request({
    requires: "tenant",
    params: reservationRecordSchema.pick({ id: true, networkId: true, addresses: true }),
    answer: z.boolean(),
    about: ({ networkId }) => ({ networks: [networkId] }),
  }),
  /** The node takes a position out of its stock of addresses, or with null all. The answer says whether it has. */
  releaseStock: request({
    requires: "tenant",
    params: z.object({ networkId: z.string().max(64), position: z.int().min(0).max(65_535).nullable() }),
    answer: z.boolean(),
    about: ({ networkId }) => ({ networks: [networkId] }),
  }),
  /** A page of the flows that the node has recorded on a network; null if it has recorded none there. */
  flows: request({
    requires: "tenant",
    params: flowsRequestSchema,
    answer: flowsAnswerSchema.nullable(),
    about: ({ networkId }) => ({ networks: [networkId] }),
  }),
  /**
   * Returns what keeps the node from carrying the routes that name it, once it has reached `revision`. With `places`,
   * the node first creates and removes the router namespaces of these routes. Released nodes know the request by
   * this name, which is older than the term "router namespace". With `takeover`, a node that stands by starts to probe
   * its host, and reports obstacles until the probes have passed.
   */
  routeRelays: request({
    requires: "tenant",
    params: z.object({
      networkIds: z.array(idSchema),
      revision: z.int(),
      places: z.boolean(),
      takeover: takeoverQuestionSchema.optional(),
    }),
    answer: z.object({
      revision: z.int(),
      obstacles: z.array(obstacleSchema),
      /** The ids of the routes whose destination the host reaches only by its default route. */
      byGateway: z.array(z.string()).optional(),
    }),
    about: ({ networkIds }) => ({ networks: networkIds }),
  }),
  /** The node's workloads of a tenant, or of ALL_TENANTS. */
  workloads: request({
    requires: "admin",
    params: z.object({ tenant: z.string() }),
    answer: z.array(workloadViewSchema),
    about: ({ tenant }) => tenantSubjects(tenant),
  }),
  /** Starts an action on a workload of the node, or asks for the action's progress. */
  workloadTask: request({
    requires: "admin",
    params: taskRequestSchema,
    answer: taskStateSchema,
    about: ({ tenant }) => tenantSubjects(tenant),
  }),
  /** Returns each WireGuard client's last handshake by endpoint id, in milliseconds since the epoch; 0 means none. */
  handshakes: request({
    requires: "tenant",
    params: z.array(idSchema),
    answer: z.record(idSchema, z.int().min(0).max(TIME_MAX_MS)),
    about: (endpointIds) => ({ entered: endpointIds }),
  }),
  /** Returns the number of open connections that the node has translated to each member of a service, by endpoint id. */
  connections: request({
    requires: "tenant",
    params: z.object({ networkId: idSchema, serviceId: idSchema }),
    answer: z.record(idSchema, z.int().min(0)),
    about: ({ networkId }) => ({ networks: [networkId] }),
  }),
  /** Returns the time on the node's clock, in milliseconds since the epoch. */
  time: request({
    requires: "admin",
    params: z.null(),
    answer: z.int().min(0).max(TIME_MAX_MS),
    about: noRecord,
  }),
  /** Returns the names among the parameters that networks of other drivers have in the node's Docker. */
  dockerNamesakes: request({
    requires: "admin",
    params: z.array(z.string()),
    answer: z.array(z.string()),
    about: noRecord,
  }),
  /** The node reports the addresses that its host uses to the leader, and then answers. */
  reportRanges: request({
    requires: "admin",
    params: z.null(),
    answer: z.null(),
    about: noRecord,
  }),
  /**
   * A client asks the leader to make it a server, and then starts again. `isServing` is true once it has. `refusal` is
   * the error of the node or of the leader, with the HTTP status of its kind.
   */
  becomeServer: request({
    requires: "admin",
    awaitsElection: true,
    params: z.object({ allowUnreachable: z.boolean().optional() }),
    answer: z.object({
      isServing: z.boolean(),
      refusal: z
        .object({ status: z.int(), error: z.object({ code: z.string(), message: z.string(), hint: z.string() }) })
        .nullable(),
    }),
    about: noRecord,
  }),
  /** Connects to any server but the one with this id. Answers null, or why no connection was made. */
  dialOtherServer: request({
    requires: "admin",
    params: z.string(),
    answer: z.string().nullable(),
    about: noRecord,
  }),
  runsAsClient: request({ requires: "admin", params: z.null(), answer: z.boolean(), about: noRecord }),
  /**
   * Prepares the node for networks that are about to become secure. With `check` it only says whether it has WireGuard.
   * With `connect` it keeps a tunnel to the networks' nodes for a while, and `end` gives that up.
   */
  tryTunnel: request({
    requires: "admin",
    params: z.object({ networkIds: z.array(idSchema), stage: z.enum(["check", "connect", "end"]) }),
    answer: z.object({
      hasWireguard: z.boolean(),
      /** Why the node's own tunnel is not up, or null. */
      failure: z.string().nullable(),
      /** The ids of the live peers that need a session and lack a confirmed one. */
      unconnected: z.array(idSchema),
    }),
    about: ({ networkIds }) => ({ networks: networkIds }),
  }),
  /** A node limited to tenants erases its data of other tenants. `failure` says why something is left. */
  erase: request({
    requires: "admin",
    params: z.null(),
    answer: z.object({ failure: z.string().nullable(), hasWireguard: z.boolean() }),
    about: noRecord,
  }),
  /** The node answers once it has applied a tenant's removal at this revision, and none of its workloads is left. */
  endTenant: request({
    requires: "admin",
    params: z.object({ revision: z.int() }),
    answer: z.null(),
    about: noRecord,
  }),
  /**
   * Returns the node's traffic, events and problems. A requester limited to tenants only learns that the node answers.
   */
  activity: request({
    requires: "tenant",
    /**
     * The query for each node, by node id. `since` is the time of the oldest wanted event, in ms since the epoch. With
     * `awaitsCauses`, the node waits a limited time for the causes of its problems.
     */
    params: z.record(
      idSchema,
      z.object({ since: z.number(), traffic: z.boolean(), awaitsCauses: z.boolean().optional() }),
    ),
    answer: activitySchema,
    about: noRecord,
    redact: ({ readAtMs }) => ({ readAtMs, traffic: [], events: [], problems: [] }),
  }),
}
export type RequestName = keyof typeof REQUESTS
export type RequestParams<N extends RequestName> = z.infer<(typeof REQUESTS)[N]["params"]>
export type RequestAnswer<N extends RequestName> = z.infer<(typeof REQUESTS)[N]["answer"]>
/**
 * A node's answer, or a failure. `failure` completes the sentence "The node has not answered: ". `atLeader` means that
 * the leader has not passed the request on.
 */
export type RequestResult<N extends RequestName> = { answer: RequestAnswer<N> } | { failure: string; atLeader?: true }

/** The most nodes that one request goes to. A ping may go to more. */
export const REQUEST_NODES_MAX = 64

/** Requests that a node answers with a stream of bytes, until the requester ends it. */
export const STREAMS = {
  /** Streams the frames that the node captures, as pcapng. The parameters say by node id what each node captures. */
  capture: {
    requires: "admin",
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

/** A chunk of one node's stream, cut at an arbitrary byte. `data` is in base64. */
export interface StreamChunk {
  nodeId: string
  data: string
  ended: boolean
}
