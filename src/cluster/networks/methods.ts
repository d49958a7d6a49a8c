/** The calls that create, change and remove networks: rows of `METHODS`. */
import * as z from "zod"
import { networkRecordSchema, networkUpdateSchema } from "../../model/networks/network.ts"
import { warningsField } from "../../model/nodes/node.ts"
import { tenantRecordSchema } from "../../model/tenants/tenant.ts"
import {
  authorField,
  idSchema as id,
  method,
  REMOVAL_MAX_MS,
  revisionAnswer,
  revisionSchema as revision,
  networkRequestSchema,
} from "../rpc/schemas.ts"

export const NETWORK_METHODS = {
  /**
   * Creates a network. Errors: name_invalid, network_name_taken, subnet_invalid, subnet_overlap, gateway_invalid,
   * ip_range_invalid, vni_invalid, vni_taken, mtu_invalid, mtu_too_large, labels_invalid, driver_unknown,
   * tenant_not_found, quota_exceeded.
   */
  createNetwork: method({
    requires: "admin",
    params: networkRequestSchema.extend(authorField),
    answer: z.object({ network: networkRecordSchema, revision, ...warningsField }),
  }),
  /** Chooses a subnet for the tenant `default`, and reserves nothing. Errors: subnets_exhausted. */
  chooseSubnet: method({
    requires: "admin",
    params: z.strictObject({ family: z.literal([4, 6]), prefix: z.int().min(0).max(128), from: z.int() }),
    answer: z.object({ subnet: z.string(), isInUse: z.boolean() }),
    repeatable: true,
  }),
  /**
   * Adds a network again, with its id, after the cluster has lost it in a recovery or restore. Idempotent. Errors:
   * network_name_taken, vni_taken (conflict).
   */
  restoreNetwork: method({
    requires: "admin",
    /** `tenant` is the record of the network's tenant, and is given if the cluster has lost the tenant too. */
    params: z.strictObject({ network: networkRecordSchema, tenant: tenantRecordSchema.optional(), ...authorField }),
    answer: revisionAnswer,
    repeatable: true,
  }),
  /**
   * Changes a network's settings. Errors: network_not_found, network_not_closable, network_stays_secure,
   * labels_invalid.
   */
  updateNetwork: method({
    requires: "admin",
    params: networkUpdateSchema.extend({ id, ...authorField }),
    answer: z.object({ network: networkRecordSchema, revision }),
    repeatable: true,
  }),
  /**
   * Removes a network, and with `force` its endpoints too. Errors: network_not_found; network_in_use unless `force` is
   * set.
   */
  removeNetwork: method({
    requires: "admin",
    params: z.strictObject({
      id,
      force: z.boolean(),
      /** If `prune` is set, a reservation of any node but `exceptNode` also prevents the removal. */
      prune: z.strictObject({ exceptNode: id.nullable() }).optional(),
      ...authorField,
    }),
    /** `undo` is the command that brings the network back, if the history has the removal. */
    answer: revisionAnswer.extend({ undo: z.string().optional() }),
    durationMs: ({ force }) => (force ? REMOVAL_MAX_MS : 0),
  }),
  /** Returns the settings that Docker's next network of this name would inherit. */
  keptSettings: method({
    requires: "admin",
    params: networkRecordSchema.pick({ name: true, tenant: true }).strict(),
    answer: z.object({ settings: networkUpdateSchema.nullable() }),
    repeatable: true,
  }),
  /** Drops the settings that Docker's next network of this name would inherit. */
  forgetSettings: method({
    requires: "admin",
    params: networkRecordSchema.pick({ name: true, tenant: true }).strict(),
    answer: z.object({ settings: z.object({ secure: z.boolean().optional() }).nullable() }),
  }),
}
