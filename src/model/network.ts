/**
 * A network: an isolated layer-2 segment with a VNI. `NetworkSpec` is the request, `NetworkRecord` the stored form,
 * `NetworkView` the JSON of the API.
 */
import * as z from "zod"
import { MTU_MAX_BYTES, MTU_MIN_BYTES, VNI_MAX } from "../base/limits.ts"
import { qualifiedName } from "./tenant.ts"
import { type EndpointView, endpointViewSchema } from "./endpoint.ts"
import { KERNEL_OBJECTS, KERNEL_STATES, type KernelView } from "./kernel/kernel-view.ts"
import { labelsSchema } from "./labels.ts"
import { foldName, nameSchema } from "./names.ts"
import { problemSchema } from "./node.ts"

/** `gateway` is null in all subnets of a network or in none. */
const subnetSchema = z.object({ subnet: z.string(), gateway: z.string().nullable() })

/** The body of `POST /api/v1/networks`. Fields that are left out are chosen by ovl. */
export const networkSpecSchema = z.strictObject({
  name: nameSchema,
  /** The subnet `none` makes a wire. The gateway `none` is the same as `noGateway`. */
  subnets: z.array(z.strictObject({ subnet: z.string(), gateway: z.string().optional() })).optional(),
  noGateway: z.boolean().optional(),
  ipRange: z.string().optional(),
  vni: z.int().optional(),
  mtu: z.int().optional(),
  internal: z.boolean().optional(),
  secure: z.boolean().optional(),
  multicast: z.boolean().optional(),
  allowSpoof: z.boolean().optional(),
  noDhcp: z.boolean().optional(),
  routers: z.array(z.string()).optional(),
  closed: z.boolean().optional(),
  flows: z.boolean().optional(),
  tenant: z.string().optional(),
  driver: z.string().optional(),
  labels: labelsSchema.optional(),
})
export type NetworkSpec = z.infer<typeof networkSpecSchema>

/** The body of `POST /api/v1/networks/{ref}/update`. What is left out keeps its value, and so do other labels. */
export const networkUpdateSchema = networkSpecSchema
  .pick({ closed: true, flows: true, labels: true })
  .extend({ removeLabels: z.array(z.string()).optional() })
export type NetworkUpdate = z.infer<typeof networkUpdateSchema>

/** `mtu` 0: derived from the nodes' underlay. */
export const networkRecordSchema = z.object({
  id: z.string().length(64),
  name: nameSchema,
  tenant: z.string(),
  vni: z.int().min(1).max(VNI_MAX),
  /** Empty for a wire. */
  subnets: z.array(subnetSchema),
  ipRange: z.string().nullable(),
  mtu: z.int().min(0).max(MTU_MAX_BYTES),
  internal: z.boolean(),
  secure: z.boolean(),
  multicast: z.boolean(),
  /** Endpoints may send with source addresses other than their own. Old records do not have the field. */
  allowSpoof: z.boolean().optional(),
  /** ovl does not answer the DHCP requests and router solicitations of guests. */
  noDhcp: z.literal(true).optional(),
  /** The default routes of the endpoints, in place of the egress interface. At most one of each family. */
  routers: z.array(z.string()).optional(),
  /** Only the connections between members that a rule allows pass. */
  closed: z.literal(true).optional(),
  /** Flows are recorded also while the network is open. Read it with `recordsFlows`. */
  flows: z.literal(true).optional(),
  labels: labelsSchema,
  /** The `name` of the file of `ovl apply` that created it. */
  origin: z.string().optional(),
  created: z.string(),
  updated: z.string().optional(),
})
export type NetworkRecord = z.infer<typeof networkRecordSchema>

/** A wire has no subnet: its endpoints have no address, and every frame passes. */
export function isWire({ subnets }: Pick<NetworkRecord, "subnets">): boolean {
  return subnets.length === 0
}

export function recordsFlows({ closed, flows }: Pick<NetworkRecord, "closed" | "flows">): boolean {
  return Boolean(closed || flows)
}

/** Without a gateway, a network has neither names nor egress. */
export function hasGateway({ subnets }: Pick<NetworkRecord, "subnets">): boolean {
  return subnets.some(({ gateway }) => gateway !== null)
}

/** ovl's own addresses on the network, in the order of the subnets. Empty for a wire and with `--gateway none`. */
export function gatewaysOf({ subnets }: Pick<NetworkRecord, "subnets">): string[] {
  return subnets.flatMap(({ gateway }) => gateway ?? [])
}

const kernelViewSchema: z.ZodType<KernelView> = z.object({
  netns: z.string(),
  inSync: z.boolean(),
  rows: z.array(
    z.object({
      state: z.enum(KERNEL_STATES),
      object: z.enum(KERNEL_OBJECTS),
      device: z.string(),
      endpoint: z.string().nullable(),
      expected: z.string().nullable(),
      found: z.string().nullable(),
    }),
  ),
  kept: z
    .array(z.object({ endpoint: z.string(), object: z.string(), expected: z.string(), found: z.string() }))
    .optional(),
})

export const networkViewSchema = z.object({
  id: z.string(),
  name: z.string(),
  tenant: z.string(),
  driver: z.literal("overlay"),
  scope: z.literal("global"),
  vni: z.int(),
  subnets: z.array(subnetSchema),
  mtu: z.int().min(MTU_MIN_BYTES),
  secure: z.boolean(),
  internal: z.boolean(),
  multicast: z.boolean(),
  allowSpoof: z.boolean(),
  /** This and the next two are left out unless true. */
  closed: z.boolean().optional(),
  /** As `--flows`. A closed network records flows without it. */
  flows: z.boolean().optional(),
  noDhcp: z.boolean().optional(),
  /** Left out without `--router`. */
  routers: z.array(z.string()).optional(),
  labels: z.record(z.string(), z.string()),
  /** The `name` of the file of `ovl apply` that created it. */
  origin: z.string().optional(),
  created: z.string(),
  endpoints: z.array(endpointViewSchema),
  local: z.object({ netns: z.string(), bridge: z.string(), vxlan: z.string() }).nullable(),
  /** Only on request; null where the node has no endpoint on the network. */
  kernel: kernelViewSchema.nullable().optional(),
  /** Only in the answer to a change, and only if there are any. */
  problems: z.array(problemSchema).optional(),
})
export type NetworkView = z.infer<typeof networkViewSchema>

export type { EndpointView }

/** In lower case: its name in its tenant, and that in container runtimes. */
export function namesOfNetwork(network: Pick<NetworkRecord, "name" | "tenant">): string[] {
  return [network.name, qualifiedName(network)].map(foldName)
}
