/** Traces: the request, the hops, and what the two nodes on the way report. */
import * as z from "zod"

export const traceRequestSchema = z.strictObject({
  /** A workload or endpoint. */
  from: z.string(),
  /** A workload of the same network, or any address. */
  to: z.string(),
  network: z.string().optional(),
  /** Left out: an echo request. */
  port: z.int().min(1).max(65_535).optional(),
  /** Size of the large packet, IP header included; left out: the network's MTU. */
  size: z.int().min(84).max(65_535).optional(),
})
export type TraceRequest = z.infer<typeof traceRequestSchema>

/** One header of a frame, decoded. */
const headerSchema = z.object({ layer: z.string(), text: z.string() })

export const traceHopSchema = z.object({
  node: z.string(),
  /** `eth0`, `veth2`, `br0`, `vxlan1`, `firewall`, `underlay`, `ovl_gwbridge`, `outside`. */
  at: z.string(),
  ok: z.boolean(),
  /** What decides here, as `ip` and `bridge` print it; of a broken hop, the reason. */
  detail: z.string(),
  code: z.string().nullable(),
  /** The command that mends it, on `node`. */
  hint: z.string().nullable(),
  /** `back`: the hop is one of the answer. */
  direction: z.enum(["there", "back"]),
  /** A sentence about what happens here. */
  why: z.string(),
  /** Of the frame as it was seen here, outermost first; empty where it was not seen. */
  headers: z.array(headerSchema),
})
export type TraceHop = z.infer<typeof traceHopSchema>

export const traceViewSchema = z.object({
  from: z.string(),
  to: z.string(),
  ok: z.boolean(),
  hops: z.array(traceHopSchema),
  /** What is wrong on the way, but has not stopped this packet. */
  warnings: z.array(traceHopSchema.pick({ node: true, detail: true, code: true, hint: true })),
})
export type TraceView = z.infer<typeof traceViewSchema>

/** What a packet passes on one node, in the order of the way out of a workload. */
export const TRACE_PLACES = ["interface", "port", "bridge", "vxlan", "firewall", "underlay"] as const
export type TracePlace = (typeof TRACE_PLACES)[number]
const placeSchema = z.enum(TRACE_PLACES)

/** Packets of different sizes in one trace. */
export const TRACE_SIZES_MAX = 64
const idSchema = z.string().min(1).max(64)
const portSchema = z.int().min(1).max(65_535)
/** Marks the packets, and names the trace at its nodes. */
export const traceTokenSchema = z.string().regex(/^[0-9a-f]{16}$/)

/** The same for both nodes. */
export const traceTaskSchema = z.object({
  token: traceTokenSchema,
  sourceId: idSchema,
  /** Null: the address belongs to no endpoint. */
  targetId: idSchema.nullable(),
  /** `egress` with a target: to a port that the target has published. */
  way: z.enum(["overlay", "egress"]),
  from: z.string().max(64),
  to: z.string().max(64),
  /** The TCP port that is called, and the one at which the target listens; null: echo requests. */
  ports: z.object({ called: portSchema, inner: portSchema }).nullable(),
  /** Of the echo requests, ascending. */
  sizes: z.array(z.int().min(84).max(65_535)).min(1).max(TRACE_SIZES_MAX),
  /** Time for the answers. */
  waitMs: z.number().min(0).max(5_000),
  /** Also follows the packets through the rules of nf_tables. */
  withRules: z.boolean(),
})
export type TraceTask = z.infer<typeof traceTaskSchema>

const sightingSchema = z.object({
  place: placeSchema,
  /** Towards the workload. */
  inbound: z.boolean(),
  /** `reset`: a refused connection. `error`: an ICMP error about the request. */
  kind: z.enum(["request", "reply", "reset", "error"]),
  /** The largest of the task's sizes that was seen. */
  size: z.int(),
  device: z.string(),
  headers: z.array(headerSchema),
})
export type TraceSighting = z.infer<typeof sightingSchema>

const faultSchema = z.object({
  place: placeSchema,
  /** The packets that it can stop. */
  stops: z.enum(["all", "outbound", "large", "none"]),
  code: z.string(),
  detail: z.string(),
  hint: z.string(),
})
export type TraceFault = z.infer<typeof faultSchema>

/** What a node has found for one end of the way. */
export const traceEndSchema = z.object({
  role: z.enum(["source", "target"]),
  /** The places at which frames were read. */
  watched: z.array(placeSchema),
  sightings: z.array(sightingSchema),
  /** The name of each place, and what decides there for packets from and to the workload. */
  places: z.record(placeSchema, z.object({ at: z.string(), outbound: z.string(), inbound: z.string() })),
  faults: z.array(faultSchema),
})
export type TraceEnd = z.infer<typeof traceEndSchema>
