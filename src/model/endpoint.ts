/**
 * An endpoint: one interface of a workload on a network. `EndpointRecord` is the stored form with references by id,
 * `EndpointView` the JSON of the API with references by name.
 */
import * as z from "zod"
import type { Bandwidth } from "./kernel/dataplane.ts"
import { EXPOSED_PORTS_MAX } from "./host-member.ts"
import { CONTAINER_PATTERN } from "./name-rule.ts"
import { PORT_MAPPINGS_PER_WORKLOAD_MAX, ROUTES_PER_WORKLOAD_MAX } from "../base/limits.ts"
import { labelsSchema } from "./labels.ts"
import { foldName, nameSchema } from "./names.ts"
import { portMappingSchema } from "./port-mapping-schema.ts"
import { bareIp } from "./addresses/ip.ts"
import { clientSpecSchema, clientViewSchema, serverSchema } from "./wireguard/schemas.ts"

export const egressSchema = z.object({
  ifname: z.string(),
  ip: z.string(),
  gateway: z.string(),
  /** Null without IPv6 egress. Old records have neither field. */
  ip6: z.string().nullish(),
  gateway6: z.string().nullish(),
})
export type Egress = z.infer<typeof egressSchema>

/** The container runtime that asked for an endpoint, and its own names for it. */
export const endpointOwnerSchema = z.object({
  /** Such as `docker`, `podman`, `cni`, `oci` or `tap`. */
  program: z.string().max(32),
  /** The container's id, as the runtime lists it. */
  id: z.string().max(256),
  /** The interface that the runtime asked for. It may have been renamed since. */
  ifname: z.string().max(15),
  /** For a tap device: the user that may open it. Left out: only root. */
  uid: z.int().min(0).optional(),
  /** For a tap device: it was attached with `--no-egress`. A server of 0.2.0 drops the field. */
  noEgress: z.boolean().optional(),
  /** Of `attach --container`: `id` is the container's name, and the endpoint outlives the container's namespace. */
  followed: z.boolean().optional(),
  /** Of a followed container that can be renamed: the runtime's id. Only written with the feature `followed_renames`. */
  containerId: z.string().max(256).optional(),
  /** The name of that container before its first rename. */
  formerName: z.string().max(256).optional(),
  /** Of a WireGuard client, whose public key is `id`. Needs the feature `wireguard_clients`. */
  server: serverSchema.optional(),
})
export type EndpointOwner = z.infer<typeof endpointOwnerSchema>

const rateLimitSchema = z.object({ rateBytes: z.int().positive(), burstBytes: z.int().positive() })

/** Limits of what each interface of an endpoint receives (`ingress`) and sends (`egress`). */
export const bandwidthSchema: z.ZodType<Bandwidth> = z.object({
  ingress: rateLimitSchema.optional(),
  egress: rateLimitSchema.optional(),
})

/** `dst` is `default` or a prefix of the family of `via`. */
const routeSchema = z.object({ dst: z.string().max(64), via: z.string().max(64) })
export type Route = z.infer<typeof routeSchema>
/** Those of `--route`, and the default routes of `--router`. */
export const routesSchema = z.array(routeSchema).max(ROUTES_PER_WORKLOAD_MAX + 2)

export const LINK_LOCAL_ADDRESSES_MAX = 16
/** Of one endpoint of a container, in `aliases` and `moreAliases`. */
export const CONTAINER_ALIASES_MAX = 1_024
/** RFC 1035 2.3.4: 255 bytes in a message. */
export const DOMAIN_NAME_MAX_CHARS = 253
export const moreAliasesSchema = z.array(z.string().max(DOMAIN_NAME_MAX_CHARS)).max(CONTAINER_ALIASES_MAX)

/** Of an endpoint whose interface is the host's own: the ports of the host that members may reach. `last` needs the feature `exposed_ranges`. */
export const hostSettingsSchema = z.object({
  expose: z
    .array(z.object({ port: z.int(), last: z.int().optional(), protocol: z.enum(["tcp", "udp"]) }))
    .max(EXPOSED_PORTS_MAX),
})

