/**
 * `/api/v1/backup`: everything that a new server needs, as one stream of a single revision. It contains the private key
 * of the cluster's authority. The caller encrypts it, so that no passphrase is transmitted.
 */
import * as z from "zod"
import type { LocalNode } from "../../agent/node-api.ts"
import { BACKUP_SCOPE } from "../../backup/contents.ts"
import { OvlError } from "../../base/errors.ts"
import { isLeftOut } from "../../cluster/authority/node-keys.ts"
import { refuseDuringRotation } from "../../cluster/authority/rotation-guard.ts"
import { readRecord } from "../../cluster/records.ts"
import type { Store } from "../../store/store.ts"
import { bodyOnDemand } from "../body.ts"
import { forward } from "../forward.ts"
import { flagSchema, type Route, type RouteRequest } from "../route.ts"
import { readInput } from "../route-input.ts"
import { requireWholeCluster } from "../tenant-scope.ts"

/** Other parameters and other values are ignored: a backup without `stale` is the safe one. */
const querySchema = z.object({ stale: flagSchema.catch(false) })

export const backupRoutes: Route[] = [
  {
    method: "GET",
    path: "/api/v1/backup",
    operationId: "saveBackup",
    summary: "The whole cluster at one revision, with its private key: encrypt it before it is stored",
    requirement: "full",
    query: z.object({ stale: flagSchema }),
    answer: { status: 200, type: "application/octet-stream" },
    change: "backup save",
    servedToClients: true,
    async handle({ nodeApi: { node, staleBackupNeedsSocket }, request, bindings, caller, audit }) {
      const rules = { query: querySchema, bodyMaxBytes: 0, mayChange: true }
      const { query, tenant } = await readInput(rules, request, bindings.target)
      requireWholeCluster(node, tenant, "backup save")
      const isStale = query.stale === true
      if (isStale) audit.object = "--stale"
      // Also for a request that a client forwards: this server may not know that the client was removed.
      if (isStale && staleBackupNeedsSocket && bindings.listener.kind !== "unix") throw staleRefused(node)
      bindings.disableIdleTimeout()
      return node.store ? save(node.store, node.id, isStale) : askServer(node, { request, bindings, caller })
    },
  },
]

function staleRefused({ name }: LocalNode): OvlError {
  return new OvlError("socket_only", `not permitted: ${name} saves a backup with --stale only through its own socket`, {
    hint: "it runs with --stale-backup socket; leave --stale out, or run the command on a server",
  })
}

function askServer(
  node: LocalNode,
  { request, bindings, caller }: Pick<RouteRequest, "request" | "bindings" | "caller">,
) {
  const { headers, signal } = request
  return forward(node, { caller, method: "GET", target: bindings.target, headers, body: new Uint8Array(), signal })
}

/** Errors: `no_leader` (unavailable), `store_busy` where too many backups are being read. */
async function save(store: Store, nodeId: string, isStale: boolean): Promise<Response> {
  if (!isStale) await store.barrier()
  refuseDuringRotation(store, "save a backup")
  // On etcd its copy may have the new key, while it still trusts the old one.
  const self = readRecord(store, "nodes", nodeId)
  if (self && isLeftOut(store, self))
    throw new OvlError("certificate_refused", `cannot save a backup: the authority was replaced without ${self.name}`, {
      hint: "save it on another server",
    })
  const { chunks } = store.exportSnapshot(BACKUP_SCOPE)
  return new Response(bodyOnDemand(chunks), { headers: { "Content-Type": "application/octet-stream" } })
}
