/** The calls of Consul's service registry: rows of `METHODS`. */
import * as z from "zod"
import { entriesChangeSchema } from "./entries.ts"
import { checkSpecSchema, externalRecordSchema, instanceRecordSchema } from "../../model/registry/records.ts"
import { idSchema, method, revisionAnswer, textSchema } from "../rpc/schemas.ts"

/** Identifies the state of a node's registry entries. It is empty before the node's first change. */
const version = z.string().max(64)

const listEntries = method({
  requires: "tenant",
  params: z.strictObject({ nodeId: idSchema, after: z.string().nullable() }),
  answer: z.object({ page: entriesChangeSchema, version, next: z.string().nullable() }),
  repeatable: true,
  nodes: ({ nodeId }) => [nodeId],
})

export const REGISTRY_METHODS = {
  /** Returns a page of a node's registry entries. `next` is the `after` of the next page. */
  listEntries,
  /** Works like `listEntries`, but reads the called server's own store, which needs no leader and may be behind. */
  listStaleEntries: method({ ...listEntries, decidedBy: "any" }),
  /**
   * Changes a node's registry entries from the version `from` to the version `to`, in one commit. Does nothing if they
   * are at `to` already. Errors: registry_outdated, registry_full, not_member.
   */
  changeEntries: method({
    requires: "tenant",
    params: z.strictObject({ nodeId: idSchema, from: version, to: version, change: entriesChangeSchema }),
    answer: revisionAnswer,
    repeatable: true,
    nodes: ({ nodeId }) => [nodeId],
  }),
  /**
   * Registers an external node of Consul's catalog, with an instance and checks. Errors: registration_invalid,
   * registration_not_found, registry_full.
   */
  registerExternal: method({
    requires: "tenant",
    params: z.strictObject({
      node: externalRecordSchema.shape.node,
      /** If true, the record of an existing external node is not updated. */
      keepsNode: z.boolean(),
      service: instanceRecordSchema.shape.service.nullable(),
      checks: z.array(checkSpecSchema),
    }),
    answer: revisionAnswer,
    repeatable: true,
  }),
  /**
   * Removes an instance or a check of an external node. If both IDs are empty, removes the node with all its entries.
   * Errors: registration_invalid.
   */
  deregisterExternal: method({
    requires: "tenant",
    params: z.strictObject({ name: textSchema, serviceId: textSchema, checkId: textSchema }),
    answer: revisionAnswer,
    repeatable: true,
  }),
}
