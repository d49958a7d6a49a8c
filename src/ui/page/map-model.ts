/** Arranges the cluster for the map: the same cluster always gives the same picture. */
import type { EndpointView } from "../../model/endpoints/endpoint.ts"
import type { NetworkView } from "../../model/networks/network.ts"
import type { NodeView } from "../../model/nodes/node.ts"

/** If there are more hosts than this, they are shown as tiles instead of cards. */
export const CARDS_MAX = 12
/** The most networks that are drawn at a time. */
export const LINES_MAX = 8

/** The piece of a network's vertical line beside one row: whether it goes on to the row above, and below. */
export interface Rail {
  network: string
  up: boolean
  down: boolean
}

/** The endpoints of a host on one network. */
export interface Lane {
  network: string
  endpoints: EndpointView[]
  rails: Rail[]
}

export interface HostModel {
  node: NodeView
  /** The pieces of the networks' lines beside the row with the host's name. */
  rails: Rail[]
  lanes: Lane[]
  endpoints: number
}

export interface MapModel {
  hosts: HostModel[]
  /** The networks that match the user's search and filters. Only the first LINES_MAX are drawn. */
  networks: NetworkView[]
  /** The number of matching endpoints on the networks that are not drawn. */
  undrawn: number
}

export interface MapChoice {
  /** The search text, which matches hosts, networks and endpoints. */
  search: string
  /** The only network to show, or null for all. */
  network: string | null
  /** The only host to show, or null for all. */
  host: string | null
}

export const EVERYTHING: MapChoice = { search: "", network: null, host: null }

/**
 * Arranges the chosen hosts and networks for the map. `textOf` returns the text by which the search finds an endpoint.
 */
export function mapModel(
  nodes: readonly NodeView[],
  networks: readonly NetworkView[],
  choice: MapChoice,
  searchTextOf: (endpoint: EndpointView) => string = ({ name }) => name,
): MapModel {
  const search = choice.search.trim().toLowerCase()
  const matches = (...texts: string[]) => texts.some((text) => text.toLowerCase().includes(search))
  const isWanted = (endpoint: EndpointView) =>
    (choice.host ?? endpoint.node) === endpoint.node && (search === "" || matches(searchTextOf(endpoint)))
  const found = networks
    .filter(({ name }) => (choice.network ?? name) === name)
    .map((network) => ({ network, byHost: Map.groupBy(network.endpoints.filter(isWanted), ({ node }) => node) }))
    .filter(({ network, byHost }) => byHost.size > 0 || (choice.host === null && matches(networkText(network))))
    .sort((a, b) => Number(a.byHost.size === 0) - Number(b.byHost.size === 0) || a.network.vni - b.network.vni)
  const hostOf = (node: NodeView): HostModel => ({
    node,
    rails: [],
    lanes: found.slice(0, LINES_MAX).flatMap(({ network, byHost }) => {
      const endpoints = byHost.get(node.name)?.sort((a, b) => compareNames(a.name, b.name))
      return endpoints ? [{ network: network.name, endpoints, rails: [] }] : []
    }),
    endpoints: found.reduce((sum, { byHost }) => sum + (byHost.get(node.name)?.length ?? 0), 0),
  })
  const hosts = nodes
    .filter(({ name }) => (choice.host ?? name) === name)
    .sort((a, b) => compareNames(a.name, b.name))
    .map(hostOf)
    .filter(({ node, endpoints }) => endpoints > 0 || (choice.network === null && matches(node.name, node.address)))
  if (hosts.length <= CARDS_MAX) for (const { network } of found.slice(0, LINES_MAX)) addRails(hosts, network.name)
  const undrawn = found.slice(LINES_MAX).flatMap(({ byHost }) => [...byHost.values()].flat()).length
  return { hosts, networks: found.map(({ network }) => network), undrawn }
}

function networkText({ name, subnets, labels }: NetworkView): string {
  return [name, ...subnets.map(({ subnet }) => subnet), ...Object.entries(labels).map((pair) => pair.join("="))].join(
    " ",
  )
}

/** Adds a network's vertical line to the rows. It runs from the network's first lane to its last. */
function addRails(hosts: readonly HostModel[], network: string): void {
  const rows = hosts.flatMap((host) => [host, ...host.lanes])
  const isOwn = (row: HostModel | Lane) => "network" in row && row.network === network
  const first = rows.findIndex(isOwn)
  const last = rows.findLastIndex(isOwn)
  if (first < 0) return
  for (const [at, row] of rows.entries())
    row.rails.push({ network, up: first < at && at <= last, down: first <= at && at < last })
}

/** Compares numbers in names by value, so that `n2` sorts before `n10`. */
const collator = new Intl.Collator("en", { numeric: true })
export function compareNames(a: string, b: string): number {
  return collator.compare(a, b)
}

export interface Tunnel {
  node: NodeView
  networks: string[]
}

/** Returns the hosts to which a host has VXLAN tunnels, which are the hosts with endpoints on one of its networks. */
export function tunnelsOf(host: string, nodes: readonly NodeView[], networks: readonly NetworkView[]): Tunnel[] {
  const shared = new Map<string, string[]>()
  for (const { name, endpoints } of networks) {
    const hosts = new Set(endpoints.map(({ node }) => node))
    if (!hosts.delete(host)) continue
    for (const other of hosts) shared.set(other, [...(shared.get(other) ?? []), name])
  }
  return nodes
    .filter(({ name }) => shared.has(name))
    .sort((a, b) => compareNames(a.name, b.name))
    .map((node) => ({ node, networks: shared.get(node.name)! }))
}

/**
 * The networks' hues as OKLCH angles, each far from its neighbours in this list. Red and amber are left to faults and
 * warnings.
 */
const HUES = [250, 305, 190, 145, 278, 115, 220, 328, 168]

/** The least distance between two hues, in degrees. Closer hues look the same. */
const HUE_DISTANCE_MIN = 20

const NAMED: Record<string, number> = {
  green: 145,
  teal: 185,
  cyan: 200,
  blue: 255,
  purple: 300,
  violet: 300,
}

/**
 * Hues by network name, the same on every page of the cluster and after every reload. A network that is named like one
 * of these colours gets it; the others are coloured in the order of their VNI.
 */
export function networkHues(networks: readonly { name: string; vni: number }[]): Map<string, number> {
  const hues = new Map<string, number>()
  const taken = new Set<number>()
  for (const { name } of networks) {
    const hue = NAMED[name.toLowerCase()]
    if (hue === undefined) continue
    hues.set(name, hue)
    taken.add(hue)
  }
  const free = HUES.filter((hue) => ![...taken].some((other) => Math.abs(other - hue) < HUE_DISTANCE_MIN))
  const rest = networks.filter(({ name }) => !hues.has(name)).sort((a, b) => a.vni - b.vni)
  const offered = free.length > 0 ? free : HUES
  for (const [i, { name }] of rest.entries()) hues.set(name, offered[i % offered.length]!)
  return hues
}
