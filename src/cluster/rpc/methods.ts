/**
 * Every call to the cluster, described once: parameters, answer, which nodes may make it, where it is decided, and
 * whether it may be repeated. The `Cluster` interface, the client (`remote-cluster.ts`), the server's handler
 * (`peer-handler.ts`) and the forwarding to the leader (`leader-cluster.ts`) are derived from this table.
 */
import { applyRequestSchema, applyViewSchema } from "../../model/file/apply.ts"
import * as z from "zod"
import { ENDPOINTS_PER_CALL_MAX, NETWORKS_PER_WORKLOAD_MAX } from "../../base/limits.ts"
import {
  FIRST_CHECKS_WAIT_MS,
  HEARTBEATS_PER_CALL_MAX,
  STAGE_WAIT_MS,
  MEMBER_CHANGE_WAIT_MS,
  NETWORKS_MAX,
  REPORTS_PER_CALL_MAX,
} from "../limits.ts"
import {
  endpointOwnerSchema,
  endpointRecordSchema,
  labelsAndHealthSchema,
  moreAliasesSchema,
} from "../../model/endpoint.ts"
import { routeRecordSchema, routeSpecSchema } from "../../model/routing/route.ts"
import { ruleRecordSchema, ruleSpecSchema } from "../../model/rules/rule.ts"
import { networkRecordSchema, networkUpdateSchema } from "../../model/network.ts"
import { NODE_TENANTS_MAX, tokenCreatedSchema, tokenViewSchema } from "../../model/node.ts"
import { raftViewSchema } from "../../model/raft.ts"
import { RESERVATIONS_PER_CALL_MAX, reservationRecordSchema } from "../../model/reservation.ts"
import { memberRecordSchema, serviceRecordSchema, serviceUpdateSchema } from "../../model/services/service.ts"
import { SERVICES_MAX } from "../../model/services/settings.ts"
import {
  storedUsageSchema,
  tenantNameSchema,
  tenantRecordSchema,
  TENANTS_MAX,
  tenantSpecSchema,
} from "../../model/tenant.ts"
import { tunnelFactsSchema } from "../../model/tunnel/schemas.ts"
import { WORKLOAD_ALIASES_MAX } from "../../model/workload.ts"
import { JOIN_METHOD } from "../../transport/session/server-session.ts"
import { AUTHORITY_METHODS } from "../authority/methods.ts"
import { REGISTRY_METHODS } from "../registry/methods.ts"
import { pendingRequestsSchema, REQUEST_METHODS } from "../requests/methods.ts"
import * as schemas from "./schemas.ts"

/** The longest wait for other nodes to program a change. */
const PROGRAMMED_WAIT_MAX_MS = 60_000

/** The leader may wait this long for another instance of the node. */
const ANNOUNCE_MAX_MS = 4_000
/** The largest file takes seconds, and may wait for another one. */
const APPLY_MAX_MS = 60_000
/** The most services of a network, or registrations of a node, take a hundred commits or so. */
const REMOVAL_MAX_MS = 60_000
/** Each network of the tenant takes a commit or more. */
const TENANT_REMOVAL_MAX_MS = 120_000

const { idSchema: id, method, revisionSchema: revision, textSchema: text } = schemas
const nothing = z.null()
const waitMs = z.number().min(0).max(PROGRAMMED_WAIT_MAX_MS)
const revisionAnswer = z.object({ revision })
const serviceAnswer = z.object({ service: serviceRecordSchema, revision })
const tenantAnswer = z.object({ tenant: tenantRecordSchema, revision })
const { result, unreachable } = memberRecordSchema.shape
const memberReportSchema = z.strictObject({ serviceId: id, endpointId: id, result, unreachable })
const announcementSchema = z.strictObject({
  nodeId: id,
  /** 32 hexadecimal digits, random for each start of the daemon. */
  instance: z.string().regex(/^[0-9a-f]{32}$/),
  address: text,
  bootId: text,
})
const memberChangeMs = () => MEMBER_CHANGE_WAIT_MS

