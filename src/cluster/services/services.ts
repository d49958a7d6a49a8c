/** Creates, changes and removes services. */
import { type OvlError, SubjectError } from "../../base/errors.ts"
import { ENDPOINTS_PER_CALL_MAX } from "../../base/limits.ts"
import { randomHex } from "../../base/random.ts"
import type { ClusterState } from "../../model/cluster-state.ts"
import * as keys from "../../model/store/keys.ts"
import { checkName } from "../../model/name-rule.ts"
import { hasNoSubnet, type NetworkRecord } from "../../model/networks/network.ts"
import type { ServiceRecord, ServiceUpdate } from "../../model/services/service.ts"
import {
  changedSettings,
  newSettings,
  RANGED_PORTS_MAX,
  rangedPorts,
  serviceInvalid,
  SERVICES_MAX,
} from "../../model/services/settings.ts"
import { keptAfter, staged } from "../../model/services/stages.ts"
import { type ClusterContext, timestamp } from "../context.ts"
import type { Changes } from "../endpoints/removal.ts"
import { indexOf } from "../indexes.ts"
import { changeCount, recordsExhausted } from "../record-limits.ts"
import {
  deleteRecord,
  existingRecord,
  type NewFields,
  put,
  readRecord,
  readVersioned,
  recordByIndex,
  recordsByIndex,
  unchangedRecord,
  writeRecord,
} from "../records.ts"
import type { Answer, Params } from "../rpc/methods.ts"
import { admitRecord, hasRoom } from "../tenants/quotas.ts"
import { type Decision, networkLock, noChange, NODES_LOCK, SERVICES_LOCK } from "../transactions.ts"
import { rememberSources, takeSources } from "./former-sources.ts"
import { heldBy } from "./holders.ts"
import { ServiceRanges } from "./port-indexes.ts"
import { checkPublishable, chooseTransit } from "./published-ports.ts"
import { chooseVips, rememberVips } from "./vips.ts"
import type { Records } from "../draft.ts"
import { sharesUnchanged } from "../endpoints/stocks.ts"
import { positionOf } from "../../model/addresses/stock.ts"

/**
 * Creates a service. Errors: network_not_found, service_name_taken, records_exhausted, quota_exceeded, and the errors
 * of `newSettings`, `chooseVips` and `checkPublishable`.
 */
export async function createService(
  { store, clusterState, transactions, random, clock }: ClusterContext,
  request: Params<"createService">,
): Promise<Answer<"createService">> {
  const service = newService(request, { id: randomHex(random, 64), created: timestamp(clock) })
  // NODES_LOCK, which the creation of a network also holds, keeps a new network from taking a VNI that the service needs.
  const { result, revision } = await transactions.run([NODES_LOCK, SERVICES_LOCK, networkLock(service.networkId)], () =>
    decideService(store, clusterState(), service, request),
  )
  return { service: result, revision }
}

/**
 * Builds the record of a new service, still without addresses. Errors: name_invalid, and the errors of `newSettings`.
 */
export function newService(
  { name, networkId, fromLabels, ...request }: Params<"createService">,
  fields: NewFields,
): ServiceRecord {
  checkName(name, "service")
  return { ...fields, name, networkId, vips: [], ...newSettings(name, request), ...(fromLabels && { fromLabels }) }
}

export function decideService(
  store: Records,
  clusterState: ClusterState,
  service: ServiceRecord,
  request: ServiceUpdate,
): Decision<ServiceRecord> {
  const key = keys.serviceNameKey(service.networkId, service.name)
  const network = existingRecord(store, "networks", service.networkId)
  const holder = recordByIndex(store, "services", key)
  if (holder) throw heldBy(holder, nameTaken(service.name, network))
  const added = { store, clusterState, tenant: network.tenant }
  const admitted = admitRecord(added, "services")
  const count = changeCount(store, "services", 1)
  if (!hasRoom(added, "services", SERVICES_MAX)) throw recordsExhausted("service", `${SERVICES_MAX} services`)
  const former = takeSources(store, service)
  const inherits = service.fromLabels && request.publishFrom === undefined
  const wanted = inherits ? { ...service, publishFrom: former.sources } : service
  const { compare, operations, result } = decideWrite(store, wanted, request)
  return {
    compare: [...compare, ...admitted, { key, exists: false }, count.compare],
    operations: [...operations, count.operation, ...former.operations],
    result,
  }
}

/**
 * Updates a service. Errors: service_not_found, and the errors of `changedSettings`, `chooseVips` and
 * `checkPublishable`.
 */
