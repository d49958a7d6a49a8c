/** Where a packet or a query must end, by the model: docs/guide/isolation.md, docs/guide/encryption.md and docs/guide/names.md. */
import {
  endpointsOf,
  hostOf,
  isBlocked,
  isCurrentOn,
  isOn,
  isRunning,
  type Link,
  liveWorkloads,
  type Model,
  type Network,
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
    if (to !== undefined) return !network.secure && isBlocked(model, from.host, to.host) ? undefined : to
  }
  return null
}

/** Whether a packet to this address must never be readable on the underlay, also after the network was lost. */
export function isSecret(from: Workload, address: string): boolean {
  const links = from.links.filter((link) => contains(link.network, address))
  return links.length > 0 && links.every((link) => link.network.secure)
}

/** The addresses that `from` must get for a name or an alias, and further ones that it may get. */
export function answersTo(model: Model, from: Workload, name: string): { must: string[]; may: string[] } {
  const shared = (workload: Workload) =>
    endpointsOf(workload)
      .filter((link) => isOn(from, link.network.name))
      .flatMap(addressesOf)
  const holders = model.workloads.filter((each) => each.name === name || each.alias === name)
  // Workloads of failed nodes are left out where others have the alias.
  const isCertain = (each: Workload) => each.name === name || isRunning(hostOf(model, each))
  return { must: holders.filter(isCertain).flatMap(shared), may: holders.flatMap(shared) }
}
