/** A node: a host that runs the daemon. Also the cluster's status and join tokens. */
import type { ErrorCode } from "../../base/codes/codes.ts"
import * as z from "zod"
import { observationSchema } from "./observation.ts"
import { MTU_MIN_BYTES } from "../../base/limits.ts"
import { NAME_MAX_CHARS } from "../name-rule.ts"
import { nameSchema } from "../names.ts"
import { tunnelPathSchema, tunnelRecordSchema, tunnelViewSchema } from "../tunnel/schemas.ts"
import { stockSchema } from "./stock.ts"

export const roleSchema = z.enum(["server", "client"])
export type Role = z.infer<typeof roleSchema>

/** What a node has found wrong with the path to a peer. */
export const pathFaultSchema = z.object({
  /**
   * Set if the two nodes use the tunnel. `used`: plain VXLAN does not work between them. `kept`: the tunnel is up
   * without frames, until a probe has passed it, or for a while after plain VXLAN works again.
   */
  tunnel: z.enum(["used", "kept"]).optional(),
  /** The largest network MTU whose frames pass the path: `mtu` in plain VXLAN, and `tunnelMtu` in the tunnel. */
  mtu: z.int().min(MTU_MIN_BYTES).optional(),
  tunnelMtu: z.int().min(MTU_MIN_BYTES).optional(),
})
export type PathFault = z.infer<typeof pathFaultSchema>

/** The path of frames from the node that answers the request to a node with which it shares a network. */
export const pathViewSchema = z.object({
  node: z.string(),
  /** The kind of path, listed from the best to the worst. `relay` and `tls` carry WireGuard too. */
  kind: z.enum(["vxlan", "wireguard", "relay", "tls", "connecting", "none"]),
  /** The server that relays the frames; null if the path has no relay. */
  via: z.string().nullable(),
  /** Set if the relay passes the packets through as they are, instead of carrying them in its own tunnels. */
  passthrough: z.literal(true).optional(),
  /** `ADDR:PORT` of the peer on a direct path. */
  endpoint: z.string().nullable(),
  /** Why a better path is not in use, including the port that would have to be opened. */
  why: z.string().nullable(),
  /** The share of probes that get no answer, from 0 to 1. Like `rttMs`, it is absent if it is unknown. */
  loss: z.number().optional(),
  /** The round-trip time of probes. */
  rttMs: z.number().optional(),
})
export type PathView = z.infer<typeof pathViewSchema>

export const nodeRecordSchema = z.object({
  id: z.string().length(64),
  name: nameSchema,
  /** The VTEP: the underlay address for VXLAN, without a prefix length. */
  address: z.string(),
  /** The `ADDR:PORT` at which other nodes reach this node's `--bind` listener; null for a client. */
  peerAddress: z.string().nullable(),
  role: roleSchema,
  voter: z.boolean(),
  /** Set from before a server leaves Raft until it is recorded as a client, so that it is not taken for a removed one. */
  demoting: z.literal(true).optional(),
  /** How often the node has been made a client since the last restore. See `raftIdOf`. */
  demotions: z.int().optional(),
  state: z.enum(["member", "left"]),
  version: z.string(),
  /** MTU of the interface that holds the VTEP, in bytes. */
  underlayMtu: z.int(),
  /** Subnet of the node's egress bridge, once it has one. Networks with egress must not overlap it. */
  egressSubnet: z.string().nullish(),
  bootId: z.string(),
  /** VNIs that other programs' devices use on this node. */
  usedVnis: z.array(z.int()).nullish(),
  /** The ids of the networks whose name a network of another driver has in this node's Docker. */
  dockerNamesakes: z.array(z.string()).optional(),
  /**
   * Whether the node is behind NAT. Other nodes then cannot reach `address`, which need not be unique, and all of the
   * node's frames use the tunnel.
   */
  nat: z.boolean().nullish(),
  /** The address at which nodes behind NAT reach this node, if it is not `address`. */
  publicAddress: z.string().nullish(),
  /** Further addresses of the node's interfaces, in both families. */
  addresses: z.array(z.string()).nullish(),
  /** Addresses that the host does not have, and at which other nodes have reached or seen this server. */
  observed: z.array(z.string()).nullish(),
  /** Whether another node has since reported the same `address`, so that no plain VXLAN frame is sent there. */
  displaced: z.boolean().nullish(),
  /** The value of `--public-address`, if it is a DNS name. `publicAddress` then holds what the node has resolved. */
  publicName: z.string().nullish(),
  /** A port of the public and observed addresses that is forwarded to the port of `peerAddress`. */
  publicPort: z.int().nullish(),
  /** The faults that this node has found on its paths to other nodes, by the peer's id. */
  paths: z.record(z.string(), pathFaultSchema).nullish(),
  /**
   * True if the node never uses plain VXLAN, because of its option or its public address. False if its operator has
   * chosen `--no-prefer-tunnel`.
   */
  preferTunnel: z.boolean().nullish(),
  /** Present while the node takes part in the WireGuard tunnel. */
  tunnel: tunnelRecordSchema.nullish(),
  /** Present on a limited node: the tenants whose workloads it runs. */
  tenants: z.array(z.string()).optional(),
  /** Set if the node's service members get no new connections. */
  drained: z.literal(true).optional(),
  /** The addresses that the node may give out without a server. */
  stock: stockSchema.optional(),
  joined: z.string(),
  /** SHA-256 of the node's certificate request: a join that is repeated after a lost answer is recognised by it. */
  joinHash: z.string().nullish(),
  /** The id of the token that the node joined with. Left out for the first server, and by servers before 0.4.0. */
  joinToken: z.string().optional(),
  /** A copy of `foundedBy` of the cluster's record. Only nodes of 0.6.0 read it. */
  foundedBy: z.string().optional(),
  /** A copy of `clusterVersion` of the cluster's record. Read it with `raisedVersion`. */
  clusterVersion: z.string().optional(),
})
export type NodeRecord = z.infer<typeof nodeRecordSchema>

