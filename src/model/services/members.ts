/** The members of a service and their health, as a function of the catalog. */
import { bareIp, familyOf } from "../addresses/ip.ts"
import type { Catalog } from "../catalog.ts"
import { addressesOf, type EndpointRecord } from "../endpoint.ts"
import { aliasesOf } from "../aliases.ts"
import { DEFAULT_TENANT, foldName } from "../names.ts"
import { labelSelectorText, parseSelector, type Selector, containsAny } from "./selector.ts"
import { type Health, memberId, type MemberRecord, type ServiceRecord, type ServiceView } from "./service.ts"
import { checkOf, checkText } from "./settings.ts"

export interface Member {
  endpoint: EndpointRecord
  /** Only a member that is `passing` gets new connections. One that is `draining` keeps those that it has. */
  health: Health
  /** The reason, or the output of the last check that changed the health. */
  output: string
}

export const NOT_CHECKED = "not checked yet"

/** A service that selects the name of another one has its members. */
export function selectorOf(catalog: Catalog, service: ServiceRecord): Selector {
  const seen = new Set<ServiceRecord>()
  for (let current = service; ; ) {
    seen.add(current)
    const selector = parseSelector(current.select)
    const named = selector.kind === "name" ? catalog.serviceNamed(service.networkId, selector.name) : undefined
    if (!named || seen.has(named)) return selector
    current = named
  }
}

export type Selectable = Pick<EndpointRecord, "workload" | "aliases" | "moreAliases" | "labels" | "ip" | "ip6">

/** Whether `selectEndpoints` returns this endpoint for its network. */
export function selects(selector: Selector, endpoint: Selectable): boolean {
  if (selector.kind === "any") return true
  if (selector.kind === "label") return endpoint.labels?.[selector.key] === selector.value
  if (selector.kind === "name")
    return [endpoint.workload, ...aliasesOf(endpoint)].some((name) => foldName(name) === selector.name)
  return containsAny(selector.subnet, addressesOf(endpoint))
}

/** The cost is that of the result, except for `any` and addresses, which read the network's endpoints. */
export function selectEndpoints(catalog: Catalog, networkId: string, selector: Selector): EndpointRecord[] {
  if (selector.kind === "any" || selector.kind === "addresses")
    return [...catalog.endpointsOf(networkId)].filter((each) => selects(selector, each))
  const tenant = catalog.networks.get(networkId)?.tenant
  const found =
    selector.kind === "label"
      ? catalog.endpointsOfLabel(labelSelectorText(selector.key, selector.value))
      : new Set([
          ...catalog.endpointsOfWorkload(selector.name, tenant),
          ...catalog.endpointsOfAlias(selector.name, tenant),
        ])
  return [...found].filter((each) => each.networkId === networkId)
}

/**
 * By name. The catalog must have the endpoints of the service's network. Nobody checks the members of a failed node,
 * but they may still work: until their next check they are left out only while a member of another node passes.
 */
export function membersOf(catalog: Catalog, service: ServiceRecord): Member[] {
  const recordOf = ({ id }: EndpointRecord) => catalog.records("members").get(memberId(service.id, id))
  const members = selectEndpoints(catalog, service.networkId, selectorOf(catalog, service))
    .sort((a, b) => (a.name < b.name ? -1 : 1))
    .map((endpoint) => memberOf(service, endpoint, recordOf(endpoint)))
  const isWatched = ({ endpoint }: Member) => catalog.alive.has(endpoint.nodeId) && !recordOf(endpoint)?.result?.isStale
  const hasOthers = members.some((each) => each.health === "passing" && isWatched(each))
  return members.map((member) => {
    if (member.health !== "passing" || isWatched(member)) return member
    const output = `not checked since node ${catalog.nameOf("nodes", member.endpoint.nodeId)} failed`
    return { ...member, health: hasOthers ? "critical" : "passing", output }
  })
}

function memberOf(service: ServiceRecord, endpoint: EndpointRecord, record: MemberRecord | undefined): Member {
  const { isPassing, output } = checkResultOf(service, endpoint, record)
  return { endpoint, health: record?.draining ? "draining" : isPassing ? "passing" : "critical", output }
}

/** Whether or not the member is drained. */
export function checkResultOf(service: ServiceRecord, endpoint: EndpointRecord, record: MemberRecord | undefined) {
  const result = record?.result && record.result.netnsId === endpoint.netnsId ? record.result : undefined
  const unchecked = checkOf(service) ? { isPassing: false, output: NOT_CHECKED } : { isPassing: true, output: "" }
  const why = whyNotReady(endpoint)
  return why ? { isPassing: false, output: why } : (result ?? unchecked)
}

/** What the endpoint's own record says against it. */
export function whyNotReady({ netns, state, owner, unhealthy, starting }: EndpointRecord): string | null {
  if (netns === null) return "the container is stopped"
  if (state !== "up") return `the endpoint is ${state}`
  // Docker names its container, and tells its health, after the attach.
  if (starting || owner?.id === "") return "the container is starting"
  return unhealthy ? "the container is unhealthy" : null
}

export function serviceView(catalog: Catalog, service: ServiceRecord): ServiceView {
  const { id, name, networkId, vips, ports, publish, select, intervalMs, fromLabels, origin, created } = service
  const [vip, vip6] = firstAndIpv6(vips)
  const members = membersOf(catalog, service).map(({ endpoint, health, output }) => {
    const [ip, ip6] = firstAndIpv6(addressesOf(endpoint).map(bareIp))
    return { name: endpoint.name, node: catalog.nameOf("nodes", endpoint.nodeId), ip, ip6, health, output }
  })
  const network = catalog.nameOf("networks", networkId)
  const tenant = catalog.networks.get(networkId)?.tenant ?? DEFAULT_TENANT
  const settings = { ports, publish, select, check: checkText(service), intervalMs }
  return { id, name, network, tenant, vip, vip6, ...settings, fromLabels, origin, members, created }
}

function firstAndIpv6(addresses: readonly string[]): [string, string | null] {
  return [addresses[0]!, addresses.find((each) => familyOf(each) === 6) ?? null]
}
