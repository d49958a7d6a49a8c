/**
 * Removes everything in the store that belongs to an endpoint: its record, addresses, MAC, published ports and index
 * entries. It is used wherever endpoints are removed: by themselves, with their network, or with their node.
 */
import { assert } from "../../base/assert.ts"
import { bareAddressesOf, type EndpointRecord } from "../../model/endpoints/endpoint.ts"
import { type NetworkCursor, releaseAll } from "../../model/addresses/ipam.ts"
import { tenantOf } from "../../model/tenants/tenant.ts"
import type { Compare, Operation } from "../../store/store.ts"
import { deleteRecord, put, readRecord, readVersioned, remove } from "../records.ts"
import { formerListKey, rememberEndpoints } from "./former-endpoints.ts"
import * as keys from "../../model/store/keys.ts"
import { recordKey } from "../../model/resources.ts"
import type { Records } from "../draft.ts"
import { hostPortsOf } from "../../model/wireguard/client-namespace.ts"

/** The reservation of a workload's name: its node and its endpoints. Deleted with the last endpoint. */
export interface WorkloadName {
  nodeId: string
  endpointIds: string[]
}

export interface Changes {
  compare: Compare[]
  operations: Operation[]
}

/** Reads the record of an endpoint whose id came from an index. Such a record must exist. */
export function endpointRecord(store: Records, id: string): EndpointRecord {
  const endpoint = readRecord(store, "endpoints", id)
  assert(endpoint, `endpoint ${id} is in an index but has no record`)
  return endpoint
}

/**
 * The limit on published ports, port ranges and remembered endpoints in one removal, each of which may add one part (a
 * comparison or an operation) to the transaction.
 */
const PORTS_PER_REMOVAL_MAX = 1_024

/**
 * Returns as many leading endpoints as one transaction can remove, and at least one. Pass at most
 * ENDPOINTS_PER_CALL_MAX endpoints.
 */
export function removableAtOnce(endpoints: EndpointRecord[]): EndpointRecord[] {
  let ports = 0
  return endpoints.filter((endpoint, at) => {
    ports += hostPortsOf(endpoint).length + Number(formerListKey(endpoint) !== null)
    return at === 0 || ports <= PORTS_PER_REMOVAL_MAX
  })
}

/**
 * Returns the changes that remove the endpoints, which must exist. The address cursors of `removedNetworks` are not
 * updated, because the caller deletes them.
 */
export function removal(store: Records, endpoints: EndpointRecord[], removedNetworks: string[] = []): Changes {
  const changes: Changes = { compare: [], operations: [] }
  for (const endpoint of endpoints) {
    changes.compare.push({ key: recordKey("endpoints", endpoint.id), exists: true })
    changes.operations.push(
      ...deleteRecord("endpoints", endpoint),
      ...hostPortsOf(endpoint).map((mapping) => remove(keys.portKey(endpoint.nodeId, mapping, endpoint.id))),
    )
  }
  const byNetwork = Map.groupBy(endpoints, (endpoint) => endpoint.networkId)
  for (const id of removedNetworks) byNetwork.delete(id)
  for (const [networkId, group] of byNetwork) releaseAddresses(store, networkId, group, changes)
  const byWorkload = Map.groupBy(endpoints, (endpoint) => keys.workloadKey(tenantOf(endpoint), endpoint.workload))
  for (const [key, group] of byWorkload) releaseName(store, key, group, changes)
  return changes
}

function releaseAddresses(store: Records, networkId: string, endpoints: EndpointRecord[], changes: Changes): void {
  const network = readRecord(store, "networks", networkId)
  const key = keys.addressCursorKey(networkId)
  const { value, unchanged } = readVersioned<NetworkCursor>(store, key)
  assert(network && value, `network ${networkId} has endpoints but no record`)
  const cursor = releaseAll(network, value, endpoints.flatMap(bareAddressesOf))
  changes.compare.push(unchanged)
  changes.operations.push(put(key, cursor), ...rememberEndpoints(store, endpoints))
}

function releaseName(store: Records, key: string, endpoints: EndpointRecord[], changes: Changes): void {
  const { value, unchanged } = readVersioned<WorkloadName>(store, key)
  assert(value, `a workload has endpoints but no record ${key}`)
  const removed = new Set(endpoints.map((endpoint) => endpoint.id))
  const endpointIds = value.endpointIds.filter((id) => !removed.has(id))
  changes.compare.push(unchanged)
  changes.operations.push(endpointIds.length === 0 ? remove(key) : put(key, { ...value, endpointIds }))
}