export const nodeViewSchema = z.object({
  id: z.string(),
  name: z.string(),
  address: z.string(),
  role: roleSchema,
  voter: z.boolean(),
  leader: z.boolean(),
  state: z.enum(["alive", "failed", "left"]),
  /** Set on another node's entry while no server answers. `state` is then the last known state. */
  unverified: z.boolean().optional(),
  version: z.string(),
  /** Set for a limited node. `tenants` then lists those of the node's tenants that the reader may see. */
  access: z.literal("limited").optional(),
  tenants: z.array(z.string()).optional(),
  /** Set for a node whose service members get no new connections. */
  drained: z.literal(true).optional(),
  /** The id of the token that the node joined with, if known. It is shown only to readers of all tenants. */
  joinToken: z.string().optional(),
  /** Set for a node behind NAT. */
  nat: z.boolean().optional(),
  /** Set for a node whose address another node has since reported as its own. */
  displaced: z.boolean().optional(),
  /** The node's WireGuard tunnel, if it has one. `path` and `relay` describe the path from the node that answers. */
  tunnel: z
    .object({
      address: z.string(),
      publicKey: z.string(),
      path: tunnelPathSchema.optional(),
      relay: z.string().nullable().optional(),
      tls: z.literal(true).optional(),
    })
    .optional(),
  /** The path from the node that answers to this node. It is present only if the two share a network. */
  path: pathViewSchema.optional(),
})
export type NodeView = z.infer<typeof nodeViewSchema>

/** A Raft id has this many hexadecimal digits: 48 bits, which a JavaScript number holds exactly. */
const RAFT_ID_DIGITS = 12
/** A node has this many Raft ids, which differ in their highest byte. */
export const RAFT_IDS_PER_NODE = 256
const RAFT_ID_STEP = 16 ** RAFT_ID_DIGITS / RAFT_IDS_PER_NODE

/**
 * Returns a node's Raft id: the first digits of its node id. A node that joins gets a node id whose Raft id is neither
 * 0, which means "no node", nor the Raft id of a present or former server. A demoted server deletes its log and its
 * votes, so it needs another id to become a server again.
 */
export function raftIdOf(nodeId: string, demotions = 0): number {
  return (Number.parseInt(nodeId.slice(0, RAFT_ID_DIGITS), 16) + demotions * RAFT_ID_STEP) % 16 ** RAFT_ID_DIGITS
}

/** Whether the node has this Raft id after any number of demotions. */
export function isRaftIdOf(nodeId: string, raftId: number): boolean {
  return raftId % RAFT_ID_STEP === raftIdOf(nodeId) % RAFT_ID_STEP
}

/** A problem in a status report. A `level` of `error` makes the health `degraded`; `warning` does not. */
export const problemSchema = z.object({
  // Any text is accepted, because a newer daemon may have new codes; what this version writes is checked by the
  // compiler.
  code: z.string() as unknown as z.ZodType<ErrorCode>,
  message: z.string(),
  hint: z.string(),
  level: z.enum(["error", "warning"]),
  tenant: z.string().optional(),
  /** The name of the other node, if the problem concerns the path to that node. */
  peer: z.string().optional(),
  /** What the problem concerns. Code reads this field, never the message. */
  about: z
    .object({ nodes: z.array(z.string()), networkId: z.string(), workload: z.string() })
    .partial()
    .optional(),
  /** The time at which the problem began, in ISO 8601, if the node knows it. */
  since: z.string().optional(),
  /**
   * The problem's cause, for administrators. Problems with the same cause have the same `id`, which is the code of the
   * problem that is the cause, if there is such a problem. `node` is set if the cause is on another node.
   * `text` is what a search on this host has found.
   */
  cause: z.object({ id: z.string(), node: z.string().optional(), text: z.string().optional() }).optional(),
  /** Set if another problem explains this one: the hint without that problem's remedy. */
  ownHint: z.string().optional(),
  /** The message without the cause and other facts of the host. If it is set, only administrators see message and hint. */
  symptom: z.string().optional(),
})

