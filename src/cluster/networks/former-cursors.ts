/**
 * Carries the address cursor of a network that was removed with `force` over to the network that an undo brings back.
 * The network's workloads return one by one. With a new cursor, the first other endpoint, such as the router of a
 * route, would get an address that one of these workloads had.
 */
import { NEW_CURSOR, type NetworkCursor, releaseAll } from "../../model/addresses/ipam.ts"
import { bareAddressesOf, type EndpointRecord } from "../../model/endpoints/endpoint.ts"
import { addressCursorKey, FORMER_CURSORS_PREFIX } from "../../model/store/keys.ts"
import type { NetworkRecord } from "../../model/networks/network.ts"
import type { Operation } from "../../store/store.ts"
import type { Records } from "../draft.ts"
import { entriesWithPrefix, put, read, remove } from "../records.ts"

/** The cursors of this many removed networks are kept, and the oldest is dropped first. */
export const FORMER_CURSORS_MAX = 64

interface FormerCursor {
  /** A network inherits the cursor only if it has the same fingerprint, since a cursor consists of offsets in its pools. */
  fingerprint: string
  cursor: NetworkCursor
}

const formerCursorKey = ({ vni }: NetworkRecord) => FORMER_CURSORS_PREFIX + vni

function fingerprintOf({ tenant, name, subnets, ipRange }: NetworkRecord): string {
  const pools = subnets.map(({ subnet, gateway }) => [subnet, gateway])
  return Bun.hash.xxHash64(JSON.stringify([tenant, name, pools, ipRange])).toString(16)
}

/**
 * Returns the operations that save a network's address cursor, for the commit that removes the network and its last
 * `endpoints`. That commit must compare NETWORKS_CURSOR_KEY.
 */
export function rememberCursor(store: Records, network: NetworkRecord, endpoints: EndpointRecord[]): Operation[] {
  const stored = read<NetworkCursor>(store, addressCursorKey(network.id)) ?? NEW_CURSOR
  const cursor = releaseAll(network, stored, endpoints.flatMap(bareAddressesOf))
  if (Bun.deepEquals(cursor, NEW_CURSOR)) return []
  const key = formerCursorKey(network)
  const dropped = [...entriesWithPrefix(store, FORMER_CURSORS_PREFIX)]
    .filter((entry) => entry.key !== key)
    .sort((a, b) => b.modRevision - a.modRevision)
    .slice(FORMER_CURSORS_MAX - 1)
  const former: FormerCursor = { fingerprint: fingerprintOf(network), cursor }
  return [...dropped.map((entry) => remove(entry.key)), put(key, former)]
}

/**
 * Returns the operations that write a new network's address cursor. The network inherits the cursor of a removed
 * network with the same VNI, name and subnets, and otherwise gets a new cursor.
 */
export function startCursor(store: Records, network: NetworkRecord): Operation[] {
  const former = read<FormerCursor>(store, formerCursorKey(network))
  const cursor = former?.fingerprint === fingerprintOf(network) ? former.cursor : NEW_CURSOR
  return [put(addressCursorKey(network.id), cursor), ...(former ? [remove(formerCursorKey(network))] : [])]
}
