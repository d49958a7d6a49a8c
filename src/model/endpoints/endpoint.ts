/**
 * An endpoint: one interface of a workload on a network. `EndpointRecord` is the stored form with references by id,
 * `EndpointView` the JSON of the API with references by name.
 */
import * as z from "zod"
import type { Bandwidth } from "../kernel/dataplane.ts"
import { containerIdentitySchema } from "./container-identity.ts"
import { EXPOSED_PORTS_MAX } from "./host-device.ts"
import { CONTAINER_PATTERN } from "../name-rule.ts"
import { LABELS_MAX, PORT_MAPPINGS_PER_WORKLOAD_MAX, ROUTES_PER_WORKLOAD_MAX } from "../../base/limits.ts"
import { labelsSchema } from "../labels.ts"
import { foldName, nameSchema } from "../names.ts"
import { warningsField } from "../nodes/node.ts"
import { portMappingSchema } from "../ports/port-mapping-schema.ts"
import { bareIp } from "../addresses/ip.ts"
import { clientSettingsSchema, clientSpecSchema, clientViewSchema, serverSchema } from "../wireguard/schemas.ts"

export const egressSchema = z.object({
  ifname: z.string(),
  ip: z.string(),
  gateway: z.string(),
  /** The IPv6 address and gateway, or null without IPv6 egress. Old records have neither field. */
  ip6: z.string().nullish(),
  gateway6: z.string().nullish(),
})
export type Egress = z.infer<typeof egressSchema>

/** The container runtime that asked for an endpoint, and the runtime's names for the container and its interface. */
export const endpointOwnerSchema = z.object({
  /** The runtime or kind of owner, such as `docker`, `podman`, `cni`, `oci` or `tap`. */
  program: z.string().max(32),
  /** The container's id, as the runtime lists it. */
  id: z.string().max(256),
  /** The interface name that the runtime asked for. The interface may have been renamed since. */
  ifname: z.string().max(15),
  /** The user that may open a guest's tap device. If the field is absent, only root may. */
  uid: z.int().min(0).optional(),
  /** Whether a guest's tap device was attached with `--no-egress`. */
  noEgress: z.boolean().optional(),
  /**
   * Whether the endpoint was made by `attach --container`. If so, `id` is the container's name, and the endpoint
   * outlives the container's namespace.
   */
  followed: z.boolean().optional(),
  /** The runtime's id of a container of `attach --container` that can be renamed. */
  containerId: z.string().max(256).optional(),
  /** The name that a container of `attach --container` had before its first rename. */
  formerName: z.string().max(256).optional(),
  /** The node's side of a WireGuard client's tunnel; `id` is then the client's public key. */
  server: serverSchema.optional(),
  ...clientSettingsSchema.shape,
})
export type EndpointOwner = z.infer<typeof endpointOwnerSchema>

const rateLimitSchema = z.object({ rateBytes: z.int().positive(), burstBytes: z.int().positive() })

/** Limits of what each interface of an endpoint receives (`ingress`) and sends (`egress`). */
export const bandwidthSchema: z.ZodType<Bandwidth> = z.object({
  ingress: rateLimitSchema.optional(),
  egress: rateLimitSchema.optional(),
})

/** A route of a workload. `dst` is `default` or a prefix of the same address family as `via`. */
const routeSchema = z.object({ dst: z.string().max(64), via: z.string().max(64) })
export type EndpointRoute = z.infer<typeof routeSchema>
/** An endpoint's routes: the routes of `--route`, and up to two default routes of `--router`. */
export const routesSchema = z.array(routeSchema).max(ROUTES_PER_WORKLOAD_MAX + 2)

/** The longest name of a catalog entry or a project. Docker limits neither, but the keys of the store are limited. */
export const PROXY_NAME_MAX_CHARS = 200
export const LINK_LOCAL_ADDRESSES_MAX = 16
/** The most aliases of one container endpoint, in `aliases` and `moreAliases` together. */
export const CONTAINER_ALIASES_MAX = 1_024
/** The longest domain name as text. RFC 1035 2.3.4 allows 255 bytes in a message. */
export const DOMAIN_NAME_MAX_CHARS = 253
export const moreAliasesSchema = z.array(z.string().max(DOMAIN_NAME_MAX_CHARS)).max(CONTAINER_ALIASES_MAX)

/** The settings of an endpoint that is the host itself: the host's ports that workloads on the network may reach. */
export const hostSettingsSchema = z.object({
  expose: z
    .array(z.object({ port: z.int(), last: z.int().optional(), protocol: z.enum(["tcp", "udp"]) }))
    .max(EXPOSED_PORTS_MAX),
})

/** How Consul's catalog lists a container by its labels of Traefik. */
const proxyEntrySchema = z.object({
  name: z.string().min(1).max(PROXY_NAME_MAX_CHARS),
  port: z.int().min(0).max(65_535),
  /** The keys of an image's labels of Traefik, which the catalog leaves out. Only version 0.6.0 stores such labels. */
  imageLabels: z.array(z.string()).max(LABELS_MAX).optional(),
})
export type ProxyEntry = z.infer<typeof proxyEntrySchema>

