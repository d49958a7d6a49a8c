/**
 * A service: one address on a network for the endpoints that its selector chooses. A `MemberRecord` holds one member's
 * check result, and whether that member is drained.
 */
import { appliedSchema, originFields } from "../file/origin.ts"
import * as z from "zod"
import { nameSchema } from "../names.ts"
import { warningsField } from "../nodes/node.ts"
import { portMappingSchema } from "../ports/port-mapping-schema.ts"

/** The longest output of a check that is stored. */
export const OUTPUT_MAX_CHARS = 256

/** A port of a service: `port` is on the service's address, and `target` on the members. */
const servicePortSchema = z.object({
  port: z.int(),
  target: z.int(),
  protocol: z.enum(["tcp", "udp"]),
  /** The length of a range, which begins at `port` and at `target`. It is left out for a single port. */
  count: z.int().optional(),
})
const portRequestSchema = z.strictObject(servicePortSchema.partial({ target: true, protocol: true }).shape)

/** The settings in a request. In an update, a field that is left out keeps its value, and a list is replaced. */
export const settingsRequestSchema = z.strictObject({
  /** The service's ports, each as `PORT[:TARGET][/udp]` or as the object that a service's view has. */
  ports: z.array(z.union([z.string(), z.int(), portRequestSchema])).optional(),
  select: z.string().optional(),
  check: z.string().optional(),
  /** The host name that an HTTP check sends. With `none`, it sends the member's address. */
  checkHost: z.string().optional(),
  /** The port that is checked. 0 stands for the target of the first TCP port. */
  checkPort: z.int().optional(),
  /** How long a check may take. 0 stands for the interval, but at most 10 s. */
  checkTimeoutMs: z.int().optional(),
  /** How many checks in a row must fail before a passing member is taken out. */
  checkFailures: z.int().optional(),
  intervalMs: z.int().optional(),
  affinity: z.enum(["client", "none"]).optional(),
  prefer: z.enum(["local", "none"]).optional(),
  /** The service's address. An IPv6 address here counts as `vip6`. */
  vip: z.string().optional(),
  vip6: z.string().optional(),
  /** The ports to publish on every node, each as `[ADDR:]HOSTPORT:PORT[/udp]`. */
  publish: z.array(z.string()).optional(),
  /** The addresses and subnets whose clients may use the published ports. `["any"]` admits every client. */
  publishFrom: z.array(z.string()).optional(),
})

/** The body of `POST /api/v1/services/{ref}/update`. */
export const serviceUpdateSchema = settingsRequestSchema.extend({
  /** Whether the members that a new selector drops keep their open TCP connections. */
  keepConnections: z.boolean().optional(),
})
export type ServiceUpdate = z.infer<typeof serviceUpdateSchema>

/** The body of `POST /api/v1/services`. */
export const serviceSpecSchema = z.strictObject({
  name: nameSchema,
  network: z.string(),
  ...settingsRequestSchema.shape,
  ports: settingsRequestSchema.shape.ports.unwrap(),
})
export type ServiceSpec = z.infer<typeof serviceSpecSchema>

/** The settings that decide which endpoints are members, and where they are called and checked. */
const memberSettingsSchema = z.object({
  ports: z.array(servicePortSchema),
  select: z.string(),
  /**
   * The health check: `tcp`, `http:/PATH`, `https:/PATH` or `none`. The default depends on the ports, so read it with
   * `checkOf`.
   */
  check: z.string().optional(),
  checkHost: z.string().optional(),
  checkPort: z.int().optional(),
})
export type MemberSettings = z.infer<typeof memberSettingsSchema>

export const serviceRecordSchema = z.object({
  id: z.string().length(64),
  name: nameSchema,
  networkId: z.string(),
  /** The service's addresses, one for each family of the network, IPv4 first, without prefix length. */
  vips: z.array(z.string()),
  ...memberSettingsSchema.shape,
  intervalMs: z.int(),
  /** `checkTimeoutMs` and `checkFailures` are left out if they have their default. */
  checkTimeoutMs: z.int().optional(),
  checkFailures: z.int().optional(),
  /** Set if a client's address determines the member that it gets. */
  affinity: z.literal("client").optional(),
  /** Set if members on the client's own node get its connections, as long as one of them passes. */
  prefer: z.literal("local").optional(),
  /**
   * The former settings, which stay in force after a change of the selector or a target until new members are checked.
   */
  previous: memberSettingsSchema.optional(),
  /** The former settings for some seconds after they were in force, so that their members can finish their requests. */
  leaving: memberSettingsSchema.optional(),
  /** Former selectors whose endpoints keep their open TCP connections, oldest first. */
  kept: z.array(z.string()).optional(),
  /** The TCP ports with their earlier targets. On a closed network, open connections to these targets stay allowed. */
  formerTargets: z.array(servicePortSchema).optional(),
  /** The ports that are published on every node. Each mapping leads into one entry of `ports`. */
  publish: z.array(portMappingSchema),
  /** The subnets whose clients may use the published ports. The list stays while no port is published. */
  publishFrom: z.array(z.string()).optional(),
  /**
   * How connections to the service's published ports travel between nodes: the VNI that all such services share, and by
   * `hostPortKey` the port that is used between nodes wherever it differs from the host's port.
   */
  transit: z.object({ vni: z.int(), slots: z.record(z.string(), z.int()) }).optional(),
  /** Set if the labels of its members define the service, which is then removed with its last member. */
  fromLabels: z.literal(true).optional(),
  ...originFields,
  applied: appliedSchema.optional(),
  created: z.string(),
  updated: z.string().optional(),
})
export type ServiceRecord = z.infer<typeof serviceRecordSchema>