export const endpointStateSchema = z.enum(["up", "pending", "failed"])

export const endpointRecordSchema = z.object({
  id: z.string().length(64),
  networkId: z.string(),
  nodeId: z.string(),
  /** That of its network; left out for `default`. */
  tenant: z.string().optional(),
  /** The name that all endpoints of the workload share. */
  workload: nameSchema,
  /** The endpoint's own name: `<workload>` for the first, `<workload>.<network>` for the others. */
  name: z.string(),
  /** Address with the subnet's prefix length, such as `10.65.10.2/24`. IPv6 only on an IPv6-only network. Null on a wire. */
  ip: z.string().nullable(),
  /** The IPv6 address on a dual-stack network, otherwise null. Old records do not have the field. */
  ip6: z.string().nullish(),
  /** Link-local addresses that the runtime has added, without prefix length. Needs the feature `link_local_addresses`. */
  linkLocal: z.array(z.string()).optional(),
  /** Its node has found a `routerConflict`, so no route uses it. Needs the feature `network_routes`. */
  isUnsafeRouter: z.literal(true).optional(),
  mac: z.string(),
  ifname: z.string(),
  /** A path on the endpoint's node. Empty: the host's namespace. */
  netns: z.string().nullable(),
  /** Device and inode of the namespace, to notice when the path refers to another namespace. */
  netnsId: z.string().nullable(),
  /** `run`: the namespace was created by ovl. `attach`: by another program. */
  origin: z.enum(["run", "attach"]),
  egress: egressSchema.nullable(),
  /** Routes by a router on this network. Needs the feature `routes`. */
  routes: routesSchema.optional(),
  /** Only written when every node knows the feature `bandwidth`. */
  bandwidth: bandwidthSchema.optional(),
  /** Published ports. Old records do not have the field. */
  ports: z.array(portMappingSchema).optional(),
  /** Additional DNS names of the workload. Only written when every node supports aliases. */
  aliases: z.array(nameSchema).optional(),
  /** A container's aliases that `aliases` cannot hold. Needs `container_names`, as does `unhealthy`. */
  moreAliases: moreAliasesSchema.optional(),
  /** The container fails its health check. */
  unhealthy: z.literal(true).optional(),
  /** The container has a health check and has not passed it yet. Needs the feature `services`, as do labels. */
  starting: z.literal(true).optional(),
  labels: z.record(z.string(), z.string()).optional(),
  /** Of `attach --container`: the keys of the labels that follow the container. The others are those of `--label`. */
  containerLabels: z.array(z.string()).optional(),
  /** Left out unless a container runtime asked for it. Only written when every node of the cluster knows it. */
  owner: endpointOwnerSchema.optional(),
  /** Of `attach --host`. Needs the feature `services`. */
  host: hostSettingsSchema.optional(),
  state: endpointStateSchema,
  created: z.string(),
})
export type EndpointRecord = z.infer<typeof endpointRecordSchema>

/** They are replaced together: a field that is left out is removed. */
export const labelsAndHealthSchema = endpointRecordSchema.pick({
  labels: true,
  containerLabels: true,
  starting: true,
  unhealthy: true,
})
export type LabelsAndHealth = z.infer<typeof labelsAndHealthSchema>

/** Only the fields that are set. */
export function labelsAndHealthOf({ labels, containerLabels, starting, unhealthy }: LabelsAndHealth): LabelsAndHealth {
  return Object.fromEntries(
    Object.entries({ labels, containerLabels, starting, unhealthy }).filter(([, value]) => value),
  )
}

/** The same object if it has them. */
export function withLabelsAndHealth(endpoint: EndpointRecord, wanted: LabelsAndHealth): EndpointRecord {
  const { labels: _labels, containerLabels: _keys, starting: _starting, unhealthy: _unhealthy, ...rest } = endpoint
  const fields = labelsAndHealthOf(wanted)
  return JSON.stringify(fields) === JSON.stringify(labelsAndHealthOf(endpoint)) ? endpoint : { ...rest, ...fields }
}

