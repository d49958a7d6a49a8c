/** Traces: the request, the hops, and what the nodes on the way report. */
import * as z from "zod"
import { idSchema, portSchema } from "../field-schemas.ts"
import { pathViewSchema } from "../nodes/node.ts"

const protocolSchema = z.enum(["tcp", "udp"])
export type TraceProtocol = z.infer<typeof protocolSchema>

export const traceRequestSchema = z.strictObject({
  /** The source: a workload or an endpoint. */
  from: z.string(),
  /** The target: a service or workload of the same network, a workload behind a router, or any address. */
  to: z.string(),
  network: z.string().optional(),
  /**
   * The destination port. Without it, the trace sends an echo request or, to a service, uses the service's first TCP
   * port or else its first UDP port.
   */
  port: portSchema.optional(),
  /** The protocol of `port`. The default is TCP. */
  protocol: protocolSchema.optional(),
  /** Size of the large packet, IP header included; left out: the network's MTU. */
  size: z.int().min(84).max(65_535).optional(),
})
export type TraceRequest = z.infer<typeof traceRequestSchema>

/** One header of a frame, decoded. */
const headerSchema = z.object({ layer: z.string(), text: z.string() })

export const traceHopSchema = z.object({
  node: z.string(),
  /**
   * The place of the hop: `eth0`, `veth2`, `br0`, `vxlan1`, `firewall`, `underlay`, `ovl_gwbridge`, `service` or
   * `outside`.
   */
  at: z.string(),
  ok: z.boolean(),
  /** The entry that forwards the packet here, as `ip` and `bridge` print it. For a broken hop, the reason. */
  detail: z.string(),
  code: z.string().nullable(),
  /** The command that repairs a broken hop, to be run on `node`. */
  hint: z.string().nullable(),
  /** `there` for a hop of the request, `back` for a hop of the answer. */
  direction: z.enum(["there", "back"]),
  /** A sentence about what happens here. */
  why: z.string(),
  /** The headers of the frame as it was seen here, outermost first; empty if it was not seen. */
  headers: z.array(headerSchema),
  /**
   * The part of a routed path that has the hop, such as `pc1 > r1 on west`. It is set only on a path through routers.
   */
  leg: z.string().optional(),
  /** The service of a hop at `service`. `member` is the endpoint or address that the hop has chosen, if any. */
  service: z.object({ name: z.string(), network: z.string(), member: z.string().optional() }).optional(),
})
export type TraceHop = z.infer<typeof traceHopSchema>

export const traceViewSchema = z.object({
  from: z.string(),
  to: z.string(),
  ok: z.boolean(),
  hops: z.array(traceHopSchema),
  /** The problems on the path that have not stopped this packet. */
  warnings: z.array(traceHopSchema.pick({ node: true, detail: true, code: true, hint: true })),
})
export type TraceView = z.infer<typeof traceViewSchema>

/** The places that a packet passes on one node, in the order in which it leaves a workload. */
export const TRACE_PLACES = ["interface", "port", "bridge", "vxlan", "firewall", "underlay"] as const
export type TracePlace = (typeof TRACE_PLACES)[number]
const placeSchema = z.enum(TRACE_PLACES)

/** The most packet sizes that one trace tries. */
export const TRACE_SIZES_MAX = 64
/** The token that marks a trace's packets, and identifies the trace at its nodes. */
export const traceTokenSchema = z.string().regex(/^[0-9a-f]{16}$/)

const addressSchema = z.string().max(64)
const waySchema = z.enum(["overlay", "egress"])

/** The traced packet or its answer, as a workload sends it. */
const packetSchema = z.object({
  kind: z.enum(["request", "reply", "reset"]),
  from: addressSchema,
  to: addressSchema,
  /** The destination port; null for ICMP. */
  port: z.int().nullable(),
  /**
   * The packet's TTL on this segment of a path through routers. Frames with a higher TTL belong to earlier segments.
   */
  ttl: z.int(),
  /** True if the workload forwards the packet as a router. */
  isForwarded: z.boolean(),
})
export type TracePacket = z.infer<typeof packetSchema>