const verdictSchema = z.object({
  isPassing: z.boolean(),
  output: z.string().max(OUTPUT_MAX_CHARS),
  /** The address family in which the member fails, although it passes or is only stalled in the other. */
  failsIn: z.literal([4, 6]).optional(),
  /** Set if the member fails only because its program leaves connections unaccepted, or answers late. */
  isStalled: z.literal(true).optional(),
  /** Set if the member passes only by a result from before its daemon's start, while its failures are tolerated. */
  isInherited: z.literal(true).optional(),
  /** Set if the member passes, but its program does not listen wherever the service's clients arrive. */
  unserved: z
    .object({
      why: z.string().max(OUTPUT_MAX_CHARS),
      /** True if the program listens on one of these ports, but at other addresses. */
      isMisbound: z.boolean(),
      /** True if none of the service's published ports reaches the program. */
      lacksPublished: z.boolean(),
    })
    .optional(),
})

/** The result of a member's health check, as the member's node reports it. */
const checkResultSchema = verdictSchema.extend({
  /** The endpoint's namespace id at the time of the check. A member in a new namespace has to pass again. */
  netnsId: z.string().nullable(),
  /** Set by the leader when the member's node has failed. The node may return from a reboot without the member. */
  isStale: z.literal(true).optional(),
  /**
   * The result of the check with a changed service's new settings. It counts once these settings are in force. `change`
   * is the service's `updated`.
   */
  next: verdictSchema.extend({ change: z.string().max(OUTPUT_MAX_CHARS) }).optional(),
})
export type CheckResult = z.infer<typeof checkResultSchema>

export const memberRecordSchema = z.object({
  /** The id that `memberId` derives from the ids of the service and the endpoint. */
  id: z.string(),
  serviceId: z.string(),
  endpointId: z.string(),
  networkId: z.string(),
  nodeId: z.string(),
  /** The result of the member's health check; left out before the first check. */
  result: checkResultSchema.optional(),
  draining: z.literal(true).optional(),
  /** The families in which published ports cannot reach the member. */
  unreachable: z
    .array(z.literal([4, 6]))
    .max(2)
    .optional(),
})
export type MemberRecord = z.infer<typeof memberRecordSchema>

/** How many characters of the service's id, and of the endpoint's id, make up a member's id. */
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
  /** The service's address. On an IPv6-only network it is the same as `vip6`. */
  vip: z.string(),
  vip6: z.string().nullable(),
  ports: z.array(servicePortSchema),
  publish: z.array(portMappingSchema),
  /** The subnets whose clients may use the published ports; left out if every client may. */
  publishFrom: z.array(z.string()).optional(),
  select: z.string(),
  check: z.string(),
  intervalMs: z.int(),
  /** The fields from `checkHost` to `prefer` are left out if they have their default. */
  checkHost: z.string().optional(),
  checkPort: z.int().optional(),
  checkTimeoutMs: z.int().optional(),
  checkFailures: z.int().optional(),
  affinity: z.literal("client").optional(),
  prefer: z.literal("local").optional(),
  /** True if the labels of its members define the service; otherwise left out. */
  fromLabels: z.boolean().optional(),
  /** The `name` of the `ovl apply` file that created the service. */
  origin: z.string().optional(),
  members: z.array(
    z.object({
      name: z.string(),
      node: z.string(),
      /** The member's address without prefix length. On an IPv6-only network it is the same as `ip6`. */
      ip: z.string(),
      ip6: z.string().nullable(),
      health: healthSchema,
      output: z.string(),
      /** The address family in which the member gets no connections, if there is one. */
      failsIn: z.literal([4, 6]).optional(),
      /** Set if the member passed its last known check, but may have failed since. */
      unverified: z.literal(true).optional(),
      /** Set if the member gets connections although it is late or its host is silent, because no other passes. */
      tried: z.literal(true).optional(),
      /** Which ports of the service do not reach the member's program although it passes, and why. */
      unserved: z.string().optional(),
      /** The member's open connections through the service. They are counted only with the query `connections`. */
      connections: z.int().optional(),
    }),
  ),
  /** The endpoints that keep their open connections after a change of the selector; left out if there are none. */
  formerMembers: z.array(z.object({ name: z.string(), node: z.string(), connections: z.int().optional() })).optional(),
  created: z.string(),
  /**
   * What Consul's catalog lists of the service on the answering node; only `service inspect` has it. `hint` says how to
   * get the service listed.
   */
  catalog: z.object({ listing: listingSchema, hint: z.string().optional() }).optional(),
  ...warningsField,
})
export type ServiceView = z.infer<typeof serviceViewSchema>

/** The answer to a drain. `member` is the name under which the view lists the member of the request. */
export const serviceDrainedSchema = serviceViewSchema.extend({ member: z.string() })
export type ServiceDrained = z.infer<typeof serviceDrainedSchema>
