/**
 * Everything in the store that goes with an endpoint: its record, addresses, MAC, published ports and index entries.
 * Used wherever endpoints are removed: by themselves, with their network, with their node.
 */
import { assert } from "../../base/assert.ts"
import { bareIp } from "../../model/addresses/ip.ts"
import { addressesOf, type EndpointRecord } from "../../model/endpoint.ts"
import { addressPools, cursorOf, type NetworkCursor, poolFor, release, withCursor } from "../../model/addresses/ipam.ts"
import { tenantOf } from "../../model/tenant.ts"
import type { Compare, Operation } from "../../store/store.ts"
import { deleteRecord, put, readRecord, readVersioned, remove } from "../records.ts"
import { isGuest } from "../../model/endpoint-kind.ts"
import { rememberGuests } from "./former-guests.ts"
import * as keys from "../../model/keys.ts"
import { recordKey } from "../../model/resources.ts"
import type { Records } from "../draft.ts"
import { hostPortsOf } from "../../model/wireguard/relay.ts"

/** The reservation of a workload's name: its node and its endpoints. Deleted with the last endpoint. */
export interface WorkloadName {
  nodeId: string
  endpointIds: string[]
}

export interface Changes {
  compare: Compare[]
  operations: Operation[]
}

/** The record of an endpoint that an index names: every id in an index has one. */
export function endpointRecord(store: Records, id: string): EndpointRecord {
  const endpoint = readRecord(store, "endpoints", id)
  assert(endpoint, `endpoint ${id} is in an index but has no record`)
  return endpoint
}

/** Of the 4,096 parts of a transaction that 0.2.0 takes, ENDPOINTS_PER_CALL_MAX endpoints leave 1,280. Each port, range or guest takes one. */
const PORTS_PER_REMOVAL_MAX = 1_024

/** The first of up to ENDPOINTS_PER_CALL_MAX endpoints that one transaction can remove; at least one. */
export function removableAtOnce(endpoints: EndpointRecord[]): EndpointRecord[] {
  let ports = 0
  return endpoints.filter((endpoint, at) => {
    ports += hostPortsOf(endpoint).length + Number(isGuest(endpoint))
    return at === 0 || ports <= PORTS_PER_REMOVAL_MAX
  })
}

/** The endpoints must exist. Address cursors of `removedNetworks` are not updated: the caller deletes them. */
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
  const { value, modRevision } = readVersioned<NetworkCursor>(store, key)
  assert(network && value, `network ${networkId} has endpoints but no record`)
  const pools = addressPools(network)
  const cursor = endpoints.flatMap(addressesOf).reduce((before, withPrefix) => {
    const address = bareIp(withPrefix)
    const pool = poolFor(pools, address)
    assert(pool, `address ${address} is in no subnet of network ${networkId}`)
    return withCursor(before, pool, release(pool, cursorOf(before, pool), address))
  }, value)
  changes.compare.push({ key, modRevision })
  changes.operations.push(put(key, cursor), ...rememberGuests(store, networkId, endpoints))
}

function releaseName(store: Records, key: string, endpoints: EndpointRecord[], changes: Changes): void {
  const { value, modRevision } = readVersioned<WorkloadName>(store, key)
  assert(value, `a workload has endpoints but no record ${key}`)
  const removed = new Set(endpoints.map((endpoint) => endpoint.id))
  const endpointIds = value.endpointIds.filter((id) => !removed.has(id))
  changes.compare.push({ key, modRevision })
  changes.operations.push(endpointIds.length === 0 ? remove(key) : put(key, { ...value, endpointIds }))
}