/** The warnings in the answer to a request. The field is left out if there are none. */
export const warningsField = { problems: z.array(problemSchema).optional() }

const forwardingViewSchema = z.object({
  network: z.string(),
  tenant: z.string(),
  /**
   * How the network's frames are forwarded: by the fast path (`shortcut`), or by the `bridge`, where all frames pass
   * connection tracking, which is slower.
   */
  via: z.enum(["shortcut", "bridge"]),
  /** Why the network has no fast path. */
  reason: z.string().nullable(),
})
export type ForwardingView = z.infer<typeof forwardingViewSchema>

const cniViewSchema = z.object({
  /** The networks in ovl's first CNI configuration files, which runtimes use for containers that name no network. */
  defaultNetworks: z.array(z.string()),
  /** CNI configuration files of other programs, which runtimes take before ovl's files. */
  earlierFiles: z.array(z.string()),
})
export type CniView = z.infer<typeof cniViewSchema>

export const statusViewSchema = z.object({
  node: nodeViewSchema,
  cluster: z.object({
    id: z.string(),
    leader: z.string().nullable(),
    term: z.int(),
    index: z.int(),
    servers: z.int(),
    nodes: z.int(),
    /** The cluster's store: `embedded`, or the URL of etcd. Left out while no server answers. */
    store: z.string().optional(),
    /** Set if the cluster has more than 1,000 clients. Left out while no server answers. */
    big: z.literal(true).optional(),
    /** SHA-256 of the certificate of the authority that this node trusts. */
    authority: z.string().optional(),
  }),
  networks: z.int(),
  endpoints: z.int(),
  kernel: z.object({
    inSync: z.boolean(),
    lastReconcile: z.string().nullable(),
    repairs: z.int(),
    /** Processor time of the last full comparison of the kernel with the desired state. */
    reconcileCpuMs: z.number().nullable(),
    /** Set on a host without a working iptables, where ovl writes its rules to nf_tables itself. */
    firewall: z.literal("native").optional(),
  }),
  /**
   * For each network with services, rules or flows on this node, how its frames are forwarded. Left out if the node has
   * no such network.
   */
  forwarding: z.array(forwardingViewSchema).optional(),
  /** The newest backup in a server's data directory, and that of a former cluster, with the commands that restore them. */
  localBackups: z.array(z.object({ time: z.string(), isOfFormerCluster: z.boolean(), restore: z.string() })).optional(),
  /** When the newest backup in `--backup-dir` was made. Only servers with that option have this field. */
  backup: z.object({ newest: z.string().nullable() }).optional(),
  /** The time of the cluster's last recorded backup, whichever node saved it. Only servers have this field. */
  lastBackup: z.string().optional(),
  /** Has one entry once the cluster's version was raised, after which no node can return to a release before `needs`. */
  downgradeBlockers: z
    .array(z.object({ needs: z.string(), what: z.string(), count: z.int(), names: z.array(z.string()) }))
    .optional(),
  /** The address of `--dns`, if the daemon was started with that option. */
  dns: z.string().optional(),
  /** The state of the CNI plugin, present only after `ovl install cni`. */
  cni: cniViewSchema.optional(),
  /** The state of the WireGuard tunnel, present only while this node has a tunnel. */
  tunnel: tunnelViewSchema.optional(),
  /** The paths to other nodes, sorted by node name. */
  paths: z.array(pathViewSchema),
  /** What the node has observed of its functions. */
  observations: z.array(observationSchema),
  health: z.enum(["ok", "degraded"]),
  problems: z.array(problemSchema),
})
export type StatusView = z.infer<typeof statusViewSchema>

export function healthOf(status: Pick<StatusView, "cluster" | "kernel" | "problems">): StatusView["health"] {
  const hasError = status.problems.some(({ level }) => level === "error")
  return status.cluster.leader === null || !status.kernel.inSync || hasError ? "degraded" : "ok"
}

/** Largest number of tenants of one limited node. */
export const NODE_TENANTS_MAX = 64

/**
 * The body of `POST /api/v1/nodes/{ref}/update`. `tenants` is allowed only with the access `limited`, and defaults to
 * the tenant `default`.
 */
