/**
 * Completes the addresses of a lab's workloads: those on further networks, of the second family, and in subnets that the
 * cluster chose. A workload keeps what it has had. Pure.
 */
import { vipsOf } from "../../model/services/settings.ts"
import * as z from "zod"
import { canonicalIp, familyOf, formatIp, parseIp, subnetContains } from "../../model/addresses/ip.ts"
import { type AddressPool, addressPools, nextFit } from "../../model/addresses/ipam.ts"
import { validateSubnets } from "../../model/addresses/network-subnets.ts"
import type { NetworkSpec } from "../../model/network.ts"
import { endpointNameOf, tenantIn } from "../tenants.ts"
import { interfaceFields, interfacesOf, type LabInterface, type LabWorkload, type Topology } from "../topology.ts"

/** What a workload has, or had last, on a network. */
export const usedAddressesSchema = z.object({
  workload: z.string(),
  network: z.string(),
  addresses: z.array(z.string()).readonly(),
})
export type UsedAddresses = z.infer<typeof usedAddressesSchema>

type Endpoints = readonly { name: string; network: string; addresses?: readonly string[] }[]

/** Those of the endpoints, and the `remembered` ones of the topology's workloads that have no endpoint now. */
export function usedAddresses(
  { workloads, tenants }: Topology,
  endpoints: Endpoints,
  remembered: readonly UsedAddresses[] = [],
): UsedAddresses[] {
  const live = endpoints.flatMap(({ name, network, addresses }) => {
    const tenant = tenantIn(network, tenants)
    const own = workloads.find((each) => each.tenant === tenant && name === endpointNameOf(each, network, false))
    return addresses ? [{ workload: own?.name ?? name, network, addresses }] : []
  })
  const isAway = ({ workload, network }: UsedAddresses) =>
    workloads.some(({ name, networks }) => name === workload && networks.includes(network)) &&
    !live.some((each) => each.workload === workload && each.network === network)
  return [...live, ...remembered.filter(isAway)]
}

export type AddressedLab = Pick<Topology, "networks" | "services" | "workloads">

/** `kept`: the networks that exist and are not replaced. An address stays null if the cluster must choose it. */
export function assignAddresses(
  { networks, services = [], workloads }: AddressedLab,
  used: readonly UsedAddresses[],
  kept: readonly string[],
): LabWorkload[] {
  const all = workloads.map((workload) => ({
    workload,
    interfaces: interfacesOf(workload).map((each) => ({ ...each })),
  }))
  for (const spec of networks) {
    const members = new Map<string, LabInterface>()
    for (const { workload, interfaces } of all)
      for (const each of interfaces) if (each.network === spec.name) members.set(workload.name, each)
    const here = used.filter(({ network }) => network === spec.name)
    const vips = {
      workload: "",
      network: spec.name,
      addresses: services.filter(({ network }) => network === spec.name).flatMap(vipsOf),
    }
    assignOn(spec, members, [vips, ...here], kept.includes(spec.name))
  }
  return all.map(({ workload, interfaces }) => ({ ...workload, ...interfaceFields(interfaces) }))
}

/** Changes the interfaces of `members`, which is by workload. */
function assignOn(
  spec: NetworkSpec,
  members: ReadonlyMap<string, LabInterface>,
  used: readonly UsedAddresses[],
  isKept: boolean,
): void {
  const subnets = validateSubnets(spec)
  const pools = subnets === null ? [] : addressPools(subnets)
  const taken = new Set([...members.values()].flatMap(({ address, address6 }) => [address, address6]))
  for (const { gateway } of pools) taken.add(gateway)
  const fits = (address: string) => isKept || pools.some(({ subnet }) => subnetContains(subnet, parseIp(address)!))
  for (const { workload, addresses } of used) {
    const own = members.get(workload)
    for (const address of addresses) {
      if (own && !taken.has(address) && fits(address)) add(own, address)
      taken.add(address)
    }
  }
  for (const router of spec.routers ?? []) taken.add(canonicalIp(router))
  for (const own of members.values())
    for (const pool of pools) {
      const address = hasFamily(own, pool.subnet.family) ? null : lowestFree(pool, taken)
      if (address === null) continue
      add(own, address)
      taken.add(address)
    }
}

function hasFamily({ address, address6 }: LabInterface, family: number): boolean {
  return [address, address6].some((each) => each !== null && familyOf(each) === family)
}

/** Unless the interface has one of that family. `address` is the IPv4 one of two. */
function add(own: LabInterface, address: string): void {
  if (hasFamily(own, familyOf(address))) return
  if (familyOf(address) === 4) Object.assign(own, { address, address6: own.address6 ?? own.address })
  else if (own.address === null) own.address = address
  else own.address6 = address
}

function lowestFree({ subnet, origin, interval }: AddressPool, taken: ReadonlySet<string | null>): string | null {
  const addressAt = (offset: number) => formatIp({ family: subnet.family, value: origin + BigInt(offset) })
  const offset = nextFit(interval, null, (each) => taken.has(addressAt(each)))
  return offset === null ? null : addressAt(offset)
}
