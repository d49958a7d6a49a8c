/** The calls of Consul's service registry: rows of `METHODS`. They belong to the feature `registry`. */
import * as z from "zod"
import { entriesChangeSchema } from "./entries.ts"
import { checkSpecSchema, externalRecordSchema, instanceRecordSchema } from "../../model/registry/records.ts"
import { idSchema, method, revisionSchema, textSchema } from "../rpc/schemas.ts"

const revisionAnswer = z.object({ revision: revisionSchema })
/** Names the state of a member's entries. Empty before its first change. */
const version = z.string().max(64)

const listEntries = method({
  requires: "tenant",
  params: z.strictObject({ nodeId: idSchema, after: z.string().nullable() }),
  answer: z.object({ page: entriesChangeSchema, version, next: z.string().nullable() }),
  decidedBy: "leader",
  repeatable: true,
  nodes: ({ nodeId }) => [nodeId],
})

export const REGISTRY_METHODS = {
  /** A page of a member's entries. `next` is the `after` of the next page. */
  listEntries,
  /** The same from the asked server's own state, which needs no leader and may be behind. */
  listStaleEntries: method({ ...listEntries, decidedBy: "any" }),
  /**
   * Takes a member's entries from the version `from` to `to`, in one commit; does nothing if they have `to` already.
   * Errors: registry_outdated, registry_full, nodes_too_old, not_member.
   */
  changeEntries: method({
    requires: "tenant",
    params: z.strictObject({ nodeId: idSchema, from: version, to: version, change: entriesChangeSchema }),
    answer: revisionAnswer,
    decidedBy: "leader",
    repeatable: true,
    nodes: ({ nodeId }) => [nodeId],
  }),
  /** Errors: registration_invalid, registration_not_found, registry_full, nodes_too_old. */
  registerExternal: method({
    requires: "tenant",
    params: z.strictObject({
      node: externalRecordSchema.shape.node,
      /** An existing node stays as it is. */
      keepsNode: z.boolean(),
      service: instanceRecordSchema.shape.service.nullable(),
      checks: z.array(checkSpecSchema),
    }),
    answer: revisionAnswer,
    decidedBy: "leader",
    repeatable: true,
  }),
  /** Without an ID, removes the node with all its entries. Errors: registration_invalid. */
  deregisterExternal: method({
    requires: "tenant",
    params: z.strictObject({ name: textSchema, serviceId: textSchema, checkId: textSchema }),
    answer: revisionAnswer,
    decidedBy: "leader",
    repeatable: true,
  }),
}