export async function updateService(
  { store, transactions, clock }: ClusterContext,
  params: Params<"updateService">,
): Promise<Answer<"updateService">> {
  // NODES_LOCK, which the creation of a network also holds, keeps a new network from taking the VNI that this update
  // may choose for carrying published ports between nodes.
  const { result, revision } = await transactions.run([NODES_LOCK, ...locksOf(store, params.id)], () =>
    decideServiceUpdate(store, params, timestamp(clock)),
  )
  return { service: result, revision }
}

export function decideServiceUpdate(
  store: Records,
  { id, ...request }: Params<"updateService">,
  updated: string,
): Decision<ServiceRecord> {
  const before = existingRecord(store, "services", id)
  const settings = changedSettings(before.name, before, request)
  const changed = { ...before, ...settings, kept: keptAfter(before, settings.select, request.keepConnections), updated }
  const decision = decideWrite(store, staged(before, changed), request, before)
  if (Bun.deepEquals({ ...decision.result, updated: before.updated }, before)) return noChange(before)
  return { ...decision, compare: [...decision.compare, unchangedRecord(store, "services", id)] }
}

function decideWrite(
  store: Records,
  wanted: ServiceRecord,
  request: ServiceUpdate,
  before?: ServiceRecord,
): Decision<ServiceRecord> {
  const network = existingRecord(store, "networks", wanted.networkId)
  if (hasNoSubnet(network))
    throw serviceInvalid(`service ${wanted.name}`, `network ${network.name} has no subnet`, "choose another network")
  checkRanges(store, network, wanted)
  checkPublishable(store, network, wanted)
  const service = {
    ...wanted,
    vips: chooseVips(store, network, wanted, request),
    transit: chooseTransit(store, wanted),
  }
  // The address cursor is rewritten unchanged, so that a concurrent creation of an endpoint or removal of the network,
  // which compares it, fails and is retried.
  const key = keys.addressCursorKey(network.id)
  const { value, unchanged } = readVersioned(store, key)
  const operations = [...writeRecord("services", service, before), put(key, value)]
  const shares = service.vips.some((vip) => positionOf(network, vip) !== null) ? [sharesUnchanged(store)] : []
  return { compare: [unchanged, ...shares], operations, result: service }
}

function checkRanges(store: Records, network: NetworkRecord, service: ServiceRecord): void {
  const own = rangedPorts(service.ports)
  if (own === 0 || own + indexOf(store, ServiceRanges).portsBeside(service) <= RANGED_PORTS_MAX) return
  const why = `the services of network ${network.name} may have at most ${RANGED_PORTS_MAX} ports in ranges`
  throw serviceInvalid(`service ${service.name}`, why, "shorten a range, or use another network")
}

/** Removes the service with this id. Errors: service_not_found. */
export function removeService(
  { store, transactions }: ClusterContext,
  { id }: Params<"removeService">,
): Promise<Answer<"removeService">> {
  return transactions.change(locksOf(store, id), () => {
    const service = existingRecord(store, "services", id)
    return { ...serviceRemoval(store, [service]), result: null }
  })
}

/** Returns the changes that delete services. `ServiceSweeper` deletes the records of their members later. */
export function serviceRemoval(store: Records, services: readonly ServiceRecord[]): Changes {
  const count = changeCount(store, "services", -services.length)
  const unchanged = services.map(({ id }) => unchangedRecord(store, "services", id))
  const deletions = services.flatMap((each) => deleteRecord("services", each))
  return {
    compare: [...unchanged, count.compare],
    operations: [...deletions, count.operation, ...rememberVips(store, services), ...rememberSources(store, services)],
  }
}

/** Returns as many of a network's services as one transaction can remove. */
export function someServicesOn(store: Records, networkId: string): ServiceRecord[] {
  return recordsByIndex(store, "services", keys.serviceNamesPrefix(networkId)).take(ENDPOINTS_PER_CALL_MAX).toArray()
}

export function locksOf(store: Records, id: string): string[] {
  const service = readRecord(store, "services", id)
  return service ? [SERVICES_LOCK, networkLock(service.networkId)] : [SERVICES_LOCK]
}

function nameTaken(name: string, network: NetworkRecord): OvlError {
  return new SubjectError("service_name_taken", `service ${name}`, `the name is taken on network ${network.name}`, {
    hint: `choose another, or change it with ovl service update ${name}.${network.name}`,
  })
}