/** All writes answer with the revision that made them: wait for a replica to reach it before reading there. */
export const METHODS = {
  info: method({
    requires: "tenant",
    params: nothing,
    answer: schemas.clusterInfoSchema,
    decidedBy: "any",
    repeatable: true,
  }),
  /**
   * Errors: name_invalid, network_name_taken, subnet_invalid, subnet_overlap, gateway_invalid, ip_range_invalid,
   * vni_invalid, vni_taken, mtu_invalid, mtu_too_large, labels_invalid, driver_unknown, tenant_not_found, quota_exceeded.
   */
  createNetwork: method({
    requires: "admin",
    params: schemas.networkRequestSchema,
    answer: z.object({ network: networkRecordSchema, revision }),
    decidedBy: "leader",
  }),
  /**
   * Adds a network again that the cluster lost in a recovery or restore, with its id. Idempotent. Errors:
   * network_name_taken, vni_taken (conflict). Servers of version 0.1 do not know it.
   */
  restoreNetwork: method({
    requires: "admin",
    /** `tenant`: the network's, if the cluster has lost it too. */
    params: z.strictObject({ network: networkRecordSchema, tenant: tenantRecordSchema.optional() }),
    answer: revisionAnswer,
    decidedBy: "leader",
    repeatable: true,
  }),
  /** Needs the feature `rules`. Errors: network_not_found, network_not_closable, labels_invalid, nodes_too_old. */
  updateNetwork: method({
    requires: "admin",
    params: networkUpdateSchema.extend({ id }),
    answer: z.object({ network: networkRecordSchema, revision }),
    decidedBy: "leader",
    repeatable: true,
  }),
  /** Errors: network_not_found; network_in_use unless `force`, which removes its endpoints too. */
  removeNetwork: method({
    requires: "admin",
    params: z.strictObject({
      id,
      force: z.boolean(),
      /** A reservation of another node than this keeps the network too. Needs the feature `reservations`. */
      prune: z.strictObject({ exceptNode: id.nullable() }).optional(),
    }),
    answer: revisionAnswer,
    decidedBy: "leader",
    durationMs: ({ force }) => (force ? REMOVAL_MAX_MS : 0),
  }),
  /**
   * One transaction for all endpoints of the call: all or none is created. Errors: network_not_found, also for a tenant
   * that the node does not serve; name_taken, address_taken, address_invalid, addresses_exhausted, mac_taken,
   * port_taken, too_many_endpoints.
   */
  createEndpoints: method({
    requires: "member",
    params: z.array(schemas.endpointSpecSchema),
    answer: z.object({ endpoints: z.array(endpointRecordSchema), revision }),
    decidedBy: "leader",
    nodes: (specs) => specs.map(({ nodeId }) => nodeId),
  }),
  /** Errors: endpoint_not_found, mac_invalid, mac_taken, too_many_endpoints. */
  updateEndpoints: method({
    requires: "tenant",
    params: z.array(schemas.endpointUpdateSchema),
    answer: revisionAnswer,
    decidedBy: "leader",
    repeatable: true,
    endpoints: (updates) => updates.map((update) => update.id),
  }),
  /**
   * Gives an endpoint the name of its workload afterwards, and the workload's further names. Only called when every
   * node knows the feature `placed_endpoints`. Errors: endpoint_not_found, name_invalid, name_taken.
   */
  renameEndpoint: method({
    requires: "tenant",
    params: z.strictObject({
      id,
      workload: text,
      aliases: z.array(text).max(WORKLOAD_ALIASES_MAX + 1),
      moreAliases: moreAliasesSchema.optional(),
      ...labelsAndHealthSchema.shape,
      owner: endpointOwnerSchema.optional(),
    }),
    answer: revisionAnswer,
    decidedBy: "leader",
    repeatable: true,
    endpoints: (params) => [params.id],
  }),
  /** Idempotent: missing endpoints are ignored. */
  removeEndpoints: method({
    requires: "tenant",
    params: z.array(id),
    answer: revisionAnswer,
    decidedBy: "leader",
    repeatable: true,
    endpoints: (ids) => ids,
  }),
  /**
   * Takes endpoints from a failed node. This and the next call need the feature `takeovers`. Errors: endpoint_not_found,
   * node_not_failed, nodes_too_old, takeovers_exhausted.
   */
  freeEndpoints: method({
    requires: "tenant",
    params: z.strictObject({ ids: z.array(id).min(1).max(NETWORKS_PER_WORKLOAD_MAX), by: id }),
    answer: revisionAnswer,
    decidedBy: "leader",
    nodes: ({ by }) => [by],
  }),
  /** The node no longer sends for these endpoints, which were taken from it. Idempotent. */
  acknowledgeTakeovers: method({
    requires: "member",
    params: z.strictObject({ nodeId: id, ids: z.array(id).max(ENDPOINTS_PER_CALL_MAX) }),
    answer: revisionAnswer,
    decidedBy: "leader",
    repeatable: true,
    nodes: ({ nodeId }) => [nodeId],
  }),
  /**
   * Changes the reservations of a node. `refused`: those of `add` whose network is gone or of a tenant that the node
   * does not serve, or whose address another node has. With `list`, `stored` has the ids of all the node's.
   * This and the next call need the feature `reservations`.
   */
  reserveAddresses: method({
    requires: "member",
    params: z.strictObject({
      nodeId: id,
      add: z.array(reservationRecordSchema.omit({ nodeId: true })).max(RESERVATIONS_PER_CALL_MAX),
      remove: z.array(id).max(RESERVATIONS_PER_CALL_MAX),
      list: z.boolean(),
    }),
    answer: z.object({ refused: z.array(id), stored: z.array(id), revision }),
    decidedBy: "leader",
    repeatable: true,
    nodes: ({ nodeId }) => [nodeId],
  }),
  /** The reservations of stopped containers, of one network or all, by id. `next` is the `after` of the next page. */
  listReservations: method({
    requires: "tenant",
    params: z.strictObject({ networkId: id.nullable(), after: id.nullable() }),
    answer: z.object({ reservations: z.array(reservationRecordSchema), next: id.nullable() }),
    decidedBy: "leader",
    repeatable: true,
  }),
  /**
   * This and the next four calls need the feature `services`. Errors: network_not_found, service_name_taken,
   * service_invalid, selector_invalid, address_invalid, address_taken, addresses_exhausted, port_taken, nodes_too_old.
   */
  createService: method({
    requires: "tenant",
    params: serviceUpdateSchema.extend({ name: text, networkId: id, fromLabels: z.literal(true).optional() }),
    answer: serviceAnswer,
    decidedBy: "leader",
  }),
  /** Errors: service_not_found, and those of `createService`. */
  updateService: method({
    requires: "tenant",
    params: serviceUpdateSchema.extend({ id }),
    answer: serviceAnswer,
    decidedBy: "leader",
    repeatable: true,
  }),
  /** Errors: service_not_found. */
  removeService: method({
    requires: "admin",
    params: z.strictObject({ id }),
    answer: revisionAnswer,
    decidedBy: "leader",
  }),
  /** What has changed about members, each member once; a field that is left out stays. Former members are ignored. */
  reportChecks: method({
    requires: "tenant",
    params: z.array(memberReportSchema).max(ENDPOINTS_PER_CALL_MAX),
    answer: revisionAnswer,
    decidedBy: "leader",
    repeatable: true,
    endpoints: (reports) => reports.map(({ endpointId }) => endpointId),
  }),
  /** Errors: service_not_found, endpoint_not_found. */
  drainMember: method({
    requires: "admin",
    params: z.strictObject({ serviceId: id, endpointId: id, draining: z.boolean() }),
    answer: revisionAnswer,
    decidedBy: "leader",
    repeatable: true,
  }),
  /** Needs the feature `service_options`. Errors: node_not_found, not_member. */
  drainNode: method({
    requires: "admin",
    params: z.strictObject({ id, draining: z.boolean() }),
    answer: revisionAnswer,
    decidedBy: "leader",
    repeatable: true,
  }),
  /** Needs the feature `rules`. Errors: network_not_found, rule_invalid, selector_invalid, records_exhausted. */
  addRule: method({
    requires: "admin",
    params: ruleSpecSchema.omit({ network: true }).extend({ networkId: id }),
    answer: z.object({ rule: ruleRecordSchema, revision }),
    decidedBy: "leader",
    repeatable: true,
  }),
  /** Errors: rule_not_found. */
  removeRule: method({
    requires: "admin",
    params: z.strictObject({ id }),
    answer: revisionAnswer,
    decidedBy: "leader",
  }),
  /** Needs the feature `network_routes`. Errors: see `routing/routes.ts`. */
  addRoute: method({
    requires: "admin",
    params: routeSpecSchema.omit({ network: true }).extend({ networkId: id }),
    answer: z.object({ route: routeRecordSchema, revision }),
    decidedBy: "leader",
    repeatable: true,
  }),
  /** Errors: route_not_found. */
  removeRoute: method({
    requires: "admin",
    params: z.strictObject({ id }),
    answer: revisionAnswer,
    decidedBy: "leader",
  }),
  /** Needs the feature `rules`. The answer has the parameters of `awaitChange`. Errors: see `apply/apply.ts`. */
  applyFile: method({
    requires: "admin",
    params: applyRequestSchema.extend({
      tenant: tenantNameSchema.optional(),
      /** The caller is no administrator. Needs the feature `network_routes` on the servers. */
      isByTenant: z.boolean().optional(),
    }),
    answer: applyViewSchema.extend({
      networkIds: z.array(id).nullable(),
      serviceIds: z.array(id),
      stopsTraffic: z.boolean(),
      revision,
    }),
    decidedBy: "leader",
    durationMs: () => APPLY_MAX_MS,
  }),
  /**
   * As `awaitProgrammed`, with the caller, or with null for all nodes; also waits briefly for the first checks of the
   * services' members. `failed` names the nodes that are not waited for. Needs the feature `services`.
   */
  awaitChange: method({
    requires: "admin",
    params: z.strictObject({
      networkIds: z.array(id).max(NETWORKS_MAX).nullable(),
      /** Leaves out the limited nodes of other tenants. Needs the feature `tenants`. */
      tenant: z.string().optional(),
      serviceIds: z.array(id).max(SERVICES_MAX),
      revision,
      timeoutMs: waitMs,
    }),
    answer: z.object({ lagging: z.array(z.string()), failed: z.array(z.string()), revision }),
    decidedBy: "leader",
    repeatable: true,
    durationMs: ({ serviceIds, timeoutMs }) =>
      (serviceIds.length > 0 ? STAGE_WAIT_MS : 0) + FIRST_CHECKS_WAIT_MS + 2 * timeoutMs,
  }),
  /**
   * Resolves when every live node that has one of the networks has programmed `revision` into its kernel; `lagging`
   * names those that have not within `timeoutMs`.
   */
  awaitProgrammed: method({
    requires: "tenant",
    params: z.strictObject({
      networkIds: z.array(id).max(NETWORKS_MAX),
      revision,
      timeoutMs: waitMs,
      /** The node that need not be waited for. Left out: the one that makes the call. */
      asker: id.optional(),
    }),
    answer: z.object({ lagging: z.array(z.string()) }),
    decidedBy: "leader",
    repeatable: true,
    nodes: ({ asker }) => (asker === undefined ? [] : [asker]),
    durationMs: ({ timeoutMs }) => timeoutMs,
  }),
  /** The node has programmed everything up to `revision` into its kernel. */
  reportProgrammed: method({
    requires: "member",
    params: z.strictObject({ nodeId: id, revision }),
    answer: nothing,
    decidedBy: "any",
    repeatable: true,
    nodes: ({ nodeId }) => [nodeId],
  }),
  /** The reports that a server received, forwarded to the leader. */
  reportsProgrammed: method({
    requires: "server",
    params: z.strictObject({ reports: z.array(z.tuple([id, revision])).max(REPORTS_PER_CALL_MAX) }),
    answer: nothing,
    decidedBy: "leader",
  }),
  /**
   * Keeps the node alive for NODE_LEASE_TTL_MS. The answer has the requests of other nodes that it has not reported
   * on. Errors: node_not_found, not_member.
   */
  heartbeat: method({
    requires: "member",
    params: z.strictObject({ nodeId: id }),
    answer: pendingRequestsSchema,
    decidedBy: "leader",
    repeatable: true,
    nodes: ({ nodeId }) => [nodeId],
  }),
  /**
   * A heartbeat with the running instance of the daemon, in place of `heartbeat`, which nodes of version 0.1 use.
   * Refuses a machine that runs with a copy of the node's data while the original sends heartbeats. Errors:
   * node_not_found, not_member, node_running_elsewhere (conflict).
   */
  announceNode: method({
    requires: "member",
    params: announcementSchema,
    answer: pendingRequestsSchema,
    decidedBy: "leader",
    repeatable: true,
    nodes: ({ nodeId }) => [nodeId],
    durationMs: () => ANNOUNCE_MAX_MS,
  }),
  /**
   * The heartbeats that the server `via` has collected. Renews the leases of the nodes that need nothing else. `declined`
   * has the others, each of which needs `announceNode`. Needs the feature `big_cluster`.
   */
  announceNodes: method({
    requires: "server",
    params: z.strictObject({ via: id, announcements: z.array(announcementSchema).max(HEARTBEATS_PER_CALL_MAX) }),
    answer: z.object({ declined: z.array(id) }),
    decidedBy: "leader",
    repeatable: true,
  }),
  ...REQUEST_METHODS,
  ...REGISTRY_METHODS,
  ...AUTHORITY_METHODS,
  /** Errors: node_not_found, not_member (forbidden), address_taken, address_family. */
  updateNode: method({
    requires: "tenant",
    params: z.strictObject({ id, facts: schemas.nodeFactsSchema }),
    answer: revisionAnswer,
    decidedBy: "leader",
    repeatable: true,
    nodes: (params) => [params.id],
  }),
  /**
   * Limits a member to these tenants and removes what it has of others; with null, makes it an administrator. `by` is the
   * node that asks. Needs the feature `tenants`. Errors: see `nodes/node-access.ts`.
   */
  setNodeAccess: method({
    requires: "admin",
    params: z.strictObject({ id, tenants: z.array(text).min(1).max(NODE_TENANTS_MAX).nullable(), by: id }),
    answer: z.object({ removedEndpoints: z.int(), revision }),
    decidedBy: "leader",
    repeatable: true,
    nodes: ({ by }) => [by],
    durationMs: memberChangeMs,
  }),
  /**
   * Records the node's WireGuard keys, and the first time assigns its tunnel address; null removes both. This and the
   * next three calls belong to the feature `tunnel`. Errors: node_not_found, not_member, tunnel_key_taken.
   */
  updateTunnel: method({
    requires: "member",
    params: z.strictObject({ id, facts: tunnelFactsSchema.nullable() }),
    answer: revisionAnswer,
    decidedBy: "leader",
    repeatable: true,
    nodes: (params) => [params.id],
  }),
  /** Asks a node to change its key. Errors: node_not_found, not_member, tunnel_missing, rotation_refused. */
  requestKeyRotation: method({
    requires: "admin",
    params: z.strictObject({ id }),
    answer: revisionAnswer,
    decidedBy: "leader",
  }),
  /** A client may only switch it on. Errors: nodes_too_old. */
  setSecureByDefault: method({
    requires: "admin",
    params: z.strictObject({ enabled: z.boolean() }),
    answer: revisionAnswer,
    decidedBy: "leader",
    repeatable: true,
  }),
  /** The source address of the caller's connection, as the server sees it; null without a connection. */
  sourceAddress: method({
    requires: "member",
    params: nothing,
    answer: z.object({ address: z.string().nullable() }),
    decidedBy: "any",
    repeatable: true,
  }),
  /**
   * Ends a membership: a server leaves Raft first, then the node's endpoints are withdrawn. With `leave` the record
   * stays with state `left`; otherwise it is deleted and the node's certificate refused. Errors: node_not_found,
   * last_server, quorum_would_be_lost (conflict).
   */
  removeNode: method({
    requires: "tenant",
    params: z.strictObject({ id, leave: z.boolean() }),
    answer: revisionAnswer,
    decidedBy: "leader",
    nodes: (params) => (params.leave ? [params.id] : []),
    durationMs: () => MEMBER_CHANGE_WAIT_MS + REMOVAL_MAX_MS,
  }),
  /** The servers, as their leader sees them. */
  raft: method({ requires: "member", params: nothing, answer: raftViewSchema, decidedBy: "view", repeatable: true }),
  /**
   * Transfers leadership to a voter; null: to the most up-to-date one. Answers with the new leader's id.
   * Errors: node_not_found, not_a_voter (conflict), transfer_failed (unavailable).
   */
  transferLeader: method({
    requires: "admin",
    params: z.strictObject({ nodeId: id.nullable() }),
    answer: z.object({ leader: z.string() }),
    decidedBy: "leader",
    durationMs: memberChangeMs,
  }),
  /**
   * Removes a server from Raft and ends its membership as `removeNode` does. Also for a Raft member that has no node
   * record any more. Errors: node_not_found, not_a_server, last_server, quorum_would_be_lost (all conflict but the
   * first).
   */
  removeServer: method({
    requires: "admin",
    params: z.strictObject({ id }),
    answer: revisionAnswer,
    decidedBy: "leader",
    durationMs: memberChangeMs,
  }),
  /** This and the next two calls need the feature `tenants`. Errors: see `tenants/`. */
  createTenant: method({ requires: "admin", params: tenantSpecSchema, answer: tenantAnswer, decidedBy: "leader" }),
  updateTenant: method({
    requires: "admin",
    params: tenantSpecSchema,
    answer: tenantAnswer,
    decidedBy: "leader",
    repeatable: true,
  }),
  removeTenant: method({
    requires: "admin",
    /** `force` removes all that the tenant has, and needs the feature `tenant_limits`. */
    params: z.strictObject({ name: tenantNameSchema, force: z.boolean().optional() }),
    answer: revisionAnswer,
    decidedBy: "leader",
    durationMs: ({ force }) => (force ? TENANT_REMOVAL_MAX_MS : 0),
  }),
  /** The keys and sessions of tenants. Servers before 0.4.0 do not know it. */
  tenantUsage: method({
    requires: "tenant",
    params: z.strictObject({ names: z.array(tenantNameSchema).max(TENANTS_MAX) }),
    answer: z.array(storedUsageSchema.extend({ name: z.string() })),
    decidedBy: "any",
    repeatable: true,
  }),
  createToken: method({
    requires: "admin",
    params: schemas.tokenRequestSchema,
    answer: tokenCreatedSchema,
    decidedBy: "leader",
  }),
  listTokens: method({
    requires: "admin",
    params: nothing,
    answer: z.array(tokenViewSchema),
    decidedBy: "leader",
    repeatable: true,
  }),
  /** Errors: token_unknown (not_found). */
  removeToken: method({ requires: "admin", params: z.strictObject({ id }), answer: nothing, decidedBy: "leader" }),
  /**
   * What a valid token may do in the API, without using it up. A token with `access` is refused without `knowsAccess`:
   * an older node would go by its role. Errors: token_malformed, token_unknown, token_expired, token_role (forbidden).
   */
  checkToken: method({
    requires: "tenant",
    params: z.strictObject({ token: text, knowsAccess: z.literal(true).optional() }),
    answer: tokenViewSchema.pick({ role: true, access: true, tenant: true }).extend({ expires: z.string().optional() }),
    decidedBy: "leader",
    repeatable: true,
  }),
  /**
   * The only call that needs no certificate; only a server answers it. The same request again has the same answer.
   * Errors: token_*, name_taken (conflict), address_taken, address_family.
   */
  join: method({
    requires: "nothing",
    params: schemas.joinRequestSchema,
    answer: schemas.joinAnswerSchema,
    decidedBy: "leader",
    repeatable: true,
  }),
}

export type MethodName = keyof typeof METHODS
export type Params<N extends MethodName> = z.output<(typeof METHODS)[N]["params"]>
export type Answer<N extends MethodName> = z.output<(typeof METHODS)[N]["answer"]>

const PREFIX = "cluster/"
/** The stream of changes: a subscription. */
export const FOLLOW_METHOD = `${PREFIX}follow`

/** The name of a method on the wire. */
export function wireName(name: MethodName): string {
  return name === "join" ? JOIN_METHOD : `${PREFIX}${name}`
}

const BY_WIRE_NAME = new Map((Object.keys(METHODS) as MethodName[]).map((name) => [wireName(name), name]))

/** Undefined for a name that is not in the table. */
export function methodNamed(name: string): MethodName | undefined {
  return BY_WIRE_NAME.get(name)
}
