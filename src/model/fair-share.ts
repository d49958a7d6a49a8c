/** How tenants share a limit of the whole cluster, so that none can use it up for the others. */

/** The equal part of each tenant. `tenants` does not count `default`; without any, nothing is shared out. */
export function fairShare(limit: number, tenants: number): number {
  return tenants === 0 ? 0 : Math.floor(limit / (tenants + 1))
}

/**
 * Whether the cluster may have `total` objects, of which a tenant has `own`. Below the limit any tenant may add one, and
 * beyond it one that stays within its share. New tenants add shares, so twice the limit is the end for all.
 */
export function isWithinShare(counts: { total: number; limit: number; own: () => number; share: number }): boolean {
  const { total, limit, own, share } = counts
  return total <= limit || (total <= 2 * limit && own() <= share)
}
