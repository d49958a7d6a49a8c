/** Errors that refuse the creation of an endpoint, mostly for a conflict with what the cluster already holds. */
import { OvlError } from "../../base/errors.ts"
import { NETWORKS_PER_WORKLOAD_MAX } from "../../base/limits.ts"
import { macInUseText } from "../../base/matched-texts.ts"
import { bareIp, familyOf } from "../../model/addresses/ip.ts"
import { subnetTexts } from "../../model/addresses/network-subnets.ts"
import type { EndpointRecord } from "../../model/endpoints/endpoint.ts"
import { hasNoSubnet, type NetworkRecord } from "../../model/networks/network.ts"
import type { ReservationRecord } from "../../model/endpoints/reservation.ts"
import type { Store } from "../../store/store.ts"
import { hasFailed, nodeName } from "../nodes/nodes.ts"
import type { Records } from "../draft.ts"

export function addressOutsideSubnets(address: string, network: NetworkRecord): OvlError {
  if (hasNoSubnet(network))
    return new OvlError("address_invalid", `address ${address}: network ${network.name} has no subnet`, {
      kind: "invalid",
      hint: "leave it out, and set it inside the workload with `ip address add`",
    })
  const own = subnetTexts(network.subnets).filter((subnet) => familyOf(subnet) === familyOf(address))
  const why =
    own.length === 0
      ? `network ${network.name} has no IPv${familyOf(address)} subnet`
      : `outside the ${own.length > 1 ? "subnets" : "subnet"} ${own.join(", ")}`
  return new OvlError("address_invalid", `address ${address}: ${why}`, {
    kind: "invalid",
    hint: `choose one in ${subnetTexts(network.subnets).join(" or ")}`,
  })
}

export function addressTaken(address: string, network: NetworkRecord, owner: string, hint?: string): OvlError {
  return new OvlError("address_taken", `address ${address}: in use by ${owner} on network ${network.name}`, {
    hint: hint ?? "leave the address out to get the next free one",
  })
}

export function addressTakenOver(address: string, network: NetworkRecord): OvlError {
  return new OvlError("address_taken", `address ${address} on network ${network.name}: taken over from this node`, {
    hint: "see `ovl status`, and try again in a moment",
  })
}

/**
 * Returns a hint on how to take over the name or an address of the workload that has the endpoints `held`. Returns
 * undefined unless that workload's node has failed.
 */
export function takeoverHint(store: Store, held: readonly EndpointRecord[], networkId: string): string | undefined {
  const nodeId = held[0]?.nodeId
  return nodeId && hasFailed(store, nodeId) ? waysToTakeOver(held, networkId, nodeName(store, nodeId)) : undefined
}

/**
 * Describes how to take over a failed node's workload. `networkId` is the network of the refused request; the hint
 * offers `--ip` only with an address on that network.
 */
export function waysToTakeOver(held: readonly EndpointRecord[], networkId: string, node: string): string {
  const { workload } = held[0]!
  const ip = held.find((each) => each.networkId === networkId)?.ip
  const request = ip ? `take its place with both --name ${workload} and --ip ${bareIp(ip)}, or ` : ""
  return `node ${node} has failed: ${request}free its endpoint with \`ovl endpoint rm ${workload}\``
}

export function stoppedContainer(store: Records, { container, nodeId }: ReservationRecord): string {
  return `the stopped container ${container} of node ${nodeName(store, nodeId)}`
}

export function macTaken(mac: string, network: NetworkRecord, owner: string): OvlError {
  return new OvlError("mac_taken", `MAC ${mac}: ${macInUseText(owner)} on network ${network.name}`, {
    hint: "leave the MAC out to get a free one",
  })
}

export function nameTaken(name: string, store: Store, nodeId: string, hint?: string): OvlError {
  return nameTakenOn(name, nodeName(store, nodeId), hint)
}

export function nameTakenOn(name: string, node: string, hint?: string): OvlError {
  return new OvlError("name_taken", `workload ${name}: the name is taken on node ${node}`, {
    hint: hint ?? "names are unique in the cluster without regard to case; choose another",
  })
}

export function tooManyNetworks(workload: string): OvlError {
  const why = `is on ${NETWORKS_PER_WORKLOAD_MAX} networks already`
  return new OvlError("too_many_networks", `workload ${workload}: ${why}`)
}
