/** Traces: the request, the hops, and what the nodes on the way report. */
import * as z from "zod"
import { pathViewSchema } from "../node.ts"

const protocolSchema = z.enum(["tcp", "udp"])
export type TraceProtocol = z.infer<typeof protocolSchema>

export const traceRequestSchema = z.strictObject({
  /** A workload or endpoint. */
  from: z.string(),
  /** A service or workload of the same network, a workload behind a router, or any address. */
  to: z.string(),
  network: z.string().optional(),
  /** Left out: an echo request, or a service's first TCP port, or else its first UDP port. */
  port: z.int().min(1).max(65_535).optional(),
  /** Of `port`; left out: TCP. */
  protocol: protocolSchema.optional(),
  /** Size of the large packet, IP header included; left out: the network's MTU. */
  size: z.int().min(84).max(65_535).optional(),
})
export type TraceRequest = z.infer<typeof traceRequestSchema>

/** One header of a frame, decoded. */
const headerSchema = z.object({ layer: z.string(), text: z.string() })

export const traceHopSchema = z.object({
  node: z.string(),
  /** `eth0`, `veth2`, `br0`, `vxlan1`, `firewall`, `underlay`, `ovl_gwbridge`, `service`, `outside`. */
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
  /** Only on a path through routers: the part between two workloads, such as `pc1 > r1 on west`. */
  leg: z.string().optional(),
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

const addressSchema = z.string().max(64)
const waySchema = z.enum(["overlay", "egress"])

/** The packet or its answer, as a workload sends it. */
const packetSchema = z.object({
  kind: z.enum(["request", "reply", "reset"]),
  from: addressSchema,
  to: addressSchema,
  /** The destination port; null for ICMP. */
  port: z.int().nullable(),
  /** Frames with a higher TTL belong to earlier legs. */
  ttl: z.int(),
  /** The workload is a router for it. */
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

/** The same for all nodes. */
export const traceTaskSchema = z.object({
  token: traceTokenSchema,
  sourceId: idSchema,
  /** Null: the address belongs to no endpoint. */
  targetId: idSchema.nullable(),
  /** `egress` with a target: to a port that the target has published. */
  way: waySchema,
  from: addressSchema,
  to: addressSchema,
  /** The port that is called, and the one at which the target listens; null: echo requests. */
  ports: z.object({ called: portSchema, inner: portSchema, protocol: protocolSchema.default("tcp") }).nullable(),
  /** Of the echo requests, ascending. */
  sizes: z.array(z.int().min(84).max(65_535)).min(1).max(TRACE_SIZES_MAX),
  /** Time for the answers. */
  waitMs: z.number().min(0).max(5_000),
  /** Also follows the packets through the rules of nf_tables. */
  withRules: z.boolean(),
  /** Source and target are the ends of this leg. On the overlay, `to` is then the next hop. */
  leg: legSchema.optional(),
})
export type TraceTask = z.infer<typeof traceTaskSchema>

/** `UDP port 53`. */
export function portText(protocol: TraceProtocol, port: number): string {
  return `${protocol.toUpperCase()} port ${port}`
}

const sightingSchema = z.object({
  place: placeSchema,
  /** Towards the workload. */
  inbound: z.boolean(),
  /** `reset`: a refusal, for UDP by ICMP "port unreachable". `error`: any other ICMP error about the request. */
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

/** What a workload does next: as observed, or by its routes if no frame has left. */
const onwardSchema = z.object({
  packet: packetSchema,
  /** Null without a route. */
  device: z.string().nullable(),
  /** Null unless the device is an interface of an endpoint. */
  exit: z.object({ endpointId: idSchema, networkId: idSchema, way: waySchema }).nullable(),
  via: addressSchema.nullable(),
  /** The destination of the frame; null if none has left. */
  mac: z.string().nullable(),
  /** The route, and the translation of addresses. */
  detail: z.string(),
  /** Why the workload's kernel drops the packet when it arrives. */
  refusal: faultSchema.pick({ code: true, detail: true, hint: true }).nullable(),
})
export type TraceOnward = z.infer<typeof onwardSchema>

/** What a node has found for one end of the way. */
export const traceEndSchema = z.object({
  role: z.enum(["source", "target"]),
  /** The places at which frames were read. */
  watched: z.array(placeSchema),
  sightings: z.array(sightingSchema),
  /** The name of each place, and what decides there for packets from and to the workload. */
  places: z.record(placeSchema, z.object({ at: z.string(), outbound: z.string(), inbound: z.string() })),
  faults: z.array(faultSchema),
  /** Null if nothing has arrived, or a guest has sent nothing. Version 0.2 leaves it out. */
  onward: onwardSchema.nullish(),
  /** The member to which the source's node has sent a connection for a service. */
  translated: z.object({ to: addressSchema, port: portSchema }).optional(),
  /** To the other end's node. Version 0.2 leaves it out. */
  path: pathViewSchema.nullish(),
})
export type TraceEnd = z.infer<typeof traceEndSchema>

/** For the node whose address is called, and the nodes of the members of the service that publishes the port. */
export const portTaskSchema = z.object({
  token: traceTokenSchema,
  networkId: idSchema,
  serviceId: idSchema,
  /** The node that has `address`. */
  entryId: idSchema,
  address: addressSchema,
  protocol: protocolSchema,
  port: portSchema,
})
export type PortTask = z.infer<typeof portTaskSchema>

/** What a connection to the published port of a service passes on the entry node and the member's node, in order. */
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
  /** The endpoint that has the address of `delivery`. */
  memberId: idSchema.nullable(),
  faults: z.array(faultSchema),
})
export type PortReport = z.infer<typeof portReportSchema>

/** The firewall and the egress bridge of a host serve all its tenants, so their faults may name any workload. */
export function withoutHostDetails<Report extends { faults: TraceFault[] }>(ends: Report[]): Report[] {
  const shown = (fault: TraceFault): TraceFault =>
    fault.place === "firewall" || (fault.place === "bridge" && fault.stops === "none")
      ? {
          ...fault,
          detail: `a fault in the host's ${fault.place}`,
          hint: "an administrator's `ovl trace` has the details",
        }
      : fault
  return ends.map((end) => ({ ...end, faults: end.faults.map(shown) }))
}

/** Endpoints in one request for their inside, and destinations whose routes are looked up. */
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
  /** Those of the workload's other interfaces. */
  otherAddresses: z.array(z.string()),
  /** The destinations whose route leads by this interface to a router, each with its source address. */
  routed: z.array(z.object({ to: z.string(), from: z.string() })),
  /** The families in which it forwards nothing. Left out before 0.4.0. */
  notForwarded: z.array(z.literal([4, 6])).optional(),
})
export type Inside = z.infer<typeof insideSchema>

/** For whom a trace is made. */
export interface TraceScope {
  /** In which the names are looked up, or ALL_TENANTS. */
  tenant: string
  /** The caller's part of the limits on traces. */
  share: string
  /** Leaves out what is wrong with the parts of a host that all tenants share. */
  hidesHosts: boolean
}
