/** The addresses that a workload asks for on a network, and the warning if it does not get its former ones. */
import { bareIp, canonicalIp } from "../../model/addresses/ip.ts"
import { subnetOfAddress } from "../../model/addresses/network-subnets.ts"
import { bareAddressesOf, type EndpointRecord } from "../../model/endpoints/endpoint.ts"
import type { NetworkRecord } from "../../model/networks/network.ts"
import { type NetworkReference, NOTHING_REQUESTED, type RequestedAddresses } from "./record.ts"
import { newProblem, type Problem } from "../../model/problem.ts"

type Addresses = NonNullable<NetworkReference["last"]>

/** Returns the address if one of the network's subnets has it, and otherwise null. */
export function insideOf({ subnets }: NetworkRecord, address: string | null | undefined): string | null {
  return address && subnetOfAddress(subnets, bareIp(address)) ? address : null
}

/**
 * The addresses to ask the cluster for, best first: the requested or the `last` ones, then fewer of them. A requested
 * address or MAC is left out only with `mayGiveUp`.
 */
export function addressChoices(
  requested: RequestedAddresses,
  last: Addresses | undefined,
  network: NetworkRecord,
  mayGiveUp: boolean,
): RequestedAddresses[] {
  const required = mayGiveUp ? { ...NOTHING_REQUESTED, mac: requested.mac } : requested
  const best = (family: "ip" | "ip6") => required[family] ?? insideOf(network, requested[family] ?? last?.[family])
  const ip = best("ip")
  const ip6 = best("ip6")
  const choices = [{ ...required, ip, ip6 }, { ...required, ip }, { ...required, ip6 }, required]
  if (mayGiveUp) choices.push({ ip, ip6, mac: null }, NOTHING_REQUESTED)
  return choices.filter((choice, index) => choices.findIndex((each) => Bun.deepEquals(each, choice)) === index)
}

/** Drops the requested addresses that the endpoint does not have. */
export function heldBy(endpoint: EndpointRecord, { ip, ip6, mac }: RequestedAddresses): RequestedAddresses {
  const own = bareAddressesOf(endpoint)
  const held = (address: string | null) =>
    address && own.includes(canonicalIp(bareIp(address)) ?? "") ? address : null
  return { ip: held(ip), ip6: held(ip6), mac: mac && endpoint.mac }
}

/** Warns if the workload's endpoint on the network lacks an address that the workload had `before`. */
export function changedAddresses(
  endpoint: EndpointRecord,
  network: string,
  before: Addresses,
  hint: string,
): Problem[] {
  const now = bareAddressesOf(endpoint)
  const lost = [before.ip, before.ip6].filter((address) => address !== null && !now.includes(address))
  if (lost.length === 0) return []
  const has = now.join(" and ") || "no address"
  const message = `workload ${endpoint.workload} has ${has} on ${network}: ${lost.join(" and ")} is not available any more`
  return [newProblem("workload_address_changed", { message, hint })]
}
