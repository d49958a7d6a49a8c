/** The history of one tenant at one revision, as far as a caller may read it. */
import { fileRecords } from "../../model/file/export.ts"
import { notFound } from "../../model/lookup.ts"
import { type ClusterContext, timestamp } from "../context.ts"
import { emptyHead, type Gap, type StoredChange, storedChanges, storedHead, tenantCreated } from "./change-log.ts"
import { digestWith, type GapDetector, openGap } from "./gaps.ts"

export interface TenantHistory {
  tenant: string
  /** The creation time of the existing tenant of this name, or undefined if the tenant has been removed. */
  created: string | undefined
  /** The earliest time that `changes` reach back to. */
  begins: string
  /** The changes, oldest first, with consecutive numbers. */
  changes: StoredChange[]
  /** The number of the newest change, or 0 if there is no change. */
  last: number
  /** The gap after the newest change. */
  gap: Gap | undefined
}

export interface HistoryScope {
  tenant: string
  /**
   * Which changes of removed tenants of this name are included: `none`, `all`, or `latest`. `latest` includes the
   * changes of the tenant that was removed last, as long as no new tenant has taken the name.
   */
  removed: "none" | "latest" | "all"
}

/**
 * Returns a tenant's history. The store and the cluster state are both read before the first `await`, so they agree.
 * Errors: tenant_not_found.
 */
export async function tenantHistory(
  { store, clusterState, clock }: ClusterContext,
  gaps: GapDetector,
  { tenant, removed }: HistoryScope,
): Promise<TenantHistory> {
  const created = tenantCreated(store, tenant)
  const head = storedHead(store, tenant) ?? (created === undefined ? undefined : emptyHead(tenant, created))
  if (!head || (created === undefined && removed === "none")) throw notFound("tenant", tenant)
  const all = storedChanges(store, head)
  const owner = created ?? all.at(-1)?.tenantCreated ?? head.begins
  const changes = removed === "all" ? all : all.filter((change) => change.tenantCreated === owner)
  const begins = removed === "all" || head.begins > owner ? head.begins : owner
  const sentinel = gaps.sentinel()
  const now = timestamp(clock)
  const digest = await digestWith("0", created === undefined ? [] : fileRecords(clusterState().of(tenant)))
  const gap = openGap(head, sentinel, digest, now)
  return { tenant: created === undefined ? head.tenant : tenant, created, begins, changes, last: head.last, gap }
}
