/**
 * A service: one address on a network for the endpoints that its selector chooses. A `MemberRecord` holds what the
 * member's node has found out about one of them, and whether it is drained.
 */
import * as z from "zod"
import { nameSchema } from "../names.ts"
import { problemSchema } from "../node.ts"
import { portMappingSchema } from "../port-mapping-schema.ts"

/** Of a check's output. */
export const OUTPUT_MAX_CHARS = 256

/** `port` is on the service's address, `target` on the members. */
const servicePortSchema = z.object({ port: z.int(), target: z.int(), protocol: z.enum(["tcp", "udp"]) })
const portRequestSchema = z.strictObject(servicePortSchema.partial({ target: true, protocol: true }).shape)

/** The body of `POST /api/v1/services/{ref}/update`. A field that is left out keeps its value; a list is replaced. */
export const serviceUpdateSchema = z.strictObject({
  /** `PORT[:TARGET][/udp]`, or as a service shows them. */
  ports: z.array(z.union([z.string(), z.int(), portRequestSchema])).optional(),
  select: z.string().optional(),
  check: z.string().optional(),
  /** The name that a check sends. `none`: the member's address. */
  checkHost: z.string().optional(),
  /** 0: the target of the first TCP port. */
  checkPort: z.int().optional(),
  intervalMs: z.int().optional(),
  affinity: z.enum(["client", "none"]).optional(),
  prefer: z.enum(["local", "none"]).optional(),
  /** An IPv6 address here counts as `vip6`. */
  vip: z.string().optional(),
  vip6: z.string().optional(),
  /** `[ADDR:]HOSTPORT:PORT[/udp]`. */
  publish: z.array(z.string()).optional(),
})
export type ServiceUpdate = z.infer<typeof serviceUpdateSchema>

/** The body of `POST /api/v1/services`. */
export const serviceSpecSchema = z.strictObject({
  name: nameSchema,
  network: z.string(),
  ...serviceUpdateSchema.shape,
  ports: serviceUpdateSchema.shape.ports.unwrap(),
})
export type ServiceSpec = z.infer<typeof serviceSpecSchema>

/** The settings that decide who the members are, and where they are called and checked. */
const memberSettingsSchema = z.object({
  ports: z.array(servicePortSchema),
  select: z.string(),
  /** `tcp`, `http:/PATH`, `https:/PATH` or `none`. Left out: the default, which follows the ports; read it with `checkOf`. */
  check: z.string().optional(),
  checkHost: z.string().optional(),
  checkPort: z.int().optional(),
})
export type MemberSettings = z.infer<typeof memberSettingsSchema>

export const serviceRecordSchema = z.object({
  id: z.string().length(64),
  name: nameSchema,
  networkId: z.string(),
  /** One of each family of the network, IPv4 first, without prefix length. */
  vips: z.array(z.string()),
  ...memberSettingsSchema.shape,
  intervalMs: z.int(),
  /** A client's address chooses its member. */
  affinity: z.literal("client").optional(),
  /** Members of the client's own node get its connections, while one of them passes. */
  prefer: z.literal("local").optional(),
  /** Stay in force after a change of the selector or of a target, until the new members have been checked. */
  previous: memberSettingsSchema.optional(),
  /** Those of `previous` for some seconds after that, so that their members can finish their requests. */
  leaving: memberSettingsSchema.optional(),
  /** TCP ports with an earlier target. On a closed network, open connections to it stay allowed. */
  formerTargets: z.array(servicePortSchema).optional(),
  /** Ports of every node. `port` is one of the service's, and `count` is 1. */
  publish: z.array(portMappingSchema),
  /** With published ports: the VNI that all such services share, and by `hostPortKey` the transit ports that are not the host's port. */
  transit: z.object({ vni: z.int(), slots: z.record(z.string(), z.int()) }).optional(),
  /** The labels of its members define the service, and it ends with the last of them. */
  fromLabels: z.literal(true).optional(),
  /** The `name` of the file of `ovl apply` that created it. */
  origin: z.string().optional(),
  created: z.string(),
  updated: z.string().optional(),
})
export type ServiceRecord = z.infer<typeof serviceRecordSchema>

