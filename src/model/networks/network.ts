/**
 * A network: an isolated layer-2 segment with a VNI. `NetworkSpec` is the request, `NetworkRecord` the stored form,
 * `NetworkView` the JSON of the API.
 */
import { appliedSchema, originFields } from "../file/origin.ts"
import * as z from "zod"
import { MTU_MAX_BYTES, MTU_MIN_BYTES, VNI_MAX } from "../../base/limits.ts"
import { qualifiedName } from "../tenants/tenant.ts"
import { type EndpointView, endpointViewSchema } from "../endpoints/endpoint.ts"
import { KERNEL_OBJECTS, KERNEL_STATES, type KernelView } from "../kernel/kernel-view.ts"
import { labelsSchema } from "../labels.ts"
import { foldName, nameSchema } from "../names.ts"
import { warningsField } from "../nodes/node.ts"
import { settingFields, STORED_FLAG_FIELDS } from "./setting-schemas.ts"
import { IN_PLACE_SETTINGS, SETTINGS, SPARSE_FLAGS } from "./setting-table.ts"
import { enforcesRules } from "./closed-to.ts"

/** A subnet of a network. `gateway` is null in all subnets of a network or in none. */
const subnetSchema = z.object({ subnet: z.string(), gateway: z.string().nullable() })

/** The body of `POST /api/v1/networks`. Fields that are left out are chosen by ovl. */
export const networkSpecSchema = z.strictObject({
  name: nameSchema,
  /**
   * The network's subnets. The subnet `none` makes a network without a subnet. The gateway `none` is the same as
   * `noGateway`.
   */
  subnets: z.array(z.strictObject({ subnet: z.string(), gateway: z.string().optional() })).optional(),
  noGateway: z.boolean().optional(),
  ipRange: z.string().optional(),
  vni: z.int().optional(),
  mtu: z.int().optional(),
  ...settingFields(SETTINGS),
  routers: z.array(z.string()).optional(),
  tenant: z.string().optional(),
  driver: z.string().optional(),
  labels: labelsSchema.optional(),
})
export type NetworkSpec = z.infer<typeof networkSpecSchema>

/**
 * The body of `POST /api/v1/networks/{ref}/update`. What is left out keeps its value, and so do other labels.
 * `closedTo` adds to the network's selectors, which `closed: false` removes first.
 */
export const networkUpdateSchema = z.strictObject({
  ...settingFields(IN_PLACE_SETTINGS),
  labels: labelsSchema.optional(),
  removeLabels: z.array(z.string()).optional(),
})
export type NetworkUpdate = z.infer<typeof networkUpdateSchema>

const formerClosingSchema = z.object({
  id: z.string(),
  secure: z.literal(true).optional(),
  closed: z.literal(true).optional(),
  closedTo: z.array(z.string()).optional(),
  closedEgress: z.literal(true).optional(),
})
export type FormerClosing = z.infer<typeof formerClosingSchema>

/** The stored form of a network. An `mtu` of 0 means that the MTU is derived from the nodes' underlay. */
export const networkRecordSchema = z.object({
  id: z.string().length(64),
  name: nameSchema,
  tenant: z.string(),
  vni: z.int().min(1).max(VNI_MAX),
  /** Empty for a network that was created with `--subnet none`. */
  subnets: z.array(subnetSchema),
  ipRange: z.string().nullable(),
  mtu: z.int().min(0).max(MTU_MAX_BYTES),
  internal: z.boolean(),
  secure: z.boolean(),
  /** Set if the network was created unencrypted, and an update has made it secure. */
  wasUnencrypted: z.literal(true).optional(),
  /** The id of the network whose recorded flows this one continues: the first that Docker has created with this name. */
  firstId: z.string().optional(),
  multicast: z.boolean(),
  ...STORED_FLAG_FIELDS,
  /** The sorted selectors of `--closed-to`. Absent if there are none, and with `closed`. */
  closedTo: z.array(z.string()).optional(),
  /** Every release accepts `false` in this field, so such a record stays valid. */
  allowSpoof: z.boolean().optional(),
  /**
   * The routers that are the endpoints' default route, in place of the egress interface. There is at most one for each
   * address family.
   */
  routers: z.array(z.string()).optional(),
  /**
   * Whether the catalog lists the containers with `traefik.enable=true`. `default` is on without a user's choice. The
   * field is absent, and so off, on a network that was created before every node had 0.6.0.
   */
  proxyLabels: z.literal([true, false, "default"]).optional(),
  /** Set if the workloads may use Consul's API at the gateway addresses. */
  consul: z.enum(["read", "write"]).optional(),
  /** The value of `--consul-prefix`, unless it is the default. Read this field through `consulPrefixOf`. */
  consulPrefix: z.string().optional(),
  labels: labelsSchema,
  /** The removed networks of this name that were more closed than this one at its creation. */
  formerClosings: z.array(formerClosingSchema).optional(),
  ...originFields,
  applied: appliedSchema.optional(),
  created: z.string(),
  updated: z.string().optional(),
})
export type NetworkRecord = z.infer<typeof networkRecordSchema>

/** Whether the network has no subnet. Its endpoints then have no address, and every frame passes. */
export function hasNoSubnet({ subnets }: Pick<NetworkRecord, "subnets">): boolean {
  return subnets.length === 0
}

export function recordsFlows(network: Pick<NetworkSpec, "closed" | "closedTo" | "flows">): boolean {
  return enforcesRules(network) || Boolean(network.flows)
}

export function recordsEgress(network: Pick<NetworkSpec, "closedEgress" | "egressFlows">): boolean {
  return Boolean(network.closedEgress || network.egressFlows)
}

/** Whether the network has a gateway. Without one, it has neither DNS nor egress. */
export function hasGateway({ subnets }: Pick<NetworkRecord, "subnets">): boolean {
  return subnets.some(({ gateway }) => gateway !== null)
}

/**
 * ovl's own addresses on the network, in the order of the subnets. Empty for a network without a subnet, and with
 * `--gateway none`.
 */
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
  ...settingFields(SPARSE_FLAGS),
  /** The selectors of `--closed-to`. Absent if there are none, and with `closed`. */
  closedTo: networkRecordSchema.shape.closedTo,
  /** Unlike the other sparse flags, this one is also shown while it is off. */
  allowSpoof: z.boolean(),
  /** The value of `--proxy-labels`. Absent, and so off, on a network of an older version until a user sets it. */
  proxyLabels: z.boolean().optional(),
  /** The value of `--consul`. Absent for `off`. */
  consul: networkRecordSchema.shape.consul,
  /** The whole prefix of the workloads' keys. Absent without `--consul` and `--consul-prefix`. */
  consulPrefix: z.string().optional(),
  /** The addresses of `--router`. Absent without that option. */
  routers: z.array(z.string()).optional(),
  labels: z.record(z.string(), z.string()),
  /** The `name` of the file of `ovl apply` that created the network. */
  origin: z.string().optional(),
  created: z.string(),
  endpoints: z.array(endpointViewSchema),
  local: z.object({ netns: z.string(), bridge: z.string(), vxlan: z.string() }).nullable(),
  /**
   * The comparison of this node's kernel with the desired state. Present only on request, and null if the node has no
   * endpoint on the network.
   */
  kernel: kernelViewSchema.nullable().optional(),
  ...warningsField,
})
export type NetworkView = z.infer<typeof networkViewSchema>

export type { EndpointView }

/** Returns the network's two names in lower case: its name within its tenant, and its name in container runtimes. */
export function namesOfNetwork(network: Pick<NetworkRecord, "name" | "tenant">): string[] {
  return [network.name, qualifiedName(network)].map(foldName)
}