export const endpointStateSchema = z.enum(["up", "pending", "failed"])

export const endpointRecordSchema = z.object({
  id: z.string().length(64),
  networkId: z.string(),
  nodeId: z.string(),
  /** The tenant of the endpoint's network. Absent for the tenant `default`. */
  tenant: z.string().optional(),
  /** The name that all endpoints of the workload share. */
  workload: nameSchema,
  /** The endpoint's own name: `<workload>` for the first, `<workload>.<network>` for the others. */
  name: z.string(),
  /**
   * Address with the subnet's prefix length, such as `10.65.10.2/24`. It is an IPv6 address only on an IPv6-only
   * network, and null on a network without a subnet.
   */
  ip: z.string().nullable(),
  /** The IPv6 address on a dual-stack network, otherwise null. Old records do not have the field. */
  ip6: z.string().nullish(),
  /** Link-local addresses that the runtime has added, without prefix length. */
  linkLocal: z.array(z.string()).optional(),
  /** Set if the endpoint's node has found a `routerConflict`, so that no route uses the endpoint as its router. */
  isUnsafeRouter: z.literal(true).optional(),
  mac: z.string(),
  ifname: z.string(),
  /** The path of the network namespace on the endpoint's node. An empty string is the host's namespace. */
  netns: z.string().nullable(),
  /** Device and inode of the namespace, to notice when the path refers to another namespace. */
  netnsId: z.string().nullable(),
  /** Which program created the namespace: ovl (`run`) or another one (`attach`). */
  origin: z.enum(["run", "attach"]),
  egress: egressSchema.nullable(),
  /** The workload's routes through a router on this network. */
  routes: routesSchema.optional(),
  /** The endpoint's rate limits. */
  bandwidth: bandwidthSchema.optional(),
  /** Published ports. Old records do not have the field. */
  ports: z.array(portMappingSchema).optional(),
  /** Additional DNS names of the workload. */
  aliases: z.array(nameSchema).optional(),
  /** A container's aliases that `aliases` cannot hold. */
  moreAliases: moreAliasesSchema.optional(),
  /** Set while the container fails its health check. */
  unhealthy: z.literal(true).optional(),
  /** Set while the container has a health check and has not passed it yet. */
  starting: z.literal(true).optional(),
  labels: z.record(z.string(), z.string()).optional(),
  /**
   * For `attach --container`, the keys of the labels that are copied from the container. The other labels come from
   * `--label`.
   */
  containerLabels: z.array(z.string()).optional(),
  /** The container's Compose project. */
  project: z.string().max(PROXY_NAME_MAX_CHARS).optional(),
  /** The lasting identity of a container. It is stored only once every node has version 0.7.0. */
  identity: containerIdentitySchema.optional(),
  /** Set while `--proxy-labels` lists the container on this network. */
  proxy: proxyEntrySchema.optional(),
  /** The container runtime or other owner that asked for the endpoint, if any. */
  owner: endpointOwnerSchema.optional(),
  /** The settings of an endpoint of `attach --host`. */
  host: hostSettingsSchema.optional(),
  state: endpointStateSchema,
  created: z.string(),
})
export type EndpointRecord = z.infer<typeof endpointRecordSchema>

/**
 * An endpoint's labels and health. An update replaces these fields together: a field that it leaves out is removed,
 * except for `project` and `identity`.
 */
export const labelsAndHealthSchema = endpointRecordSchema.pick({
  labels: true,
  containerLabels: true,
  starting: true,
  unhealthy: true,
  project: true,
  identity: true,
  proxy: true,
})
export type LabelsAndHealth = z.infer<typeof labelsAndHealthSchema>
const LABELS_AND_HEALTH = labelsAndHealthSchema.keyof().options

/** Returns the label and health fields that are set. */
export function labelsAndHealthOf(source: LabelsAndHealth): LabelsAndHealth {
  return Object.fromEntries(LABELS_AND_HEALTH.flatMap((field) => (source[field] ? [[field, source[field]]] : [])))
}

/** Returns the endpoint with the wanted labels and health, or the same object if it already has them. */
export function withLabelsAndHealth(endpoint: EndpointRecord, wanted: LabelsAndHealth): EndpointRecord {
  const { project = endpoint.project, identity = endpoint.identity } = wanted
  const fields = labelsAndHealthOf({ ...wanted, project, identity })
  if (JSON.stringify(fields) === JSON.stringify(labelsAndHealthOf(endpoint))) return endpoint
  const rest = { ...endpoint }
  for (const field of LABELS_AND_HEALTH) delete rest[field]
  return { ...rest, ...fields }
}

