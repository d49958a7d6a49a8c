/** Keeps the requests of one tenant from delaying those of others. In a cluster without tenants, nothing waits here. */
import type { LocalNode } from "../agent/node-api.ts"
import { OvlError } from "../base/errors.ts"
import { ADMINISTRATORS, Shares } from "../base/shares.ts"
import { takeSliceOf } from "../linux/slices.ts"
import type { Caller } from "./access.ts"

/** Tenants' writes of keys and sessions that are under way, far below what the store queues for the disk. */
const WRITES_MAX = 512
/** A write counts once more for each time that its body has this size. */
const WRITE_UNIT_BYTES = 32_768
/** Tenants' changes by ovl's own routes. They queue for the same locks as those of others. */
const CHANGES_MAX = 64
/** Tenants' answers that are computed in slices, each of which takes turns with the daemon's own work. */
const COMPUTATIONS_MAX = 8
/** Requests of one tenant that wait for one of these. */
const WAITING_MAX = 100_000

export interface Requester {
  node: Pick<LocalNode, "catalog">
  caller: Pick<Caller, "tenants">
}

/** Several tenants are those of a limited node. */
export function shareOf({ tenants }: Pick<Caller, "tenants">): string {
  return tenants === null ? ADMINISTRATORS : tenants.join() || "-"
}

/** Await it before work that may take a millisecond, and again after each wait that many requests leave together. */
export function fairTurn({ node, caller }: Requester): Promise<void> | undefined {
  return hasTenants(node) ? takeSliceOf(shareOf(caller)) : undefined
}

function hasTenants({ catalog }: Requester["node"]): boolean {
  return catalog.records("tenants").size > 0
}

/** Beyond its share, a tenant's request waits. Administrators never do. Errors: cluster_busy (unavailable). */
export class TenantQueues {
  readonly #writes = new Shares(WRITES_MAX)
  readonly #changes = new Shares(CHANGES_MAX)
  readonly #computations = new Shares(COMPUTATIONS_MAX)

  write<T>(requester: Requester, bytes: number, work: () => T | Promise<T>): T | Promise<T> {
    return limited(this.#writes, requester, 1 + Math.floor(bytes / WRITE_UNIT_BYTES), work)
  }

  change<T>(requester: Requester, work: () => Promise<T>): T | Promise<T> {
    return limited(this.#changes, requester, 1, work)
  }

  compute<T>(requester: Requester, work: () => Promise<T>): T | Promise<T> {
    return limited(this.#computations, requester, 1, work)
  }
}

function limited<T>(shares: Shares, requester: Requester, amount: number, work: () => T | Promise<T>): T | Promise<T> {
  if (requester.caller.tenants === null || !hasTenants(requester.node)) return work()
  const share = shareOf(requester.caller)
  if (shares.waiting(share) >= WAITING_MAX)
    throw new OvlError("cluster_busy", `tenant ${share}: ${WAITING_MAX} requests are waiting already`, {
      hint: "try again in a moment",
    })
  return shares.acquire(share, amount).then((release) => takeSliceOf(share).then(work).finally(release))
}