/** The part of a routed path between two workloads, or between a workload and the outside. */
const legSchema = z.object({
  /** The endpoint that sends the packets of the whole trace, and their addresses and port there. */
  origin: z.object({ id: idSchema, from: addressSchema, to: addressSchema, port: portSchema.nullable() }),
  packet: packetSchema,
})
export type TraceLeg = z.infer<typeof legSchema>

/** The task of a trace. Every node that takes part gets the same task. */
export const traceTaskSchema = z.object({
  token: traceTokenSchema,
  sourceId: idSchema,
  /** The target's endpoint; null if the address belongs to no endpoint. */
  targetId: idSchema.nullable(),
  /**
   * The interface that the traced packets leave by: `overlay` or `egress`. With `egress` and a `targetId`, they go to a
   * port that the target has published.
   */
  way: waySchema,
  from: addressSchema,
  to: addressSchema,
  /** The port that is called, and the one at which the target listens; null: echo requests. */
  ports: z.object({ called: portSchema, inner: portSchema, protocol: protocolSchema.default("tcp") }).nullable(),
  /** The sizes of the echo requests, in ascending order. */
  sizes: z.array(z.int().min(84).max(65_535)).min(1).max(TRACE_SIZES_MAX),
  /** How long the source waits for answers. */
  waitMs: z.number().min(0).max(5_000),
  /** True also follows the packets through the rules of nf_tables. */
  withRules: z.boolean(),
  /** Version 0.6.0 sends this field, which is not read. */
  isUnrecorded: z.boolean().optional(),
  /**
   * Set if the task traces one segment of a path through routers. The source and the target are then the ends of that
   * segment, and on the overlay `to` is the next hop.
   */
  leg: legSchema.optional(),
})
export type TraceTask = z.infer<typeof traceTaskSchema>

/** Formats a port as in `UDP port 53`. */
export function portText(protocol: TraceProtocol, port: number): string {
  return `${protocol.toUpperCase()} port ${port}`
}

const sightingSchema = z.object({
  place: placeSchema,
  /** True if the frame was travelling towards the workload. */
  inbound: z.boolean(),
  /** The kind of packet. `reset` is a refusal, for UDP by ICMP "port unreachable"; `error` is any other ICMP error. */
  kind: z.enum(["request", "reply", "reset", "error"]),
  /** The largest of the task's sizes that was seen. */
  size: z.int(),
  device: z.string(),
  headers: z.array(headerSchema),
})
export type TraceSighting = z.infer<typeof sightingSchema>

const faultSchema = z.object({
  place: placeSchema,
  /** The traced packets that this fault can drop. */
  stops: z.enum(["all", "outbound", "large", "none"]),
  code: z.string(),
  detail: z.string(),
  hint: z.string(),
})
export type TraceFault = z.infer<typeof faultSchema>

/** Where a workload sends the packet next: as observed, or according to its routes if no frame has left. */
const onwardSchema = z.object({
  packet: packetSchema,
  /** The outgoing interface; null without a route. */
  device: z.string().nullable(),
  /** The endpoint that the outgoing interface belongs to; null if it belongs to none. */
  exit: z.object({ endpointId: idSchema, networkId: idSchema, way: waySchema }).nullable(),
  via: addressSchema.nullable(),
  /** The destination MAC of the frame; null if no frame has left. */
  mac: z.string().nullable(),
  /** A description of the route and of any address translation. */
  detail: z.string(),
  /** Why the workload's kernel drops the packet when it arrives. */
  refusal: faultSchema.pick({ code: true, detail: true, hint: true }).nullable(),
})
export type TraceOnward = z.infer<typeof onwardSchema>

