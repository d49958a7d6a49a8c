/** What `net:outside` selects on a network: every address but those listed here. */
import { canonicalIp, parseSubnet } from "../addresses/ip.ts"
import type { Catalog } from "../catalog.ts"
import { candidateAddresses, isPrivateAddress, isReachableAddress, NOT_PUBLIC } from "../node-addresses.ts"
import { DEFAULT_DESTINATION, isWithin } from "../routing/settings.ts"

const NOT_PUBLIC_SUBNETS = NOT_PUBLIC.map((each) => parseSubnet(each))

/** Private and link-local ranges, groups, the network's subnets, and the destinations of its routes but `default`. */
export function subnetsNotOutside(catalog: Catalog, networkId: string): string[] {
  const own = catalog.networks.get(networkId)?.subnets.map(({ subnet }) => subnet) ?? []
  const routed = Array.from(catalog.routesOf(networkId), ({ to }) => to).filter((to) => to !== DEFAULT_DESTINATION)
  const isPublic = (text: string) => !NOT_PUBLIC_SUBNETS.some((range) => isWithin(parseSubnet(text), range))
  return [...NOT_PUBLIC, ...new Set([...own, ...routed].filter(isPublic).sort())]
}

const nodeAddresses = new WeakMap<Catalog, { version: number; addresses: ReadonlySet<string> }>()

/** Of the cluster's members, also those of a NAT, if the node's record has them. The same set until a node changes. */
export function publicNodeAddresses(catalog: Catalog): ReadonlySet<string> {
  const known = nodeAddresses.get(catalog)
  if (known?.version === catalog.nodesVersion) return known.addresses
  const members = [...catalog.nodes.values()].filter(({ state }) => state === "member")
  const all = members.flatMap(candidateAddresses).flatMap((each) => canonicalIp(each) ?? [])
  const addresses = new Set(all.filter((each) => isReachableAddress(each) && !isPrivateAddress(each)))
  nodeAddresses.set(catalog, { version: catalog.nodesVersion, addresses })
  return addresses
}
