/** Where a packet or a query must end, by the model: docs/guide/isolation.md, docs/guide/encryption.md and docs/guide/names.md. */
import {
  endpointsOf,
  hostOf,
  isBlocked,
  isContainer,
  isCurrentOn,
  isOn,
  isRunning,
  type Link,
  liveWorkloads,
  type Model,
  type Network,
  named,
  type Workload,
} from "./model.ts"

export const addressesOf = (link: Link) => [link.ip, link.ip6].filter((address) => address !== null)

function contains({ subnet, subnet6 }: Network, address: string): boolean {
  return [subnet.replace("0/24", ""), subnet6?.replace("/64", "")].some(
    (prefix) => prefix && address.startsWith(prefix),
  )
}

/** The workload that must receive a packet to an overlay address; null for none; undefined if that is open. */
export function receiverOf(model: Model, from: Workload, address: string): Workload | null | undefined {
  const holders = liveWorkloads(model).filter((each) => each.links.some((link) => addressesOf(link).includes(address)))
  const hosts = [from, ...holders].map((each) => hostOf(model, each))
  if (!hosts.every((host) => [from, ...holders].every((each) => isCurrentOn(host, each)))) return undefined
  for (const { network } of endpointsOf(from)) {
    const hasAddress = (link: Link) => link.network.name === network.name && addressesOf(link).includes(address)
    const to = holders.find((each) => endpointsOf(each).some(hasAddress))
    if (to === undefined) continue
    const isUnknown = from.host !== to.host && (from.isUnreported || to.isUnreported)
    return isUnknown || (!network.secure && isBlocked(model, from.host, to.host)) ? undefined : to
  }
  return null
}

/** Whether a packet to this address must never be readable on the underlay, also after the network was lost. */
export function isSecret(from: Workload, address: string): boolean {
  const links = from.links.filter((link) => contains(link.network, address))
  return links.length > 0 && links.every((link) => link.network.secure)
}

/** The order in which a container of Docker searches its networks: docs/integrations/container-names.md. */
function searchOrder(one: Network, other: Network): number {
  const rank = ({ internal, subnet6 }: Network) => (internal ? 2 : 0) + (subnet6 === null ? 1 : 0)
  return rank(one) - rank(other) || one.name.localeCompare(other.name)
}

/** The addresses that `from` must get for a name or an alias, and further ones that it may get. */
export function answersTo(model: Model, from: Workload, name: string): { must: string[]; may: string[] } {
  const holders = model.workloads.filter((each) => each.name === name || each.alias === name)
  // Workloads of failed nodes are left out where others have the alias.
  const isCertain = (each: Workload) =>
    (each.name === name || isRunning(hostOf(model, each))) && !(each.isUnreported && each.host !== from.host)
  const addressesOn = (networks: Network[], workloads: Workload[]) =>
    workloads
      .flatMap(endpointsOf)
      .filter((link) => named(networks, link.network.name))
      .flatMap(addressesOf)
  const networks = endpointsOf(from)
    .map((link) => link.network)
    .filter((network) => holders.some((each) => isOn(each, network.name)))
  if (!isContainer(from) || networks.length < 2)
    return { must: addressesOn(networks, holders.filter(isCertain)), may: addressesOn(networks, holders) }
  // The old release has no order.
  if (hostOf(model, from).isOld || !holders.every(isCertain)) return { must: [], may: addressesOn(networks, holders) }
  const first = addressesOn(networks.sort(searchOrder).slice(0, 1), holders)
  return { must: first, may: first }
}
