/**
 * Schemas of the calls between nodes. Values that the cluster validates itself, with specific error codes, are checked
 * here for shape only. FRAME_MAX_BYTES bounds the length of lists that have no limit here.
 */
import * as z from "zod"
import { INTEREST_MAX_NETWORKS, UNAUTHENTICATED_FRAME_MAX_BYTES } from "../../base/limits.ts"
import {
  bandwidthSchema,
  routesSchema,
  egressSchema,
  endpointOwnerSchema,
  endpointStateSchema,
  hostSettingsSchema,
  labelsAndHealthSchema,
  LINK_LOCAL_ADDRESSES_MAX,
  moreAliasesSchema,
} from "../../model/endpoint.ts"
import { logPositionSchema } from "../../model/log-position.ts"
import { networkSpecSchema } from "../../model/network.ts"
import { ADDRESSES_MAX, OBSERVED_MAX } from "../../model/node-addresses.ts"
import { LISTED_PATHS_MAX } from "../../model/paths.ts"
import {
  nodeRecordSchema,
  pathFaultSchema,
  problemSchema,
  roleSchema,
  tokenCreatorSchema,
  tokenSpecSchema,
} from "../../model/node.ts"
import { portMappingSchema } from "../../model/port-mapping-schema.ts"
import { WORKLOAD_ALIASES_MAX } from "../../model/workload.ts"
import { LOCAL_ADDRESSES_MAX } from "../../model/tunnel/usage.ts"

/**
 * Which peers may ask for something. `nothing`: also one without a certificate. `member`: every node. `tenant`: the same,
 * but a limited node only as `LIMITED_CALLS` allows. `admin`: a node that is not limited. `server`: a server.
 */
export type Requirement = "nothing" | "member" | "tenant" | "admin" | "server"

/** An entry of the table of calls. */
export interface Method<P extends z.ZodType, A extends z.ZodType> {
  requires: Requirement
  params: P
  answer: A
  /**
   * `leader`: a server that does not lead forwards the call. `any`: every server answers by itself. `view`: the leader
   * answers, but a server that is asked by another server answers by itself, so that a new one learns the addresses of
   * the others.
   */
  decidedBy: "leader" | "any" | "view"
  /** The call may be repeated when its connection broke: a second execution has the same result. */
  repeatable?: boolean
  /** The nodes that the call acts for. A client may only act for itself. */
  nodes?: (params: z.output<P>) => string[]
  /** The endpoints that the call changes. A client may only change its own. */
  endpoints?: (params: z.output<P>) => string[]
  /** How long the execution itself may take, in milliseconds, beyond the usual time for an answer. */
  durationMs?: (params: z.output<P>) => number
}

/** Ties the functions of an entry to the type of its parameters. */
export function method<P extends z.ZodType, A extends z.ZodType>(entry: Method<P, A>): Method<P, A> {
  return entry
}

export const idSchema = z.string().min(1).max(64)
export const revisionSchema = z.int().min(0)
export const textSchema = z.string().max(4096)

const ipSchema = z.union([z.ipv4(), z.ipv6()])

export const networkRequestSchema = networkSpecSchema.extend({
  name: textSchema,
  vni: z.number().optional(),
  mtu: z.number().optional(),
  labels: z.record(z.string(), z.string()).optional(),
})

export const tokenRequestSchema = tokenSpecSchema.extend({
  ttlMs: z.number().optional(),
  uses: z.number().nullish(),
  /** See `creatorField`. */
  createdBy: tokenCreatorSchema.optional(),
})

