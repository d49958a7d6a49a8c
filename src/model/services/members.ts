/** The members of a service and their health, as a function of the catalog and of a node's findings. */
import { bareIp, type Family, familyOf } from "../addresses/ip.ts"
import type { Catalog } from "../catalog.ts"
import { addressesOf, type EndpointRecord } from "../endpoint.ts"
import { aliasesOf } from "../aliases.ts"
import { DEFAULT_TENANT, foldName } from "../names.ts"
import { type Findings, isSilent, NO_FINDINGS, type Verdict } from "./findings.ts"
import { formatSelector, labelSelectorText, parseSelector, type Selector, containsAny } from "./selector.ts"
import {
  type Health,
  memberId,
  type MemberRecord,
  type MemberSettings,
  type ServiceRecord,
  type ServiceView,
} from "./service.ts"
import { checkOf, checkText } from "./settings.ts"
import { IN_FORCE, LEAVING, REQUESTED } from "./stages.ts"

export interface Member {
  endpoint: EndpointRecord
  /** As it is reported. `healthIn` tells what the member gets. */
  health: Health
  /** The reason, or the output of the last check that changed the health. */
  output: string
  /** It passes only in the other family. */
  failsIn?: Family
  /** It passed its last check, and nothing checks it now. */
  isUnverified?: boolean
  /** Its host does not answer, but no other member passes. */
  isTried?: boolean
  /** Its host has failed: open connections are reset. */
  isLost?: boolean
}

export const NOT_CHECKED = "not checked yet"
export const GOING_DOWN = "its node is going down"

/** Parsed once for each record, since every change of a member needs it. */
const selectors = new WeakMap<MemberSettings, Selector>()

