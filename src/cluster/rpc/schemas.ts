/**
 * Schemas of the calls between nodes. Values that the cluster validates itself, with specific error codes, are checked
 * here for shape only. FRAME_MAX_BYTES bounds the length of lists that have no limit here.
 */
import * as z from "zod"
import { idSchema, ipSchema, portSchema } from "../../model/field-schemas.ts"
import { NAMESAKES_MAX } from "../../model/networks/docker-namesakes.ts"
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
} from "../../model/endpoints/endpoint.ts"
import { callAuthorSchema } from "../../model/history/change.ts"
import { lostChangesSchema } from "../../model/store/lost-changes.ts"
import { logPositionSchema } from "../../model/store/log-position.ts"
import { networkSpecSchema } from "../../model/networks/network.ts"
import { ADDRESSES_MAX, OBSERVED_MAX } from "../../model/nodes/node-addresses.ts"
import { LISTED_PATHS_MAX } from "../../model/tunnel/paths.ts"
import {
  nodeRecordSchema,
  pathFaultSchema,
  problemSchema,
  roleSchema,
  tokenCreatorSchema,
  tokenSpecSchema,
} from "../../model/nodes/node.ts"
import { portMappingSchema } from "../../model/ports/port-mapping-schema.ts"
import { WORKLOAD_ALIASES_MAX } from "../../model/workloads/workload.ts"
import { LOCAL_ADDRESSES_MAX } from "../../model/tunnel/usage.ts"

/**
 * Which peers may make a call.
 * - `nothing`: any peer, even without a certificate.
 * - `node`: every node of the cluster.
 * - `tenant`: every node, but a limited node only as `LIMITED_CALLS` allows.
 * - `admin`: a node that is not limited.
 * - `server`: a server.
 */
export type Requirement = "nothing" | "node" | "tenant" | "admin" | "server"

/** An entry of the table of calls. */
export interface Method<P extends z.ZodType, A extends z.ZodType> {
  requires: Requirement
  params: P
  answer: A
  /**
   * Which server decides the call.
   * - `leader`: a server that is not the leader forwards the call.
   * - `any`: every server answers by itself.
   * - `view`: the leader answers, but a server that is called by another server answers by itself, so that a new server
   * learns the addresses of the other servers.
   */
  decidedBy: "leader" | "any" | "view"
  /** True if the call may be repeated after its connection broke, because a second execution has the same result. */
  repeatable?: boolean
  /** The nodes that the call acts for. A client may only act for itself. */
  nodes?: (params: z.output<P>) => string[]
  /** The endpoints that the call changes. A client may only change its own endpoints. */
  endpoints?: (params: z.output<P>) => string[]
  /** How long the execution itself may take, in milliseconds, beyond the usual time for an answer. */
  durationMs?: (params: z.output<P>) => number
}

/** Returns a row of `METHODS`, which the leader decides unless the row says otherwise. */
export function method<P extends z.ZodType, A extends z.ZodType>(
  entry: Omit<Method<P, A>, "decidedBy"> & Partial<Pick<Method<P, A>, "decidedBy">>,
): Method<P, A> {
  return { decidedBy: "leader", ...entry }
}

export { idSchema }
export const revisionSchema = z.int().min(0)
export const textSchema = z.string().max(4096)
/** The field that names the author of one of the `RECORDED_CALLS`. */
export const authorField = { author: callAuthorSchema.optional() }
export const revisionAnswer = z.object({ revision: revisionSchema })

/**
 * The time limit for removing a network or a node. Removing the largest number of services of a network, or of
 * registrations of a node, takes about a hundred commits.
 */
export const REMOVAL_MAX_MS = 60_000

export const networkRequestSchema = networkSpecSchema.extend({
  name: textSchema,
  vni: z.number().optional(),
  mtu: z.number().optional(),
  labels: z.record(z.string(), z.string()).optional(),
})

