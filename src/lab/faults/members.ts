/** Checks the names and the number of faults, for commands and for lab files. Throws `lab_fault_invalid` (usage). Pure. */
import { DROPPED_PAIRS_MAX, IMPAIRED_LINKS_MAX } from "../limits.ts"
import type { SiteOfHost } from "../sites/site.ts"
import { directionsOf, dropsAll, endsText, type Fault, membersOf, unpluggedHost, withMembers } from "./fault.ts"
import { invalidFault } from "./values.ts"

/** The networks of each workload. */
export type Memberships = ReadonlyMap<string, readonly string[]>

/** What the groups consist of. Each name must be that of a host, or of a workload. */
export function kindOfMembers(groups: Fault["groups"], hosts: readonly string[]): Fault["of"] {
  const names = membersOf({ groups })
  const twice = names.find((name, at) => names.indexOf(name) !== at)
  if (twice !== undefined)
    throw invalidFault(
      `${twice} is named twice: it can be in one group only`,
      `name it once; or leave it out, so that it reaches every group, as in \`ovl lab partition ${withoutName(groups, twice)}\``,
    )
  const host = names.find((name) => hosts.includes(name))
  const workload = names.find((name) => !hosts.includes(name))
  if (host === undefined || workload === undefined) return host === undefined ? "workloads" : "nodes"
  throw invalidFault(
    `${host} is a host and ${workload} is a workload: name only hosts or only workloads`,
    `name the node of ${workload}, or the workloads on ${host}`,
  )
}

/** The groups as words of a command; an example if too few remain. */
function withoutName(groups: Fault["groups"], name: string): string {
  const rest = groups.map((group) => group.filter((each) => each !== name)).filter((group) => group.length > 0)
  return rest.length < 2 ? "a c" : rest.join(" ")
}

/** The fault with the present workloads of its network in the place of an end that stands for them. */
export function withMembersIn(fault: Fault, memberships: Memberships): Fault {
  if (fault.network === undefined) return fault
  const { network } = fault
  return withMembers(
    fault,
    [...memberships].flatMap(([name, own]) => (own.includes(network) ? name : [])),
  )
}

/** Refuses a fault between workloads that would have no effect. */
export function checkSharedNetwork(fault: Fault, memberships: Memberships): void {
  if (fault.network !== undefined) return checkOnNetwork(fault, fault.network, memberships)
  if (fault.of === "nodes" || directionsOf(fault).some(([a, b]) => shareNetwork(memberships, a, b))) return
  throw invalidFault(
    `${endsText(fault)}: no network is shared, so no frame passes directly between them`,
    "if they talk through a router, name the router as one end, or add it to a group",
  )
}

function checkOnNetwork(fault: Fault, network: string, memberships: Memberships): void {
  const absent = membersOf(fault).find((name) => !memberships.get(name)?.includes(network))
  if (absent === undefined) return
  if (fault.of === "nodes")
    throw invalidFault(
      `${absent} is a host: a fault between hosts applies to every network`,
      `name workloads of ${network}`,
    )
  throw invalidFault(`${absent} is not on network ${network}`, `its networks: ${memberships.get(absent)?.join(", ")}`)
}

/** Adds each site's router to the group that has all its nodes: on the underlay, their frames are the router's. */
export function withRouters(fault: Fault, sites: SiteOfHost): Fault {
  const unnamed = [...new Set(sites.values())].filter((site) => !fault.groups.flat().includes(site))
  const nodesOf = (site: string) => [...sites.keys()].filter((name) => name !== site && sites.get(name) === site)
  const isWithin = (nodes: string[], group: string[]) => nodes.length > 0 && nodes.every((name) => group.includes(name))
  const groups = fault.groups.map((group) => [...group, ...unnamed.filter((site) => isWithin(nodesOf(site), group))])
  return { ...fault, groups }
}

/** A node whose frames the fault cannot tell from those of others in its site. */
export function hiddenNode(fault: Fault, sites: SiteOfHost): string | undefined {
  if (fault.of === "workloads" || unpluggedHost(fault) !== null) return undefined
  const named = withRouters(fault, sites).groups.flat()
  const crossing = directionsOf(fault).filter(([a, b]) => sites.get(a) !== sites.get(b))
  return crossing.flat().find((name) => !named.includes(sites.get(name) ?? name))
}

export function checkVisible(fault: Fault, sites: SiteOfHost): void {
  const node = hiddenNode(fault, sites)
  if (node === undefined) return
  throw invalidFault(
    `${endsText(fault)}: behind NAT, ${node} cannot be told from the other nodes of its site: name ${sites.get(node)} instead`,
    "a fault between two workloads applies to them alone",
  )
}

/** Workloads outside of a partition that can forward packets between members which share no network. */
export function possibleRouters(fault: Fault, memberships: Memberships): string[] {
  if (fault.of === "nodes" || fault.network !== undefined) return []
  if (directionsOf(fault).every(([a, b]) => shareNetwork(memberships, a, b))) return []
  const members = fault.groups.flat()
  return [...memberships].flatMap(([name, networks]) => (networks.length > 1 && !members.includes(name) ? name : []))
}

function shareNetwork(memberships: Memberships, a: string, b: string): boolean {
  return sharedNetworks(memberships, a, b).length > 0
}

export function sharedNetworks(memberships: Memberships, a: string, b: string): string[] {
  return (
    memberships
      .get(a)
      ?.filter((network) => memberships.get(b)?.includes(network))
      .sort() ?? []
  )
}

/** An interface counts as a link to each other workload of its network. */
export function checkLimits(listed: readonly Fault[], memberships: Memberships = new Map()): void {
  const faults = listed.filter(({ noCarrier }) => !noCarrier).map((fault) => withMembersIn(fault, memberships))
  const impaired = faults.reduce((sum, fault) => sum + (dropsAll(fault) ? 0 : fault.groups.flat().length - 1), 0)
  if (impaired > IMPAIRED_LINKS_MAX)
    throw invalidFault(`${impaired} links with delay, loss or rate: a lab has at most ${IMPAIRED_LINKS_MAX}`)
  const pairs = Math.ceil(faults.filter(dropsAll).flatMap(directionsOf).length / 2)
  if (pairs > DROPPED_PAIRS_MAX)
    throw invalidFault(`${pairs} pairs are separated: a lab separates at most ${DROPPED_PAIRS_MAX}`)
}
