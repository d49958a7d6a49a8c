/**
 * Remembers the addresses of removed guests (virtual machines behind a tap device) and of removed workloads of
 * `ovl run`, with their MACs. An endpoint of the same kind and name, on any node, gets the values that are
 * still free; nothing is reserved.
 */
import { familyOf } from "../../model/addresses/ip.ts"
import { macOfAddress } from "../../model/addresses/mac.ts"
import { bareAddressesOf, type EndpointRecord } from "../../model/endpoints/endpoint.ts"
import { isGuest } from "../../model/endpoints/endpoint-kind.ts"
import * as keys from "../../model/store/keys.ts"
import { foldName } from "../../model/names.ts"
import { isGeneratedName } from "../../model/workloads/workload-name.ts"
import type { Operation } from "../../store/store.ts"
import type { EndpointSpec } from "../cluster.ts"
import { put, read } from "../records.ts"
import type { Records } from "../draft.ts"

/**
 * How many removed endpoints each list of a network has; the oldest are forgotten. The number equals that of the
 * released addresses that the allocator reuses last.
 */
export const FORMER_ENDPOINTS_MAX = 256

/** A removed endpoint. The record is stored, so its field names must not change. */
export interface FormerEndpoint {
  name: string
  addresses: string[]
  /** The MAC, or null if it is derived from the IPv4 address. */
  mac: string | null
}

/** Returns the key of the list that remembers such an endpoint, or null if it is not remembered. */
export function formerListKey(endpoint: EndpointRecord | EndpointSpec): string | null {
  if (isGuest(endpoint)) return keys.formerGuestsKey(endpoint.networkId)
  // A generated name does not come back, and would only displace the names that do.
  const isNamedWorkload = endpoint.origin === "run" && !isGeneratedName(endpoint.workload)
  return isNamedWorkload ? keys.formerWorkloadsKey(endpoint.networkId) : null
}

/**
 * Returns the operations that remember the removed endpoints of one network. The caller must compare the network's
 * address cursor, which orders concurrent writes of the lists.
 */
export function rememberEndpoints(store: Records, removed: readonly EndpointRecord[]): Operation[] {
  return [...Map.groupBy(removed, formerListKey)].flatMap(([key, endpoints]) => {
    if (key === null) return []
    const added = endpoints.map(entryOf)
    const names = new Set(added.map(({ name }) => name))
    const older = (read<FormerEndpoint[]>(store, key) ?? []).filter(({ name }) => !names.has(name))
    return put(key, [...older, ...added].slice(-FORMER_ENDPOINTS_MAX))
  })
}

function entryOf(endpoint: EndpointRecord): FormerEndpoint {
  const entry = { name: foldName(endpoint.workload), addresses: bareAddressesOf(endpoint) }
  return { ...entry, mac: keys.hasMacKey(endpoint) ? endpoint.mac : null }
}

/**
 * Whether an endpoint with these addresses, and with `mac` if that is given, has the former one's MAC. Its neighbours have
 * that MAC in their caches, so a former address with another MAC would get no packets for up to a minute.
 */
export function keepsMac(former: FormerEndpoint, addresses: readonly string[], mac: string | null): boolean {
  const [before] = former.addresses
  if (before === undefined) return true
  const now = addresses.find((address) => familyOf(address) === familyOf(before))
  return (mac ?? (now && macOfAddress(now))) === (former.mac ?? macOfAddress(before))
}

/** Finds the predecessors of new endpoints. An instance reads each list once, and so serves one decision only. */
export class FormerEndpoints {
  readonly #lists = new Map<string, FormerEndpoint[]>()

  constructor(private readonly store: Records) {}

  of(spec: EndpointSpec): FormerEndpoint | undefined {
    const key = formerListKey(spec)
    if (key === null) return undefined
    const list = this.#lists.getOrInsertComputed(key, () => read<FormerEndpoint[]>(this.store, key) ?? [])
    const name = foldName(spec.workload)
    return list.find((each) => each.name === name)
  }
}
