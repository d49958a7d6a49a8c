/** A node: a host that runs the daemon. Also the cluster's status and join tokens. */
import type { ErrorCode } from "../base/codes/codes.ts"
import * as z from "zod"
import { MTU_MIN_BYTES } from "../base/limits.ts"
import { NAME_MAX_CHARS } from "./name-rule.ts"
import { nameSchema } from "./names.ts"
import { tunnelPathSchema, tunnelRecordSchema, tunnelViewSchema } from "./tunnel/schemas.ts"

export const roleSchema = z.enum(["server", "client"])
export type Role = z.infer<typeof roleSchema>

/** What a node has found wrong with the path to a peer. */
export const pathFaultSchema = z.object({
  /** `used`: plain VXLAN does not serve the pair. `kept`: it does again, and the tunnel stays up a little longer. */
  tunnel: z.enum(["used", "kept"]).optional(),
  /** The largest MTU of a network whose frames pass, in plain and in the tunnel. */
  mtu: z.int().min(MTU_MIN_BYTES).optional(),
  tunnelMtu: z.int().min(MTU_MIN_BYTES).optional(),
})
export type PathFault = z.infer<typeof pathFaultSchema>

/** The path of frames from the node that answers to one with which it shares a network. */
export const pathViewSchema = z.object({
  node: z.string(),
  /** From the best to the worst. `relay` and `tls` carry WireGuard too. */
  kind: z.enum(["vxlan", "wireguard", "relay", "tls", "connecting", "none"]),
  /** The server that relays. */
  via: z.string().nullable(),
  /** `ADDR:PORT` of the peer on a direct path. */
  endpoint: z.string().nullable(),
  /** Why a better path is not in use, with the port to open. */
  why: z.string().nullable(),
})
export type PathView = z.infer<typeof pathViewSchema>

export const nodeRecordSchema = z.object({
  id: z.string().length(64),
  name: nameSchema,
  /** The VTEP: the underlay address for VXLAN, without a prefix length. */
  address: z.string(),
  /** Where other nodes reach its `--bind` listener, `ADDR:PORT`; null for a client. */
  peerAddress: z.string().nullable(),
  role: roleSchema,
  voter: z.boolean(),
  state: z.enum(["member", "left"]),
  version: z.string(),
  /** MTU of the interface that holds the VTEP, in bytes. */
  underlayMtu: z.int(),
  /** Subnet of the node's egress bridge, once it has one. Networks with egress must not overlap it. */
  egressSubnet: z.string().nullish(),
  bootId: z.string(),
  /** VNIs that devices of other programs have on this node. Nodes of version 0.1 do not report them. */
  usedVnis: z.array(z.int()).nullish(),
  /** Other nodes cannot reach `address`, which need not be unique: all frames use the tunnel. */
  nat: z.boolean().nullish(),
  /** Where nodes behind NAT reach this one, if not at `address`. */
  publicAddress: z.string().nullish(),
  /** Further addresses of its interfaces, in both families. This and the next fields belong to the feature `paths`. */
  addresses: z.array(z.string()).nullish(),
  /** Addresses that the host does not have, and at which other nodes have reached or seen this server. */
  observed: z.array(z.string()).nullish(),
  /** Another node has reported `address` later, so no frame is sent there in plain. */
  displaced: z.boolean().nullish(),
  /** When it took `address`, another member had a VTEP of the other address family. */
  mixedFamilies: z.boolean().nullish(),
  /** `--public-address`, if that is a DNS name. `publicAddress` is what the node itself has resolved. */
  publicName: z.string().nullish(),
  /** A port of the public and observed addresses that is forwarded to the port of `peerAddress`. */
  publicPort: z.int().nullish(),
  /** By the peer's id. */
  paths: z.record(z.string(), pathFaultSchema).nullish(),
  /** Present while the node takes part in the WireGuard tunnel. */
  tunnel: tunnelRecordSchema.nullish(),
  /** Present on a limited node: the tenants whose workloads it runs. Needs the feature `tenants`. */
  tenants: z.array(z.string()).optional(),
  /** Its members of services get no new connections. Needs the feature `service_options`. */
  drained: z.literal(true).optional(),
  joined: z.string(),
  /** SHA-256 of the node's certificate request: a join that is repeated after a lost answer is recognised by it. */
  joinHash: z.string().nullish(),
  /** The id of the token that it joined with. Left out for the first server, and by servers before 0.4.0. */
  joinToken: z.string().optional(),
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
  /** Only for another node while no server answers. `state` is the last one known. */
  unverified: z.boolean().optional(),
  version: z.string(),
  /** Only for a limited node, as is `tenants`, which has those that the reader may see. */
  access: z.literal("limited").optional(),
  tenants: z.array(z.string()).optional(),
  /** Only for a node whose members of services get no new connections. */
  drained: z.literal(true).optional(),
  /** The id of the token that it joined with, if that is known. Only for readers of all tenants. */
  joinToken: z.string().optional(),
  /** Only for a node behind NAT. */
  nat: z.boolean().optional(),
  /** Only for a node whose address another one has reported later. */
  displaced: z.boolean().optional(),
  /** Only for a node with a tunnel. `path` and `relay` are those from the node that answers. */
  tunnel: z
    .object({
      address: z.string(),
      publicKey: z.string(),
      path: tunnelPathSchema.optional(),
      relay: z.string().nullable().optional(),
      tls: z.literal(true).optional(),
    })
    .optional(),
  /** Only for a node that shares a network with the one that answers. */
  path: pathViewSchema.optional(),
})
export type NodeView = z.infer<typeof nodeViewSchema>

