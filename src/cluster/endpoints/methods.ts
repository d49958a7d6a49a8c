/** The calls for endpoints, their takeover and reserved addresses: rows of `METHODS`. */
import * as z from "zod"
import { ENDPOINTS_PER_CALL_MAX, NETWORKS_PER_WORKLOAD_MAX } from "../../base/limits.ts"
import {
  endpointOwnerSchema,
  endpointRecordSchema,
  labelsAndHealthSchema,
  moreAliasesSchema,
} from "../../model/endpoints/endpoint.ts"
import { RESERVATIONS_PER_CALL_MAX, reservationRecordSchema } from "../../model/endpoints/reservation.ts"
import { WORKLOAD_ALIASES_MAX } from "../../model/workloads/workload.ts"
import {
  idSchema as id,
  method,
  revisionAnswer,
  revisionSchema as revision,
  textSchema as text,
  endpointSpecSchema,
  endpointUpdateSchema,
} from "../rpc/schemas.ts"
import { shareSchema } from "../../model/nodes/stock.ts"

export const ENDPOINT_METHODS = {
  /**
   * Creates endpoints in one transaction: all of them or none. Errors: network_not_found, also for a tenant that the
   * node does not serve; name_taken, address_taken, address_invalid, addresses_exhausted, mac_taken, port_taken,
   * too_many_endpoints.
   */
  createEndpoints: method({
    requires: "node",
    params: z.array(endpointSpecSchema),
    answer: z.object({ endpoints: z.array(endpointRecordSchema), revision }),
    nodes: (specs) => specs.map(({ nodeId }) => nodeId),
  }),
  /**
   * Fails as `createEndpoints` would after the removal of the endpoints that these workloads have on their nodes. It
   * changes nothing.
   */
  checkReplacement: method({
    requires: "node",
    params: z.array(endpointSpecSchema),
    answer: revisionAnswer,
    repeatable: true,
    nodes: (specs) => specs.map(({ nodeId }) => nodeId),
  }),
  /**
   * Updates endpoints; omitted fields keep their values. Errors: endpoint_not_found, mac_invalid, mac_taken,
   * too_many_endpoints.
   */
  updateEndpoints: method({
    requires: "tenant",
    params: z.array(endpointUpdateSchema),
    answer: revisionAnswer,
    repeatable: true,
    endpoints: (updates) => updates.map((update) => update.id),
  }),
  /**
   * Renames an existing endpoint after its workload, and sets the workload's aliases. Errors: endpoint_not_found,
   * name_invalid, name_taken.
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
    repeatable: true,
    endpoints: (params) => [params.id],
  }),
  /** Removes endpoints. The call is idempotent: missing endpoints are ignored. */
  removeEndpoints: method({
    requires: "tenant",
    params: z.array(id),
    answer: revisionAnswer,
    repeatable: true,
    endpoints: (ids) => ids,
  }),
  /** Takes endpoints away from a failed node. Errors: endpoint_not_found, node_not_failed, takeovers_exhausted. */
  freeEndpoints: method({
    requires: "tenant",
    params: z.strictObject({ ids: z.array(id).min(1).max(NETWORKS_PER_WORKLOAD_MAX), by: id }),
    answer: revisionAnswer,
    nodes: ({ by }) => [by],
  }),
  /**
   * Confirms that the node no longer sends frames for these endpoints, which were taken from it while it was down.
   * Idempotent.
   */
  acknowledgeTakeovers: method({
    requires: "node",
    params: z.strictObject({ nodeId: id, ids: z.array(id).max(ENDPOINTS_PER_CALL_MAX) }),
    answer: revisionAnswer,
    repeatable: true,
    nodes: ({ nodeId }) => [nodeId],
  }),
  /**
   * Changes the address reservations of a node. `refused` has the ids from `add` whose network is gone or belongs to a
   * tenant that the node does not serve, or whose address another node has. If `list` is set, `stored` has the ids of
   * all the node's reservations.
   */
  reserveAddresses: method({
    requires: "node",
    params: z.strictObject({
      nodeId: id,
      add: z.array(reservationRecordSchema.omit({ nodeId: true })).max(RESERVATIONS_PER_CALL_MAX),
      remove: z.array(id).max(RESERVATIONS_PER_CALL_MAX),
      list: z.boolean(),
    }),
    answer: z.object({ refused: z.array(id), stored: z.array(id), revision }),
    repeatable: true,
    nodes: ({ nodeId }) => [nodeId],
  }),
  /**
   * Replaces the node's share of addresses, unless its record has another `serial` or another node may have a part of
   * the share. See `isGrantable` for `isHeld`.
   */
  claimShare: method({
    requires: "node",
    params: z.strictObject({ id, serial: z.int(), share: shareSchema.nullable(), isHeld: z.boolean() }),
    answer: z.object({ isGranted: z.boolean(), revision }),
    nodes: (params) => [params.id],
  }),
  /**
   * Lists the reservations of stopped containers, on one network or on all, sorted by id. `next` is the `after` of the
   * next page.
   */
  listReservations: method({
    requires: "tenant",
    params: z.strictObject({ networkId: id.nullable(), after: id.nullable() }),
    answer: z.object({ reservations: z.array(reservationRecordSchema), next: id.nullable() }),
    repeatable: true,
  }),
}