export const nodeUpdateSchema = z
  .strictObject({
    /** Required unless `role` is given. */
    access: z.enum(["admin", "limited"]).optional(),
    tenants: z.array(z.string().max(NAME_MAX_CHARS)).min(1).max(NODE_TENANTS_MAX).optional(),
    /** Makes a client a server, or a server a client. */
    role: roleSchema.optional(),
    /** With `role`, accepts a new server that the leader cannot connect to, or nodes that reach no remaining server. */
    allowUnreachable: z.boolean().optional(),
  })
  .refine(({ access, role }) => access || role, { error: "access or role is required" })
  .refine(({ access, role }) => access !== "limited" || !role, {
    error: "a node is limited in a request without a role",
  })
  .refine(({ access, tenants }) => access === "limited" || !tenants, { error: "an administrator has all tenants" })
export type NodeUpdate = z.infer<typeof nodeUpdateSchema>

export const nodeUpdatedSchema = nodeViewSchema.extend({
  /** The number of endpoints that were removed because the node no longer serves their tenants. */
  removedEndpoints: z.int(),
  ...warningsField,
})
export type NodeUpdated = z.infer<typeof nodeUpdatedSchema>

export const nodeDrainedSchema = nodeViewSchema.extend(warningsField)
export type NodeDrained = z.infer<typeof nodeDrainedSchema>

/** The fields that restrict a token. A token without them, as 0.6.0 has created, joins nodes and opens the API. */
const tokenLimitsSchema = z
  .object({
    /** The access of a token that is only for the API. No node can join with such a token. */
    access: z.enum(["read", "write"]),
    /** The tenant to which a token with `access` is restricted. If left out, the token is for all tenants. */
    tenant: z.string().max(NAME_MAX_CHARS),
    /** The tenants of the limited nodes that join with this token. Such a token can only join limited nodes. */
    tenants: z.array(z.string().max(NAME_MAX_CHARS)).min(1).max(NODE_TENANTS_MAX),
    /** True on a token that the API refuses. A request without `access` and `tenants` always gets such a token. */
    joinOnly: z.boolean(),
  })
  .partial()

export const TOKEN_NAME_MAX_CHARS = 128

/** The node that received the request for a token, and the caller there. */
export const tokenCreatorSchema = z.object({
  nodeId: z.string().max(64),
  /** The node's name. */
  node: z.string().max(NAME_MAX_CHARS),
  /** The id of the token that the request presented. */
  token: z.string().max(64).optional(),
  /** The user who called on the node's Unix socket, if that is known for certain. */
  user: z.string().max(256).optional(),
})

export const tokenSpecSchema = z.strictObject({
  /** The token's name, which may be any text and need not be unique. */
  name: z.string().optional(),
  role: roleSchema.optional(),
  ttlMs: z.int().positive().optional(),
  uses: z.int().positive().nullable().optional(),
  ...tokenLimitsSchema.shape,
})
export type TokenSpec = z.infer<typeof tokenSpecSchema>

/** The stored form of a token, with a hash of its secret. */
export const tokenRecordSchema = z.object({
  id: z.string(),
  hash: z.string(),
  /** The role of the nodes that join with the token. It has no meaning on a token with `access`. */
  role: roleSchema,
  expires: z.string(),
  usesLeft: z.int().nullable(),
  created: z.string(),
  name: z.string().optional(),
  /** The token's creator. It is left out if unknown, because a server was older than 0.4.0. */
  createdBy: tokenCreatorSchema.optional(),
  /**
   * The token's last recorded use; it may have been used for up to an hour after that. Null means never, and a missing
   * field means unknown.
   */
  lastUsed: z.string().nullish(),
  /** Set on the token with which the cluster was founded. It joins servers and clients, by proofs alone. */
  preshared: z.literal(true).optional(),
  ...tokenLimitsSchema.shape,
})
export type TokenRecord = z.infer<typeof tokenRecordSchema>

/** A token as `token ls` shows it. */
export const tokenViewSchema = tokenRecordSchema.omit({ hash: true }).extend({
  /** The names of the nodes that joined with the token and were not removed. */
  nodes: z.array(z.string()).optional(),
  /** Set if further nodes may have joined with the token, through a server that did not record their token. */
  nodesIncomplete: z.literal(true).optional(),
})
export type TokenView = z.infer<typeof tokenViewSchema>

/** The result of `token create`. The token itself is never shown again. */
export const tokenCreatedSchema = z.object({
  id: z.string(),
  token: z.string(),
  name: z.string().optional(),
  role: roleSchema,
  expires: z.string(),
  ...tokenLimitsSchema.shape,
})
export type TokenCreated = z.infer<typeof tokenCreatedSchema>
export type LocalBackupView = NonNullable<StatusView["localBackups"]>[number]