/** The body of `POST /api/v1/endpoints`: an interface for an existing namespace. */
export const attachSpecSchema = z.strictObject({
  network: z.string(),
  name: nameSchema.optional(),
  netns: z.string().optional(),
  pid: z.int().positive().optional(),
  container: z.string().regex(CONTAINER_PATTERN).optional(),
  /** Instead of a namespace: the name of a new tap device, and the user besides root that may open it. */
  tap: z.string().optional(),
  user: z.string().optional(),
  /** Instead of a namespace: the host itself, and its ports that members may reach, as `PORT[/udp]`. */
  host: z.boolean().optional(),
  expose: z.array(z.union([z.string(), z.int()])).optional(),
  /** Instead of a namespace: a WireGuard client, which needs `name`. */
  wireguard: clientSpecSchema.optional(),
  /** Ports to publish, as for `run`. */
  publish: z.array(z.string()).max(PORT_MAPPINGS_PER_WORKLOAD_MAX).optional(),
  ifname: z.string().optional(),
  /** An IPv6 address here counts as `ip6`. */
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
  .omit({ labels: true, host: true, expose: true, wireguard: true })
  .extend({ workload: nameSchema })
export type ConnectSpec = z.infer<typeof connectSpecSchema>

/** Compares the workload's name without regard to case. */
export function isOfWorkload(endpoint: Pick<EndpointRecord, "workload">, workload: string): boolean {
  return foldName(endpoint.workload) === foldName(workload)
}

/** The addresses of an endpoint with their prefix lengths, IPv4 first. Empty on a wire. */
export function addressesOf({ ip, ip6 }: Pick<EndpointRecord, "ip" | "ip6">): string[] {
  if (ip === null) return []
  return ip6 ? [ip, ip6] : [ip]
}

/** `ip` and `ip6` without prefix lengths, as a request for the same addresses has them. */
export function bareAddresses({ ip, ip6 }: Pick<EndpointRecord, "ip" | "ip6">): Record<"ip" | "ip6", string | null> {
  return { ip: ip && bareIp(ip), ip6: ip6 ? bareIp(ip6) : null }
}

const egressViewSchema = egressSchema.extend({ ip6: z.string().nullable(), gateway6: z.string().nullable() })

export const endpointViewSchema = z.object({
  id: z.string(),
  name: z.string(),
  /** The name of its workload. Left out if it is `name`. */
  workload: z.string().optional(),
  network: z.string(),
  /** Left out for `default`. */
  tenant: z.string().optional(),
  node: z.string(),
  vtep: z.string(),
  /** On an IPv6-only network the same as `ip6`. Null on a network without subnets. */
  ip: z.string().nullable(),
  ip6: z.string().nullable(),
  mac: z.string(),
  ifname: z.string(),
  netns: z.string().nullable(),
  egress: egressViewSchema.nullable(),
  ports: z.array(portMappingSchema),
  /** Left out without routes by a router. */
  routes: routesSchema.optional(),
  /** Left out without aliases. */
  aliases: z.array(z.string()).optional(),
  /** Left out unless the container fails its health check. */
  unhealthy: z.boolean().optional(),
  /** Left out without labels. */
  labels: z.record(z.string(), z.string()).optional(),
  /** Left out unless a container runtime asked for the endpoint. */
  owner: endpointOwnerSchema.optional(),
  /** Left out unless the endpoint is the host itself. */
  host: hostSettingsSchema.optional(),
  /** Left out unless the endpoint is a WireGuard client. `owner` has the keys. */
  wireguard: clientViewSchema.optional(),
  /** Only while its node has failed. `state` is then the last one that the node reported. */
  nodeFailed: z.boolean().optional(),
  /** Only while its host does not answer the node that was asked, or no server does. `state` is the last one known. */
  unverified: z.boolean().optional(),
  state: endpointStateSchema,
  created: z.string(),
})
export type EndpointView = z.infer<typeof endpointViewSchema>