export const endpointSpecSchema = z.strictObject({
  /**
   * 64 hexadecimal digits. A caller that chooses the id can remove the endpoint even if the answer was lost. Left out:
   * chosen by the cluster.
   */
  id: z.string().length(64).optional(),
  networkId: idSchema,
  nodeId: idSchema,
  workload: z.string(),
  name: z.string(),
  /** Requested address without prefix length, of either family; null: the next one in order. */
  ip: textSchema.nullable(),
  /** Requested IPv6 address; left out or null: the next one in order, where the network has an IPv6 subnet. */
  ip6: textSchema.nullish(),
  /** Requested MAC; null: 02:42 and the IPv4 address, or a hash of the IPv6 address where there is no IPv4 address. */
  mac: textSchema.nullable(),
  ifname: textSchema,
  netns: textSchema.nullable(),
  netnsId: textSchema.nullable(),
  origin: z.enum(["run", "attach"]),
  /** Chosen by the node, on its egress bridge; null: no egress. */
  egress: egressSchema.nullable(),
  /** An older server rejects the call. */
  bandwidth: bandwidthSchema.optional(),
  /** Needs the feature `routes`. */
  routes: routesSchema.optional(),
  /** Published ports of the node. */
  ports: z.array(portMappingSchema).optional(),
  /** Further names of the workload; an older server rejects the call. */
  aliases: z
    .array(textSchema)
    .max(WORKLOAD_ALIASES_MAX + 1)
    .optional(),
  moreAliases: moreAliasesSchema.optional(),
  /** They need the feature `services`. */
  ...labelsAndHealthSchema.shape,
  /** The container runtime that asked for it; an older server rejects the call. */
  owner: endpointOwnerSchema.optional(),
  /** Needs the feature `services`. */
  host: hostSettingsSchema.optional(),
  /**
   * The name that a user has given together with `ip` or `ip6`. A workload of a failed node that has both loses its
   * endpoints. Needs the feature `takeovers`.
   */
  takeOver: textSchema.optional(),
  /** It works on the node already, so no quota refuses it, unless the node is limited. Needs the feature `tenants`. */
  inUse: z.literal(true).optional(),
})
export type EndpointSpec = z.infer<typeof endpointSpecSchema>

/** A field that is left out keeps its value. */
export const endpointUpdateSchema = z.strictObject({
  id: idSchema,
  state: endpointStateSchema.optional(),
  egress: egressSchema.nullable().optional(),
  ifname: textSchema.optional(),
  netns: textSchema.nullable().optional(),
  netnsId: textSchema.nullable().optional(),
  linkLocal: z
    .array(z.union([z.ipv4(), z.ipv6()]))
    .max(LINK_LOCAL_ADDRESSES_MAX)
    .optional(),
  /** Needs the feature `routes`. */
  routes: routesSchema.optional(),
  /** Needs the feature `network_routes`. */
  isUnsafeRouter: z.boolean().optional(),
  /** Needs the feature `changed_macs`. */
  mac: textSchema.optional(),
  /** Needs the feature `followed_renames`. */
  owner: endpointOwnerSchema.optional(),
  /** Needs the feature `services`. */
  labelsAndHealth: labelsAndHealthSchema.optional(),
  /** Published ports of a removed endpoint that this one takes over. Only for endpoints with an owner. */
  ports: z.array(portMappingSchema).optional(),
})
export type EndpointUpdate = z.infer<typeof endpointUpdateSchema>

/** VNIs of other programs that a node reports. */
export const USED_VNIS_MAX = 1_024

/** What a node reports about itself. */
export const nodeFactsSchema = z.strictObject({
  address: textSchema.optional(),
  peerAddress: textSchema.nullable().optional(),
  version: textSchema.optional(),
  underlayMtu: z.int().positive().optional(),
  egressSubnet: textSchema.nullish(),
  bootId: textSchema.optional(),
  usedVnis: z.array(z.int()).max(USED_VNIS_MAX).optional(),
  nat: z.boolean().optional(),
  /** An IPv6 address, and all further fields, need the feature `paths`. */
  publicAddress: ipSchema.nullish(),
  publicName: z.hostname().nullish(),
  publicPort: z.int().min(1).max(65_535).optional(),
  addresses: z.array(ipSchema).max(ADDRESSES_MAX).optional(),
  observed: z.array(ipSchema).max(OBSERVED_MAX).optional(),
  /** Asks for the node's address back. Ignored while another node holds it. */
  displaced: z.literal(false).optional(),
  paths: z
    .record(idSchema, pathFaultSchema)
    .refine((paths) => Object.keys(paths).length <= LISTED_PATHS_MAX)
    .nullish(),
})
export type NodeFacts = z.infer<typeof nodeFactsSchema>

