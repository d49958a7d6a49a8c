/** What a workload remembers of its networks, and which of them it must not join again by itself. */
import type { OvlError } from "../../base/errors.ts"
import type { Catalog } from "../../model/catalog.ts"
import type { NetworkRecord } from "../../model/network.ts"
import { networkNotSecure, plainSuccessor } from "../endpoints/secure-successor.ts"
import type { NetworkReference, WorkloadRecord } from "./record.ts"

export function referenceTo({ id, name, secure, subnets }: NetworkRecord): NetworkReference {
  return { id, name, secure, ...(secure && { subnets: subnets.map(({ subnet }) => subnet) }) }
}

/**
 * Adds `secure` to the references of an older version; true if the record has changed. A network that is gone counts
 * as secure if the node has ever had a tunnel.
 */
export function markNetworks(record: WorkloadRecord, catalog: Catalog, hadTunnel: boolean): boolean {
  if (record.networks.every(({ secure }) => secure !== undefined)) return false
  record.networks = record.networks.map((reference) => {
    const network = catalog.networks.get(reference.id)
    return network ? referenceTo(network) : { secure: hadTunnel, ...reference }
  })
  return true
}

/** The workload's secure networks that no longer exist. */
export function lostSecureNetworks({ networks }: WorkloadRecord, catalog: Catalog): NetworkReference[] {
  return networks.filter(({ id, secure }) => secure && !catalog.networks.has(id))
}

/** Those of them whose name a plain network has now. */
export function refusedNetworks(record: WorkloadRecord, catalog: Catalog): NetworkReference[] {
  return lostSecureNetworks(record, catalog).filter(({ name }) => plainSuccessor(catalog, name))
}

/** The subnets that must stay off the default route. A reference of an older version borrows those of its successor. */
export function lostSecureSubnets(record: WorkloadRecord, catalog: Catalog): string[] {
  return lostSecureNetworks(record, catalog).flatMap(
    ({ name, subnets }) => subnets ?? catalog.findNetwork(name)?.subnets.map(({ subnet }) => subnet) ?? [],
  )
}

export function refusalOf({ name }: WorkloadRecord, network: NetworkReference): OvlError {
  return networkNotSecure(`workload ${name}`, network.name, `ovl network connect ${network.name} ${name}`)
}