/** 48 bits, which a JavaScript number holds exactly. */
const RAFT_ID_DIGITS = 12

/**
 * A node's id in Raft: the first digits of its id. A node that joins gets an id for which this is neither 0, which
 * means "no node", nor the Raft id of a present or former server.
 */
export function raftIdOf(nodeId: string): number {
  return Number.parseInt(nodeId.slice(0, RAFT_ID_DIGITS), 16)
}

/** `level`: an `error` makes the health `degraded`; a `warning` does not. */
export const problemSchema = z.object({
  // Any text is accepted, because a newer daemon may have new codes; what this version writes is checked by the
  // compiler.
  code: z.string() as unknown as z.ZodType<ErrorCode>,
  message: z.string(),
  hint: z.string(),
  level: z.enum(["error", "warning"]),
  tenant: z.string().optional(),
  /** Only for a problem of the path to another node: its name. */
  peer: z.string().optional(),
})
export type Problem = z.infer<typeof problemSchema>

const forwardingViewSchema = z.object({
  network: z.string(),
  tenant: z.string(),
  /** `bridge`: all frames pass connection tracking, which is slower. */
  via: z.enum(["shortcut", "bridge"]),
  /** Why the network has no shortcut. */
  reason: z.string().nullable(),
})
export type ForwardingView = z.infer<typeof forwardingViewSchema>

const cniViewSchema = z.object({
  /** The networks of the first files of ovl, which CNI runtimes take for containers that name none. */
  defaultNetworks: z.array(z.string()),
  /** Configurations of other programs, which runtimes take before those. */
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
    /** `embedded`, or the URL of etcd. Left out while no server answers. */
    store: z.string().optional(),
    /** Only for a cluster of more than 1,000 clients that works as a big one. Left out while no server answers. */
    big: z.literal(true).optional(),
  }),
  networks: z.int(),
  endpoints: z.int(),
  kernel: z.object({
    inSync: z.boolean(),
    lastReconcile: z.string().nullable(),
    repairs: z.int(),
    /** Processor time of the last full comparison of the kernel with the desired state. */
    reconcileCpuMs: z.number().nullable(),
    /** Only on a host without a working iptables: ovl writes its rules to nf_tables itself. */
    firewall: z.literal("native").optional(),
  }),
  /** The networks with services, rules or flows on this node, and the way of their frames. Left out if there are none. */
  forwarding: z.array(forwardingViewSchema).optional(),
  /** Only on servers with scheduled backups: when the newest one was made. */
  backup: z.object({ newest: z.string().nullable() }).optional(),
  /** Only with `--dns`: its address. */
  dns: z.string().optional(),
  /** Only after `ovl install cni`. */
  cni: cniViewSchema.optional(),
  /** Only while this node has a tunnel. */
  tunnel: tunnelViewSchema.optional(),
  /** By name. Older daemons do not send it. */
  paths: z.array(pathViewSchema).optional(),
  health: z.enum(["ok", "degraded"]),
  problems: z.array(problemSchema),
})
export type StatusView = z.infer<typeof statusViewSchema>