/** The body of `POST /api/v1/endpoints`: an interface for an existing namespace. */
export const attachSpecSchema = z.strictObject({
  network: z.string(),
  name: nameSchema.optional(),
  netns: z.string().optional(),
  pid: z.int().positive().optional(),
  container: z.string().regex(CONTAINER_PATTERN).optional(),
  /** The name of a new tap device to attach instead of a namespace, and the user besides root that may open it. */
  tap: z.string().optional(),
  user: z.string().optional(),
  /**
   * Whether to attach the host itself instead of a namespace, and the host's ports that workloads may reach, as
   * `PORT[/udp]`.
   */
  host: z.boolean().optional(),
  expose: z.array(z.union([z.string(), z.int()])).optional(),
  /** A WireGuard client to attach instead of a namespace. It requires `name`. */
  wireguard: clientSpecSchema.optional(),
  /** Ports to publish, as for `run`. */
  publish: z.array(z.string()).max(PORT_MAPPINGS_PER_WORKLOAD_MAX).optional(),
  /** The addresses and subnets whose clients may use the published ports. The default is every client. */
  publishFrom: z.array(z.string()).optional(),
  ifname: z.string().optional(),
  /** The requested address. An IPv6 address in this field counts as `ip6`. */
  ip: z.string().optional(),
  ip6: z.string().optional(),
  mac: z.string().optional(),
  egress: z.boolean().optional(),
  labels: labelsSchema.optional(),
})
export type AttachSpec = z.infer<typeof attachSpecSchema>

/** The body of `POST /api/v1/networks/{ref}/connect`: a further interface for a running workload. */
export const connectSpecSchema = attachSpecSchema
  .omit({ network: true, name: true, netns: true, pid: true, tap: true, user: true, publish: true, container: true })
  .omit({ labels: true, host: true, expose: true, wireguard: true, publishFrom: true })
  .extend({ workload: nameSchema })
export type ConnectSpec = z.infer<typeof connectSpecSchema>

/** Whether the endpoint belongs to the named workload, ignoring case. */
export function isOfWorkload(endpoint: Pick<EndpointRecord, "workload">, workload: string): boolean {
  return foldName(endpoint.workload) === foldName(workload)
}

/** The addresses of an endpoint with their prefix lengths, IPv4 first. Empty on a network without a subnet. */
export function addressesOf({ ip, ip6 }: Pick<EndpointRecord, "ip" | "ip6">): string[] {
  if (ip === null) return []
  return ip6 ? [ip, ip6] : [ip]
}

/** An endpoint's addresses without their prefix lengths. */
export function bareAddressesOf(endpoint: Pick<EndpointRecord, "ip" | "ip6">): string[] {
  return addressesOf(endpoint).map(bareIp)
}

/** Returns `ip` and `ip6` without prefix lengths, the form in which a request asks for these addresses. */
export function bareAddresses({ ip, ip6 }: Pick<EndpointRecord, "ip" | "ip6">): Record<"ip" | "ip6", string | null> {
  return { ip: ip && bareIp(ip), ip6: ip6 ? bareIp(ip6) : null }
}

const egressViewSchema = egressSchema.extend({ ip6: z.string().nullable(), gateway6: z.string().nullable() })

export const endpointViewSchema = z.object({
  id: z.string(),
  name: z.string(),
  /** The name of the endpoint's workload. Absent if it equals `name`. */
  workload: z.string().optional(),
  network: z.string(),
  /** The endpoint's tenant. Absent for the tenant `default`. */
  tenant: z.string().optional(),
  node: z.string(),
  vtep: z.string(),
  /** The endpoint's address. It equals `ip6` on an IPv6-only network, and is null on a network without a subnet. */
  ip: z.string().nullable(),
  ip6: z.string().nullable(),
  mac: z.string(),
  ifname: z.string(),
  netns: z.string().nullable(),
  egress: egressViewSchema.nullable(),
  ports: z.array(portMappingSchema),
  /** The workload's routes through a router on this network. Absent if there are none. */
  routes: routesSchema.optional(),
  /** Additional DNS names of the workload. Absent if there are none. */
  aliases: z.array(z.string()).optional(),
  /** True if the container fails its health check, and absent otherwise. */
  unhealthy: z.boolean().optional(),
  /** The endpoint's labels. Absent if there are none. */
  labels: z.record(z.string(), z.string()).optional(),
  /** The container runtime or other owner that asked for the endpoint, if any. */
  owner: endpointOwnerSchema.optional(),
  /** The exposed ports, present only if the endpoint is the host itself. */
  host: hostSettingsSchema.optional(),
  /** The client's details, present only if the endpoint is a WireGuard client. `owner` has the keys. */
  wireguard: clientViewSchema.optional(),
  /** Present only while the endpoint's node has failed. `state` is then the last state that the node reported. */
  nodeFailed: z.boolean().optional(),
  /**
   * Present only while the endpoint's host, or every server, does not answer the node that was asked. `state` is then
   * the last known state.
   */
  unverified: z.boolean().optional(),
  state: endpointStateSchema,
  created: z.string(),
})
export type EndpointView = z.infer<typeof endpointViewSchema>

/** The response to an attach. `problems` names the nodes that have not confirmed the endpoint, or a tunnel for it. */
export const attachedViewSchema = endpointViewSchema.extend(warningsField)
export type AttachedView = z.infer<typeof attachedViewSchema>