const verdictSchema = z.object({
  isPassing: z.boolean(),
  output: z.string().max(OUTPUT_MAX_CHARS),
  /** It passes only in the other family. */
  failsIn: z.literal([4, 6]).optional(),
})

/** What the member's node reports. */
const checkResultSchema = verdictSchema.extend({
  /** The endpoint's at the time of the check. A member in a new namespace has to pass again. */
  netnsId: z.string().nullable(),
  /** Set by the leader when the node has failed. It may return from a reboot, without the member. */
  isStale: z.literal(true).optional(),
  /** Of the check with a changed service's new settings. It counts when they do. `change` is the service's `updated`. */
  next: verdictSchema.extend({ change: z.string().max(OUTPUT_MAX_CHARS) }).optional(),
})
export type CheckResult = z.infer<typeof checkResultSchema>

export const memberRecordSchema = z.object({
  /** `memberId`. */
  id: z.string(),
  serviceId: z.string(),
  endpointId: z.string(),
  networkId: z.string(),
  nodeId: z.string(),
  /** Left out before the first check. */
  result: checkResultSchema.optional(),
  draining: z.literal(true).optional(),
  /** The families in which published ports cannot reach the member. */
  unreachable: z
    .array(z.literal([4, 6]))
    .max(2)
    .optional(),
})
export type MemberRecord = z.infer<typeof memberRecordSchema>

/** Of each of the two ids. */
export const MEMBER_ID_PART_CHARS = 32

export function memberId(serviceId: string, endpointId: string): string {
  return `${serviceId.slice(0, MEMBER_ID_PART_CHARS)}${endpointId.slice(0, MEMBER_ID_PART_CHARS)}`
}

export const healthSchema = z.enum(["passing", "critical", "draining"])
export type Health = z.infer<typeof healthSchema>

/** What Consul's catalog shows a host of a service: its members, its published port, or nothing. */
const listingSchema = z.enum(["members", "published", "none"])
export type Listing = z.infer<typeof listingSchema>

export const serviceViewSchema = z.object({
  id: z.string(),
  name: z.string(),
  network: z.string(),
  tenant: z.string(),
  /** On an IPv6-only network the same as `vip6`. */
  vip: z.string(),
  vip6: z.string().nullable(),
  ports: z.array(servicePortSchema),
  publish: z.array(portMappingSchema),
  select: z.string(),
  check: z.string(),
  intervalMs: z.int(),
  /** These four are left out where they have their default. */
  checkHost: z.string().optional(),
  checkPort: z.int().optional(),
  affinity: z.literal("client").optional(),
  prefer: z.literal("local").optional(),
  /** Left out unless the labels of its members define the service. */
  fromLabels: z.boolean().optional(),
  /** The `name` of the file of `ovl apply` that created it. */
  origin: z.string().optional(),
  members: z.array(
    z.object({
      name: z.string(),
      node: z.string(),
      /** Without prefix length, as `vip` and `vip6`. */
      ip: z.string(),
      ip6: z.string().nullable(),
      health: healthSchema,
      output: z.string(),
      /** Only for a member that gets no connections in this address family. */
      failsIn: z.literal([4, 6]).optional(),
      /** Only for a member that passed its last known check, and may have failed since. */
      unverified: z.literal(true).optional(),
    }),
  ),
  created: z.string(),
  /** Only in `service inspect`, for the node that answers. `hint` tells how to get it listed. */
  catalog: z.object({ listing: listingSchema, hint: z.string().optional() }).optional(),
  /** Only in the answer to a change, and only if there are any. */
  problems: z.array(problemSchema).optional(),
})
export type ServiceView = z.infer<typeof serviceViewSchema>