export const tokenRequestSchema = tokenSpecSchema.extend({
  ttlMs: z.number().optional(),
  uses: z.number().nullish(),
  /** The node, token and user that requested the token. */
  createdBy: tokenCreatorSchema.optional(),
})

export const endpointSpecSchema = z.strictObject({
  /**
   * The endpoint's id: 64 hexadecimal digits. A caller that chooses the id can remove the endpoint even if the answer
   * was lost. If the id is omitted, the cluster chooses it.
   */
  id: z.string().length(64).optional(),
  networkId: idSchema,
  nodeId: idSchema,
  workload: z.string(),
  name: z.string(),
  /**
   * The requested address of either family, without prefix length. If it is null, the next free address is allocated.
   */
  ip: textSchema.nullable(),
  /**
   * The requested IPv6 address. If it is omitted or null and the network has an IPv6 subnet, the next free address is
   * allocated.
   */
  ip6: textSchema.nullish(),
  /**
   * The requested MAC. If it is null, the MAC is 02:42 followed by the IPv4 address, or a hash of the IPv6 address if
   * there is no IPv4 address.
   */
  mac: textSchema.nullable(),
  ifname: textSchema,
  netns: textSchema.nullable(),
  netnsId: textSchema.nullable(),
  origin: z.enum(["run", "attach"]),
  /** The endpoint's place on the node's egress bridge, which the node chooses. Null if the endpoint has no egress. */
  egress: egressSchema.nullable(),
  /** The endpoint's bandwidth limit. */
  bandwidth: bandwidthSchema.optional(),
  /** The endpoint's own routes. */
  routes: routesSchema.optional(),
  /** The ports that the endpoint publishes on its node. */
  ports: z.array(portMappingSchema).optional(),
  /** Further names of the workload. */
  aliases: z
    .array(textSchema)
    .max(WORKLOAD_ALIASES_MAX + 1)
    .optional(),
  moreAliases: moreAliasesSchema.optional(),
  ...labelsAndHealthSchema.shape,
  /** The container runtime that requested the endpoint. */
  owner: endpointOwnerSchema.optional(),
  /** The settings of an endpoint that attaches the host itself. */
  host: hostSettingsSchema.optional(),
  /**
   * The name that a user has given together with `ip` or `ip6`. If a failed node's workload has both this name and that
   * address, the workload loses its endpoints to this request.
   */
  takeOver: textSchema.optional(),
  /** Set if the endpoint already works on its node. No quota then refuses it, unless the node is limited. */
  inUse: z.literal(true).optional(),
  /** When a WireGuard client that is `inUse` was attached. */
  inUseSince: z.iso.datetime().optional(),
})
export type EndpointSpec = z.infer<typeof endpointSpecSchema>

/** An update of an endpoint. A field that is omitted keeps its value. */
export const endpointUpdateSchema = z.strictObject({
  id: idSchema,
  state: endpointStateSchema.optional(),
  egress: egressSchema.nullable().optional(),
  ifname: textSchema.optional(),
  netns: textSchema.nullable().optional(),
  netnsId: textSchema.nullable().optional(),
  linkLocal: z.array(ipSchema).max(LINK_LOCAL_ADDRESSES_MAX).optional(),
  /** The endpoint's own routes. */
  routes: routesSchema.optional(),
  /** Whether the endpoint's node has found it unsafe as the router of a route. */
  isUnsafeRouter: z.boolean().optional(),
  /** The endpoint's new MAC. */
  mac: textSchema.optional(),
  /** The endpoint's new owner in its container runtime. */
  owner: endpointOwnerSchema.optional(),
  /** The labels and the health of the endpoint's workload. */
  labelsAndHealth: labelsAndHealthSchema.optional(),
  /** Published ports that the endpoint takes over from a removed one, or all ports of a Docker container's endpoint. */
  ports: z.array(portMappingSchema).optional(),
})
export type EndpointUpdate = z.infer<typeof endpointUpdateSchema>

/** The limit on VNIs that a node reports as used by other programs. */
export const USED_VNIS_MAX = 1_024

