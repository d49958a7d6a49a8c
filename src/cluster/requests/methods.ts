/**
 * The ten calls that carry requests between nodes, as releases send them: `asker` is the requester, and `orders` are
 * the pending requests of a node. Only `adapter.ts` makes and answers these calls.
 */
import * as z from "zod"
import { PING_PAIRS_MAX, PING_ROUND_MAX_MS, PROBE_PEERS_AT_ONCE_MAX, PROBE_ROUND_MS } from "../../base/limits.ts"
import { capturePartSchema } from "../../model/diagnostics/capture.ts"
import { pingTaskSchema } from "../../model/diagnostics/ping.ts"
import { probeAnswerSchema, REQUEST_NODES_MAX, REQUESTS, STREAMS } from "../../model/diagnostics/requests.ts"
import { idSchema as id, method } from "../rpc/schemas.ts"

/** The longest time that a node's long poll waits for requests. */
export const REQUESTS_WAIT_MS = 60_000
/** The longest time that one `readCapture` call waits for frames. */
export const STREAM_READ_WAIT_MS = 1_000
const STREAM_NODES_MAX = 1_024
/**
 * The length limit of the name under which a request counts against limits that tenants share. For a node that is
 * limited to tenants, that name is the list of its tenants, joined by commas.
 */
const SHARE_MAX_CHARS = 4_096
/** The longest timeout of a query. */
const QUERY_TIMEOUT_MAX_MS = 20_000

const round = z.string().regex(/^[0-9a-f]{16}$/)
/**
 * The fields that every request has. `share` is the name under which the request counts against shared limits (see
 * `base/shares.ts`). It is omitted for administrators.
 */
const header = { asker: id, round, share: z.string().max(SHARE_MAX_CHARS).optional() }
const upTo = (maxMs: number) => z.number().min(0).max(maxMs)
const query = z.object({ ...header, name: z.string().max(64), params: z.unknown() })
const chunk = z.object({ nodeId: id, data: z.string(), ended: z.boolean() })
const probeReport = z.strictObject({ nodeId: id, ...header, ...probeAnswerSchema.shape })
const pingReport = z.strictObject({ nodeId: id, round, results: REQUESTS.ping.answer })
const queryReport = z.object({ nodeId: id, round, answer: z.unknown(), failure: z.string().nullable() })

/** The requests of other nodes that a node has not answered yet. */
export const pendingRequestsSchema = z.object({
  probes: z.array(z.object(header)),
  pings: z.array(z.strictObject({ ...header, tasks: z.array(pingTaskSchema).max(PING_PAIRS_MAX) })),
  captures: z.array(z.object({ ...header, part: capturePartSchema })),
  queries: z.array(query),
})
export type PendingRequests = z.infer<typeof pendingRequestsSchema>

// The leader restricts the requests from and to limited nodes: see `limited-requests.ts`.
const byAnyNode = { requires: "node" } as const
const byRequester = { ...byAnyNode, nodes: ({ asker }: { asker: string }) => [asker] } as const
const byTarget = { ...byAnyNode, nodes: ({ nodeId }: { nodeId: string }) => [nodeId] } as const
const startsRound = { ...byRequester, durationMs: ({ timeoutMs }: { timeoutMs: number }) => timeoutMs }
const reports = { ...byTarget, answer: z.null(), repeatable: true }

/**
 * The calls that carry requests between nodes through the leader. A call named `...Round` sends one request to a set of
 * nodes, and resolves with the reports that came within `timeoutMs`.
 */
export const REQUEST_METHODS = {
  /**
   * Long-polls for requests: answers like a heartbeat, as soon as the node has a new request or after `waitMs`. If
   * `again` is false, the node calls again after its next heartbeat, or after REQUESTS_WAIT_MS if `isFull` is set.
   */
  awaitOrders: method({
    ...byTarget,
    params: z.strictObject({ nodeId: id, waitMs: upTo(REQUESTS_WAIT_MS) }),
    answer: z.object({ orders: pendingRequestsSchema, again: z.boolean(), isFull: z.literal(true).optional() }),
    durationMs: ({ waitMs }) => waitMs,
  }),
  /**
   * Asks the nodes in `others` to take part in a probe, and returns their reports. Errors: probe_busy (conflict) while
   * an earlier call of the same requester is running, probe_too_many.
   */
  probeRound: method({
    ...startsRound,
    params: z.strictObject({
      ...header,
      others: z.array(id).max(PROBE_PEERS_AT_ONCE_MAX),
      timeoutMs: upTo(PROBE_ROUND_MS),
    }),
    answer: z.object({ reports: z.array(probeReport) }),
  }),
  reportProbe: method({ ...reports, params: probeReport }),
  /** Asks nodes to send the pings in `tasks`, and returns their reports. Errors: ping_busy (unavailable). */
  pingRound: method({
    ...startsRound,
    params: z.strictObject({
      ...header,
      tasks: z.array(pingTaskSchema.extend({ nodeId: id })).max(PING_PAIRS_MAX),
      timeoutMs: upTo(PING_ROUND_MAX_MS),
    }),
    answer: z.object({ reports: z.array(pingReport) }),
  }),
  reportPing: method({ ...reports, params: pingReport }),
  /**
   * Sends any request other than a probe, ping or capture; the leader passes parameters and answers through. Errors:
   * trace_busy (unavailable).
   */
  queryRound: method({
    ...startsRound,
    params: query.extend({ nodeIds: z.array(id).max(REQUEST_NODES_MAX), timeoutMs: upTo(QUERY_TIMEOUT_MAX_MS) }),
    answer: z.object({ reports: z.array(queryReport) }),
  }),
  reportQuery: method({ ...reports, params: queryReport }),
  /** Asks other nodes to capture frames. Errors: capture_busy (unavailable). */
  openCapture: method({
    ...byRequester,
    requires: STREAMS.capture.requires,
    params: z.strictObject({
      ...header,
      parts: z.array(z.strictObject({ nodeId: id, part: capturePartSchema })).max(STREAM_NODES_MAX),
    }),
    answer: z.null(),
  }),
  /** Returns the frames that the other nodes have sent. `last` ends the capture. Errors: capture_lost (unavailable). */
  readCapture: method({
    ...byRequester,
    requires: STREAMS.capture.requires,
    params: z.strictObject({ ...header, waitMs: upTo(STREAM_READ_WAIT_MS), last: z.boolean() }),
    answer: z.object({ chunks: z.array(chunk) }),
    durationMs: ({ waitMs }) => waitMs,
  }),
  /**
   * Sends captured frames to the leader. If `wanted` is false, the capture has ended. If `taken` is false, call again
   * with the same frames.
   */
  sendCapture: method({
    ...byTarget,
    params: chunk.extend({ round }),
    answer: z.object({ wanted: z.boolean(), taken: z.boolean() }),
  }),
}