export const joinRequestSchema = z.object({
  token: textSchema,
  csrPem: z.string().max(UNAUTHENTICATED_FRAME_MAX_BYTES),
  name: z.string(),
  address: textSchema,
  role: roleSchema,
  version: textSchema,
  underlayMtu: z.int().positive(),
  bootId: textSchema,
  /** For a server: the port on which the other nodes reach it, at `address`. */
  peerPort: z.int().min(1).max(65_535).nullish(),
  /** Whether the node is behind NAT. Left out: it is if `source` is none of `localAddresses`. */
  nat: z.boolean().nullish(),
  localAddresses: z.array(textSchema).max(LOCAL_ADDRESSES_MAX).nullish(),
  /** Source address of the connection, set by the server that accepted it. */
  source: textSchema.nullish(),
  /** For a server: its data directory has no store, so it may continue as one that a restore has left behind. */
  hasNoStore: z.boolean().nullish(),
  /** For a member that a rotation of the authority has left out: its id. */
  nodeId: idSchema.nullish(),
  /** For a server with `--store etcd://...`: its prefix, and the cluster that it has found there. */
  etcd: z.object({ prefix: textSchema, clusterId: textSchema }).nullish(),
})
export type JoinRequest = z.infer<typeof joinRequestSchema>

export const joinAnswerSchema = z.object({
  node: nodeRecordSchema,
  clusterId: z.string(),
  recoveryEpoch: z.int(),
  kvPrefix: z.string(),
  certPem: z.string(),
  caPem: z.string(),
  /** `ADDR:PORT` of every server. */
  servers: z.array(z.string()),
  /** URL of the store, unless it is embedded. */
  store: z.string().optional(),
})
export type JoinAnswer = z.infer<typeof joinAnswerSchema>

export const clusterInfoSchema = z.object({
  id: z.string(),
  kvPrefix: z.string(),
  /** Node id of the leader, or null. */
  leader: z.string().nullable(),
  term: z.int(),
  index: z.int(),
  /** `ADDR:PORT` of every server. */
  servers: z.array(z.string()),
  /** Number of endpoints in the cluster. A client's catalog holds only some of them. */
  endpoints: z.int(),
  /** Only for a big cluster: see `stream/cluster-size.ts`. */
  big: z.literal(true).optional(),
  /** Unless the store is embedded: its URL and its faults, as the answering server has them. */
  etcd: z.object({ url: z.string(), problems: z.array(problemSchema) }).optional(),
})
export type ClusterInfo = z.infer<typeof clusterInfoSchema>

/**
 * The networks whose endpoints a subscriber receives, beside its own endpoints. Networks, nodes and their liveness are
 * sent to every subscriber.
 */
const interestSchema = z.strictObject({
  networks: z.array(idSchema).max(INTEREST_MAX_NETWORKS),
  /** The networks that are new to the subscriber; their endpoints are sent in the first batch. */
  fresh: z.array(idSchema).max(INTEREST_MAX_NETWORKS),
})
export type Interest = z.infer<typeof interestSchema>

export const followParamsSchema = z.strictObject({
  fromRevision: revisionSchema,
  /** Left out: everything. */
  interest: interestSchema.optional(),
  /** Of the last batch. Only servers on etcd send one, and older ones refuse this field. */
  position: logPositionSchema.optional(),
})
export type FollowParams = z.infer<typeof followParamsSchema>

/**
 * Part of a batch of changes, as JSON in bytes. A large batch is sent in several parts, of which `last` marks the final
 * one. The changes themselves are not validated: they come from a server and there may be tens of thousands. A text
 * among them is a run of `stream/short-ids.ts`.
 */
export const followMessageSchema = z.object({
  revision: revisionSchema,
  snapshot: z.boolean(),
  changes: z.array(z.unknown()),
  last: z.boolean(),
  opening: z
    .object({ head: revisionSchema, networks: z.array(z.string()).nullable(), isRewound: z.boolean().optional() })
    .optional(),
  position: logPositionSchema.optional(),
})
export type FollowMessage = z.infer<typeof followMessageSchema>
