/** Fills in the keys of networks that follow from their workloads: subnets, and what `router: true` needs. */
import { tryOr } from "../../base/errors.ts"
import {
  bareIp,
  canonicalIp,
  type Family,
  familyOf,
  firstHostIp,
  formatIp,
  formatSubnet,
  isRequestedAddress,
  lastHostIp,
  parseIp,
  parseSubnet,
  type Subnet,
  subnetOfInterface,
  whyNotAssignable,
} from "../../model/addresses/ip.ts"
import { NONE } from "../../model/addresses/network-subnets.ts"
import type { MistakeReport } from "../../model/file/file-error.ts"
import type { NetworkEntry } from "../../model/file/schema.ts"
import { interfaceEntry, type LabFile, type WorkloadEntry } from "./schema.ts"

/** A router without an address gets `::fe` of an IPv6 subnet, like `.254` in IPv4. */
const IPV6_ROUTER_OFFSET = 0xfen

/** A workload on one network, with the valid addresses that the file has for it there. */
interface Member {
  name: string
  entry: WorkloadEntry
  addresses: string[]
}

/** Keys that a network has itself win. */
export function withNetworkDefaults(file: LabFile, report: MistakeReport): LabFile {
  const networks = Object.entries(file.networks ?? {}).map(([name, own]) => {
    const members = membersOf(file, name, report)
    const entry = { ...subnetsOfAddresses(members), ...own }
    if (!members.some(isRouter)) return [name, entry]
    checkRouterNetwork(name, entry, members, report)
    return [name, { ...routerDefaults(entry, members), ...entry }]
  })
  return { ...file, networks: Object.fromEntries(networks) }
}

/** The network's `router` of this family, if the workload is its only router and no workload has that address. */
export function addressAsRouter(file: LabFile, name: string, network: string, family: Family, report: MistakeReport) {
  const members = membersOf(file, network, report)
  const routers = members.filter(isRouter)
  if (routers.length !== 1 || routers[0]!.name !== name || addressIn(routers, family)) return undefined
  const address = [file.networks?.[network]?.router ?? []].flat().find((each) => familyOf(each) === family)
  return address === undefined || isTaken(members, address) ? undefined : address
}

export function hasPublishedPorts(file: LabFile, network: string, report: MistakeReport): boolean {
  return membersOf(file, network, report).some(publishesPorts)
}

function publishesPorts({ entry: { ports = [] } }: Member): boolean {
  return ports.length > 0
}

function isRouter({ entry }: Member): boolean {
  return entry.router === true
}

function membersOf({ workloads = {} }: LabFile, network: string, report: MistakeReport): Member[] {
  return Object.entries(workloads).flatMap(([name, entry]) => {
    const { networks = [] } = entry
    const several = Array.isArray(networks) ? networks : report.keys(["workloads", name, "networks"])
    const names = entry.network === undefined ? several : [entry.network]
    if (!names.includes(network)) return []
    const places = [names[0] === network ? entry : null, interfaceEntry(entry, network)]
    const addresses = places.flatMap((each) => [each?.ip ?? [], each?.ip6 ?? []].flat())
    return { name, entry, addresses: addresses.filter(isRequestedAddress) }
  })
}

function addressIn(members: readonly Member[], family: Family): string | undefined {
  return members.flatMap(({ addresses }) => addresses).find((each) => familyOf(each) === family)
}

function isTaken(members: readonly Member[], address: string): boolean {
  const wanted = canonicalIp(bareIp(address))
  return members.some(({ addresses }) => addresses.some((each) => canonicalIp(bareIp(each)) === wanted))
}

/** Of the first address with a prefix length in each family. */
function subnetsOfAddresses(members: readonly Member[]): NetworkEntry {
  const prefixed = members.flatMap(({ addresses }) => addresses).filter((each) => each.includes("/"))
  const first = [4, 6].flatMap((family) => prefixed.find((each) => familyOf(each) === family) ?? [])
  return first.length === 0 ? {} : { subnet: first.map((each) => formatSubnet(subnetOfInterface(each))) }
}

function routerDefaults(entry: NetworkEntry, members: readonly Member[]): NetworkEntry {
  const texts = [entry.subnet ?? []].flat()
  if (texts.includes(NONE)) return {}
  const subnets = texts.flatMap((text) => tryOr([], () => [parseSubnet(text)]))
  const forwarding = entry.closed ? {} : { "allow-spoof": true, multicast: true }
  if (needsEgress(entry, members)) return forwarding
  const routers = members.filter(isRouter)
  const hasOnlyRouters = routers.length === members.length && routers.length > 1 && !entry.services
  const needsFirstAddress = subnets.some((subnet) => {
    const first = firstHostIp(subnet)
    return isTaken(members, formatIp({ ...subnet, value: first })) || lastHostIp(subnet) - first < members.length
  })
  const router = routers.length === 1 ? routerAddresses(subnets, routers, members) : []
  return {
    ...forwarding,
    internal: true,
    ...((hasOnlyRouters || needsFirstAddress) && { gateway: NONE }),
    ...(router.length > 0 && { router }),
  }
}

function needsEgress({ internal, services = {} }: NetworkEntry, members: readonly Member[]): boolean {
  const isPublished = Object.values(services).some(({ publish }) => publish !== undefined)
  return internal === false || isPublished || members.some(publishesPorts)
}

/** For each family: the address that the file has for the router, else the last free one. */
function routerAddresses(subnets: readonly Subnet[], router: readonly Member[], members: readonly Member[]): string[] {
  return ([4, 6] as const).flatMap((family) => {
    const own = subnets.filter((subnet) => subnet.family === family)
    const given = addressIn(router, family)
    if (given === undefined) return own[0] ? lastFree(own[0], members) : []
    // A wrong address is reported with its workload.
    return own.some((subnet) => whyNotAssignable(subnet, parseIp(bareIp(given))!) === null) ? bareIp(given) : []
  })
}

function lastFree(subnet: Subnet, members: readonly Member[]): string[] {
  const usual = subnet.address + IPV6_ROUTER_OFFSET
  const last = subnet.family === 6 && usual < lastHostIp(subnet) ? usual : lastHostIp(subnet)
  for (let value = last; value >= firstHostIp(subnet); value--) {
    const address = formatIp({ family: subnet.family, value })
    if (!isTaken(members, address)) return [address]
  }
  return []
}

function checkRouterNetwork(
  name: string,
  entry: NetworkEntry,
  members: readonly Member[],
  report: MistakeReport,
): void {
  const host = members.find((each) => !isRouter(each))
  const hasAddresses = members.some(({ addresses }) => addresses.length > 0)
  if (entry.subnet !== undefined || host === undefined || hasAddresses) return
  const why = `${host.name} needs the address of its router: give the network a subnet, such as { subnet: 10.1.0.0/24 }`
  report.addForKey(["networks", name], why)
}