/** A service that selects the name of another one has its members. */
export function selectorOf(catalog: Catalog, service: ServiceRecord, stage = REQUESTED): Selector {
  let seen: Set<ServiceRecord> | undefined
  for (let current = service; ; ) {
    const selector = selectors.getOrInsertComputed(stage(current), ({ select }) => parseSelector(select))
    const named = selector.kind === "name" ? catalog.serviceNamed(service.networkId, selector.name) : undefined
    if (!named || named === current || seen?.has(named)) return selector
    seen = (seen ?? new Set()).add(current)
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

export function selectedEndpoints(catalog: Catalog, service: ServiceRecord, stage = REQUESTED): EndpointRecord[] {
  return selectEndpoints(catalog, service.networkId, selectorOf(catalog, service, stage))
}

/** By name. The catalog must have the endpoints of the service's network. */
export function membersOf(catalog: Catalog, service: ServiceRecord, findings = NO_FINDINGS): Member[] {
  const endpoints = selectedEndpoints(catalog, service, IN_FORCE).sort((a, b) => (a.name < b.name ? -1 : 1))
  const members = endpoints.map((endpoint) => memberOf(catalog, service, endpoint, findings))
  const reachOf = ({ endpoint }: Member) => findings.reachOf(endpoint)
  const isOnSilentHost = (member: Member) => isSilent(reachOf(member))
  // Its node has failed, and this one cannot tell whether the host has too.
  const mayBeDead = (member: Member) => member.isUnverified === true && reachOf(member) !== "kernel"
  const isInDoubt = (member: Member) => mayBeDead(member) || reachOf(member) === "outdated"
  if (!members.some((each) => isOnSilentHost(each) || isInDoubt(each))) return members
  const reachable = members.filter((each) => each.health === "passing" && !isOnSilentHost(each))
  const certain = reachable.filter((each) => !isInDoubt(each))
  const uncovered = ([4, 6] as const).filter((family) => certain.every(({ failsIn }) => failsIn === family))
  const isNeeded = ({ failsIn }: Member) => uncovered.some((family) => family !== failsIn)
  return members.map((member): Member => {
    if (!isOnSilentHost(member) && (!isInDoubt(member) || isNeeded(member))) return member
    const node = catalog.nameOf("nodes", member.endpoint.nodeId)
    if (reachOf(member) === "outdated")
      return withoutTraffic(member, `node ${node} has no daemon, and cannot answer the newer endpoints of this node`)
    if (!isOnSilentHost(member)) return withoutTraffic(member, member.output)
    const why = `node ${node} does not answer`
    if (member.health === "passing" && reachable.length === 0)
      return { ...withoutTraffic(member, `${why}; it is tried, as no other member passes`), isTried: true }
    return { ...withoutTraffic(member, why), isLost: reachOf(member) === "lost" }
  })
}

function withoutTraffic(member: Member, output: string): Member {
  return member.health === "passing" ? { ...member, health: "critical", output, isUnverified: false } : member
}

/** The endpoints that a change is about to select, or has just left. They get no new connections. */
export function standbysOf(catalog: Catalog, service: ServiceRecord): Member[] {
  let isChanging = false
  const inForce = selectorOf(catalog, service, (each) => {
    isChanging ||= (each.previous ?? each.leaving) !== undefined
    return IN_FORCE(each)
  })
  if (!isChanging) return []
  const others = [REQUESTED, LEAVING]
    .map((stage) => selectorOf(catalog, service, stage))
    .filter((selector) => formatSelector(selector) !== formatSelector(inForce))
  const endpoints = new Set(others.flatMap((selector) => selectEndpoints(catalog, service.networkId, selector)))
  return [...endpoints]
    .filter((endpoint) => !selects(inForce, endpoint))
    .map((endpoint) => memberOf(catalog, service, endpoint, NO_FINDINGS))
}

function memberOf(catalog: Catalog, service: ServiceRecord, endpoint: EndpointRecord, findings: Findings): Member {
  const [id, { nodeId }] = [memberId(service.id, endpoint.id), endpoint]
  const record = catalog.records("members").get(id)
  const found = whyNotReady(endpoint) ? undefined : findings.verdictOf(id)
  const { isPassing, output, failsIn } = found ?? checkResultOf(service, endpoint, record)
  if (record?.draining || catalog.nodes.get(nodeId)?.drained) return { endpoint, health: "draining", output }
  if (!isPassing) return { endpoint, health: "critical", output }
  const member = { endpoint, health: "passing", output, ...(failsIn && { failsIn }) } as const
  // A daemon that answers also tells which of its members fail.
  const isChecked = found !== undefined || findings.reachOf(endpoint) === "daemon"
  if (isChecked || (catalog.alive.has(nodeId) && !record?.result?.isStale)) return member
  return { ...member, isUnverified: true, output: `not checked since node ${catalog.nameOf("nodes", nodeId)} failed` }
}

/** Only `passing` gets new connections. `draining` keeps those that it has, and `critical` those of TCP. */
export function healthIn({ health, failsIn, isTried }: Member, family: Family): Health {
  if (failsIn === family) return "critical"
  return isTried ? "passing" : health
}

/** As the catalog has it, whether or not the member is drained. */
export function checkResultOf(service: ServiceRecord, endpoint: EndpointRecord, record?: MemberRecord): Verdict {
  const result = record?.result && record.result.netnsId === endpoint.netnsId ? record.result : undefined
  const unchecked = checkOf(service) ? { isPassing: false, output: NOT_CHECKED } : { isPassing: true, output: "" }
  const why = whyNotReady(endpoint)
  const next = !service.previous && result?.next?.change === service.updated ? result?.next : undefined
  return why ? { isPassing: false, output: why } : (next ?? result ?? unchecked)
}

/** What the endpoint's own record says against it. */
export function whyNotReady({ netns, state, owner, unhealthy, starting }: EndpointRecord): string | null {
  if (netns === null) return "the container is stopped"
  if (state !== "up") return `the endpoint is ${state}`
  // Docker names its container, and tells its health, after the attach.
  if (starting || owner?.id === "") return "the container is starting"
  return unhealthy ? "the container is unhealthy" : null
}

export function serviceView(catalog: Catalog, service: ServiceRecord, findings = NO_FINDINGS): ServiceView {
  const { id, name, networkId, vips, ports, publish, select, intervalMs, fromLabels, origin, created } = service
  const { checkHost, checkPort, affinity, prefer } = service
  const [vip, vip6] = firstAndIpv6(vips)
  const members = membersOf(catalog, service, findings).map((member) => memberView(catalog, member, findings))
  const network = catalog.nameOf("networks", networkId)
  const tenant = catalog.networks.get(networkId)?.tenant ?? DEFAULT_TENANT
  const settings = {
    ports,
    publish,
    select,
    check: checkText(service),
    intervalMs,
    checkHost,
    checkPort,
    affinity,
    prefer,
  }
  return { id, name, network, tenant, vip, vip6, ...settings, fromLabels, origin, members, created }
}

function memberView(catalog: Catalog, member: Member, findings: Findings): ServiceView["members"][number] {
  const { endpoint, health, failsIn } = member
  const [ip, ip6] = firstAndIpv6(addressesOf(endpoint).map(bareIp))
  const node = catalog.nameOf("nodes", endpoint.nodeId)
  const view = { name: endpoint.name, node, ip, ip6, health, output: member.output, ...(failsIn && { failsIn }) }
  if (member.isUnverified) return { ...view, unverified: true }
  const isKnown = findings.reachOf(endpoint) === "daemon" || !findings.mayBeOutdated(endpoint)
  if (health !== "passing" || isKnown) return view
  return { ...view, unverified: true, output: `neither a server nor the daemon of node ${node} answers` }
}

function firstAndIpv6(addresses: readonly string[]): [string, string | null] {
  return [addresses[0]!, addresses.find((each) => familyOf(each) === 6) ?? null]
}