/** What a node reports about itself. */
export const nodeFactsSchema = z
  .strictObject({
    address: textSchema,
    peerAddress: textSchema.nullable(),
    version: textSchema,
    underlayMtu: z.int().positive(),
    egressSubnet: textSchema.nullable(),
    bootId: textSchema,
    usedVnis: z.array(z.int()).max(USED_VNIS_MAX),
    dockerNamesakes: z.array(idSchema).max(NAMESAKES_MAX),
    nat: z.boolean(),
    preferTunnel: z.boolean().nullable(),
    publicAddress: ipSchema.nullable(),
    publicName: z.hostname().nullable(),
    publicPort: portSchema,
    addresses: z.array(ipSchema).max(ADDRESSES_MAX),
    observed: z.array(ipSchema).max(OBSERVED_MAX),
    /**
     * A displaced node sends `false` to ask for its address back. The field is ignored while another node holds the
     * address.
     */
    displaced: z.literal(false),
    paths: z
      .record(idSchema, pathFaultSchema)
      .refine((paths) => Object.keys(paths).length <= LISTED_PATHS_MAX)
      .nullable(),
  })
  .partial()
export type NodeFacts = z.infer<typeof nodeFactsSchema>

/** What a joining host presents: a whole token, or the id of a preshared token with a proof. */
export const joinCredentialsSchema = z.object({
  token: textSchema,
  proof: textSchema.optional(),
  /** The TLS channel binding of the host's connection, set by the server that accepted it. */
  binding: textSchema.optional(),
})
export type JoinCredentials = z.infer<typeof joinCredentialsSchema>

export const joinRequestSchema = z.object({
  ...joinCredentialsSchema.shape,
  csrPem: z.string().max(UNAUTHENTICATED_FRAME_MAX_BYTES),
  name: z.string(),
  address: textSchema,
  role: roleSchema,
  version: textSchema,
  underlayMtu: z.int().positive(),
  bootId: textSchema,
  /** The port at `address` on which the other nodes reach a joining server. A client omits it. */
  peerPort: portSchema.nullish(),
  /**
   * Whether the node is behind NAT. If the field is omitted, NAT is assumed when `source` is not in `localAddresses`.
   */
  nat: z.boolean().nullish(),
  localAddresses: z.array(textSchema).max(LOCAL_ADDRESSES_MAX).nullish(),
  /** Source address of the connection, set by the server that accepted it. */
  source: textSchema.nullish(),
  /**
   * True if a joining server's data directory has no store. It may then continue as a server that a restore left
   * behind.
   */
  hasNoStore: z.boolean().nullish(),
  /** The id of a node that joins again because a rotation of the certificate authority has left it out. */
  nodeId: idSchema.nullish(),
  /**
   * The key prefix of a joining server with `--store etcd://...`, and the id of the cluster that it has found there.
   */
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
  /** The number of endpoints in the whole cluster. A client's cluster state holds only some of them. */
  endpoints: z.int(),
  /** Set if the cluster counts as big: see `stream/cluster-size.ts`. */
  big: z.literal(true).optional(),
  /**
   * The reports of lost changes. Set only after a node has reported that the store lacks changes that the node has
   * seen.
   */
  lost: lostChangesSchema.optional(),
  /** The URL of etcd and its problems, as the answering server sees them. Omitted if the store is embedded. */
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
  /** The networks whose endpoints the subscriber wants. If the field is omitted, the subscriber receives everything. */
  interest: interestSchema.optional(),
  /** The position of the subscriber's last batch. */
  position: logPositionSchema.optional(),
})
export type FollowParams = z.infer<typeof followParamsSchema>

/**
 * One part of a batch of changes, sent as JSON in bytes. A large batch is sent in several parts, and `last` marks the
 * final part. The changes themselves are not validated: they come from a server and there may be tens of thousands. A
 * string among the changes is a packed run of liveness changes (see `stream/short-ids.ts`).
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
