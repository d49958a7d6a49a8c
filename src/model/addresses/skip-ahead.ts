/** Advances a restored network's address cursors past the addresses that were probably assigned after the backup. */
import { addressPools, cursorOf, type NetworkCursor, type PoolSource, withCursor } from "./ipam.ts"

/**
 * Addresses are assigned in order, so those that were assigned after the cursor was stored follow it. The next one is
 * taken from the opposite half of each subnet.
 */
export function skipAhead(network: PoolSource, cursors: NetworkCursor): NetworkCursor {
  return addressPools(network).reduce((before, pool) => {
    const { first, last } = pool.interval
    const size = last - first + 1
    const cursor = cursorOf(before, pool)
    const from = cursor.last ?? first
    const ahead = first + ((from - first + Math.floor(size / 2)) % size)
    return withCursor(before, pool, { ...cursor, last: ahead })
  }, cursors)
}
