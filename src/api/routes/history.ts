/**
 * `/api/v1/history` lists the changes of networks and their rules, routes and services. `/api/v1/export` returns these
 * objects as a file for `ovl apply`, as they are now or were at an earlier time.
 */
import * as z from "zod"
import type { LocalNode } from "../../agent/node-api.ts"
import { OvlError } from "../../base/errors.ts"
import { exportedEntries } from "../../cluster/apply/export.ts"
import { fileObjects, withProxyLabelsOff } from "../../model/file/export.ts"
import { clusterFileSchema } from "../../model/file/schema.ts"
import { historyViewSchema } from "../../model/history/change.ts"
import { ALL_TENANTS } from "../../model/tenants/tenant.ts"
import { longJsonResponse } from "../render-json.ts"
import { type ApiRoute, route } from "../route.ts"

const timeSchema = z.iso.datetime({ offset: true })
const CHANGE_NUMBER = /^\d{1,15}$/

export const historyRoutes: ApiRoute[] = [
  route({
    method: "GET",
    path: "/api/v1/export",
    operationId: "exportFile",
    summary:
      "All networks, or those in network (separated by commas), with their rules, routes and services, as a file for apply; with at, as they were at that time, or just before the change with that number",
    requirement: "read",
    query: z.strictObject({
      network: z.string().min(1).optional(),
      at: z.union([z.string().regex(CHANGE_NUMBER), timeSchema]).optional(),
    }),
    answer: { status: 200, schema: clusterFileSchema },
    isCostly: true,
    readsRemovedTenant: ({ at }) => at !== undefined,
    async handle({ node, caller, tenant, query: { network, at } }) {
      const networks = network?.split(",")
      if (at === undefined) return fileResponse(await presentEntries(node, networks))
      const past = node.cluster.exportAt({
        tenant: tenant === ALL_TENANTS ? node.clusterState.tenant : tenant,
        isAdministrator: caller.tenants === null,
        at: CHANGE_NUMBER.test(at) ? Number(at) : at,
        networks,
      })
      return fileResponse((await past).networks)
    },
  }),
  route({
    method: "GET",
    path: "/api/v1/history",
    operationId: "listHistory",
    summary: "The changes of all networks or of one, with their rules, routes and services, oldest first",
    requirement: "read",
    query: z.strictObject({ network: z.string().min(1).optional(), since: timeSchema.optional() }),
    answer: { status: 200, schema: historyViewSchema },
    isCostly: true,
    readsRemovedTenant: () => true,
    async handle({ node, caller, tenant, query }) {
      const listing = node.cluster.listHistory({ tenant, isAdministrator: caller.tenants === null, ...query })
      return longJsonResponse(await listing, 1)
    },
  }),
]

/**
 * Returns the export's entries for the referenced networks, or for all networks, in their current state. Errors:
 * network_not_found, no_leader.
 */
async function presentEntries(node: LocalNode, references: string[] | undefined) {
  if (!(await node.catchUp())) {
    const message = "export: no leader answers, so this node may lack recent changes"
    throw new OvlError("no_leader", message, { hint: "see `ovl status`, then try again" })
  }
  const clusterState = node.clusterState.of(node.clusterState.tenant)
  const names = references?.map((reference) => clusterState.get("networks", reference).name)
  return exportedEntries(withProxyLabelsOff(clusterState, fileObjects(clusterState)), names)
}

function fileResponse(entries: [string, unknown][]): Promise<Response> {
  return longJsonResponse({ networks: new Map(entries) }, 1)
}
