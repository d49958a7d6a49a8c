/** The calls that read the history: rows of `METHODS`. */
import * as z from "zod"
import { historyViewSchema, pointSchema } from "../../model/history/change.ts"
import { method, textSchema as text } from "../rpc/schemas.ts"

/**
 * The time limit of a read of the history. It allows for the largest history, or all networks of a tenant, being read
 * in time slices.
 */
const READ_MAX_MS = 30_000

/** True if the caller is an administrator, which may also read the changes of removed tenants. */
const isAdministrator = z.boolean()

export const HISTORY_METHODS = {
  /**
   * Lists the changes and gaps of one tenant or of all tenants. Errors: tenant_not_found, network_not_found,
   * history_too_long.
   */
  listHistory: method({
    requires: "tenant",
    params: z.strictObject({
      /** A tenant's name, or ALL_TENANTS. */
      tenant: text,
      isAdministrator,
      network: text.optional(),
      since: z.iso.datetime({ offset: true }).optional(),
    }),
    answer: historyViewSchema,
    decidedBy: "any",
    repeatable: true,
    durationMs: () => READ_MAX_MS,
  }),
  /**
   * Returns the entries of the export file as of `at`, sorted by name. If `networks` is omitted, all networks are
   * included. Errors: tenant_not_found, network_not_found, change_not_found, history_missing.
   */
  exportAt: method({
    requires: "tenant",
    params: z.strictObject({ tenant: text, isAdministrator, at: pointSchema, networks: z.array(text).optional() }),
    answer: z.object({ networks: z.array(z.tuple([z.string(), z.record(z.string(), z.unknown())])) }),
    decidedBy: "any",
    repeatable: true,
    durationMs: () => READ_MAX_MS,
  }),
}

/** The calls whose parameters have `authorField`, each with the command that the history names for it. */
export const RECORDED_CALLS = {
  createNetwork: "network create",
  restoreNetwork: "network restore",
  updateNetwork: "network update",
  removeNetwork: "network rm",
  createService: "service create",
  updateService: "service update",
  removeService: "service rm",
  addRule: "rule add",
  removeRule: "rule rm",
  addRoute: "route add",
  removeRoute: "route rm",
  addName: "name add",
  removeName: "name rm",
  applyFile: "apply",
  removeTenant: "tenant rm",
} as const
export type RecordedCall = keyof typeof RECORDED_CALLS

export function isRecordedCall(name: string): name is RecordedCall {
  return Object.hasOwn(RECORDED_CALLS, name)
}