export function healthOf(status: Pick<StatusView, "cluster" | "kernel" | "problems">): StatusView["health"] {
  const hasError = status.problems.some(({ level }) => level === "error")
  return status.cluster.leader === null || !status.kernel.inSync || hasError ? "degraded" : "ok"
}

/** Tenants of one limited node. */
export const NODE_TENANTS_MAX = 64

/** The body of `POST /api/v1/nodes/{ref}/update`. `tenants` only with `limited`; left out: `default`. */
export const nodeUpdateSchema = z
  .strictObject({
    access: z.enum(["admin", "limited"]),
    tenants: z.array(z.string().max(NAME_MAX_CHARS)).min(1).max(NODE_TENANTS_MAX).optional(),
  })
  .refine(({ access, tenants }) => access === "limited" || !tenants, { error: "an administrator has all tenants" })
export type NodeUpdate = z.infer<typeof nodeUpdateSchema>

export const nodeUpdatedSchema = nodeViewSchema.extend({
  /** Those of tenants that the node no longer serves. */
  removedEndpoints: z.int(),
  problems: z.array(problemSchema).optional(),
})
export type NodeUpdated = z.infer<typeof nodeUpdatedSchema>

export const nodeDrainedSchema = nodeViewSchema.extend({ problems: z.array(problemSchema).optional() })
export type NodeDrained = z.infer<typeof nodeDrainedSchema>

/** What makes a token other than one that joins an administrator and opens the API. Needs the feature `tenants`. */
const tokenLimitsSchema = z
  .object({
    /** Present on a token for the API, with which no node joins. */
    access: z.enum(["read", "write"]),
    /** With `access`. Left out: all tenants. */
    tenant: z.string().max(NAME_MAX_CHARS),
    /** Present on a token that only joins limited nodes, with these tenants. */
    tenants: z.array(z.string().max(NAME_MAX_CHARS)).min(1).max(NODE_TENANTS_MAX),
    /** True on a token that the API refuses. Needs the feature `join_only_tokens`. */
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
  /** The user on the node's socket, if it is certain. */
  user: z.string().max(256).optional(),
})
export type TokenCreator = z.infer<typeof tokenCreatorSchema>

export const tokenSpecSchema = z.strictObject({
  /** Any text; it need not be unique. Needs the feature `token_tracking`. */
  name: z.string().optional(),
  role: roleSchema.optional(),
  ttlMs: z.int().positive().optional(),
  uses: z.int().positive().nullable().optional(),
  ...tokenLimitsSchema.shape,
})
export type TokenSpec = z.infer<typeof tokenSpecSchema>

/** The stored form, with a hash of the secret. */
export const tokenRecordSchema = z.object({
  id: z.string(),
  hash: z.string(),
  /** Means nothing with `access`. */
  role: roleSchema,
  expires: z.string(),
  usesLeft: z.int().nullable(),
  created: z.string(),
  name: z.string().optional(),
  /** Left out: unknown, because a server was older than 0.4.0. */
  createdBy: tokenCreatorSchema.optional(),
  /** It may have been used for up to an hour after that. Null: never. Left out: unknown. */
  lastUsed: z.string().nullish(),
  ...tokenLimitsSchema.shape,
})
export type TokenRecord = z.infer<typeof tokenRecordSchema>

/** `token ls`. */
export const tokenViewSchema = tokenRecordSchema.omit({ hash: true }).extend({
  /** The names of the nodes that joined with it and were not removed. Older daemons do not send it. */
  nodes: z.array(z.string()).optional(),
  /** Further nodes may have joined with it, through a server that did not record their token. */
  nodesIncomplete: z.literal(true).optional(),
})
export type TokenView = z.infer<typeof tokenViewSchema>

/** `token create`. The token itself is never shown again. */
export const tokenCreatedSchema = z.object({
  id: z.string(),
  token: z.string(),
  name: z.string().optional(),
  role: roleSchema,
  expires: z.string(),
  ...tokenLimitsSchema.shape,
})
export type TokenCreated = z.infer<typeof tokenCreatedSchema>