/** A node's report about one end of a traced path. */
export const traceEndSchema = z.object({
  role: z.enum(["source", "target"]),
  /** The places at which frames were read. */
  watched: z.array(placeSchema),
  sightings: z.array(sightingSchema),
  /** The name of each place, and the entries that forward packets from and to the workload there. */
  places: z.record(placeSchema, z.object({ at: z.string(), outbound: z.string(), inbound: z.string() })),
  faults: z.array(faultSchema),
  /** Where the workload sends the packet next; null if nothing has arrived, or a guest has sent nothing. */
  onward: onwardSchema.nullish(),
  /** The member to which the source's node has sent a connection for a service. */
  translated: z.object({ to: addressSchema, port: portSchema }).optional(),
  /** The path to the node of the other end. */
  path: pathViewSchema.nullish(),
})
export type TraceEnd = z.infer<typeof traceEndSchema>

/**
 * The task of a trace to a service's published port. It goes to the node whose address is called, and to the nodes of
 * the service's members.
 */
export const portTaskSchema = z.object({
  token: traceTokenSchema,
  networkId: idSchema,
  serviceId: idSchema,
  /** The id of the entry node: the node that has `address`, at which the published port is called. */
  entryId: idSchema,
  address: addressSchema,
  protocol: protocolSchema,
  port: portSchema,
})
export type PortTask = z.infer<typeof portTaskSchema>

/** The steps of a connection to a service's published port, on the entry node and the member's node, in order. */
const portStepSchema = z.enum([
  "arrival",
  "toTransit",
  "fromTransit",
  "delivery",
  "answer",
  "answerToTransit",
  "answerFromTransit",
])
export type PortStep = z.infer<typeof portStepSchema>

const portSightingSchema = sightingSchema
  .pick({ kind: true, device: true, headers: true })
  .extend({ from: addressSchema, to: addressSchema, port: portSchema.nullable() })
export type PortSighting = z.infer<typeof portSightingSchema>

export const portReportSchema = z.object({
  seen: z.partialRecord(portStepSchema, portSightingSchema),
  /** The endpoint that has the address seen at the step `delivery`. */
  memberId: idSchema.nullable(),
  faults: z.array(faultSchema),
})
export type PortReport = z.infer<typeof portReportSchema>

/**
 * Hides the details of faults in a host's firewall and egress bridge, which may name any tenant's workloads, and of the
 * host's rules and routes that stop packets on the underlay.
 */
export function withoutHostDetails<Report extends { faults: TraceFault[] }>(ends: Report[]): Report[] {
  const shown = (fault: TraceFault): TraceFault =>
    fault.place === "firewall" ||
    (fault.place === "underlay" && fault.stops !== "none") ||
    (fault.place === "bridge" && fault.stops === "none")
      ? {
          ...fault,
          detail: `a fault in the host's ${fault.place}`,
          hint: "an administrator's `ovl trace` has the details",
        }
      : fault
  return ends.map((end) => ({ ...end, faults: end.faults.map(shown) }))
}

/** The most endpoints that one `inside` request names, and the most destinations whose routes it looks up. */
export const INSIDE_ENDPOINTS_MAX = 1_024
export const INSIDE_ROUTES_MAX = 64

export const insideRequestSchema = z.object({
  endpointIds: z.array(idSchema).max(INSIDE_ENDPOINTS_MAX),
  to: z.array(addressSchema).max(INSIDE_ROUTES_MAX),
})
export type InsideRequest = z.infer<typeof insideRequestSchema>

/** An endpoint's interface as its workload has configured it. Addresses have no prefix length. */
export const insideSchema = z.object({
  endpointId: idSchema,
  up: z.boolean(),
  addresses: z.array(z.string()),
  /** The addresses of the workload's other interfaces. */
  otherAddresses: z.array(z.string()),
  /** The destinations whose route leads through this interface to a router, each with its source address. */
  routed: z.array(z.object({ to: z.string(), from: z.string() })),
  /** The address families in which the interface does not forward. */
  notForwarded: z.array(z.literal([4, 6])).optional(),
})
export type Inside = z.infer<typeof insideSchema>

/** The caller of a trace, and what that caller may see. */
export interface TraceScope {
  /** The tenant in which the names are looked up, or ALL_TENANTS. */
  tenant: string
  /** The name of the caller's tenant for the limits on concurrent traces, which tenants share. */
  share: string
  /** True hides the details of faults in the parts of a host that all tenants share. */
  hidesHosts: boolean
}
