/** The members of a service and their health, as a function of the cluster state and of a node's findings. */
import { isSecondCopy } from "../endpoints/container-identity.ts"
import { type Family, familyOf } from "../addresses/ip.ts"
import type { ClusterState } from "../cluster-state.ts"
import { addressesOf, bareAddressesOf, type EndpointRecord } from "../endpoints/endpoint.ts"
import { endpointsByNode, selectorNamesOf } from "../endpoints/references.ts"
import { DEFAULT_TENANT } from "../names.ts"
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
import { IN_FORCE, LEAVING, REQUESTED, STAGES } from "./stages.ts"

export interface Member {
  endpoint: EndpointRecord
  /** The health that is reported to users. `healthIn` returns the health that decides which traffic the member gets. */
  health: Health
  /** The reason for the health, or the output of the last check that changed it. */
  output: string
  /** The address family in which the member fails, although it passes in the other. */
  failsIn?: Family
  /** The families in which connections of published ports do not reach the member's program. */
  blockedIn?: readonly Family[]
  /** True if the member passed its last check, but nothing checks it now. */
  isUnverified?: boolean
  /** True if the member fails only because its program leaves connections unaccepted, or answers late. */
  isStalled?: boolean
  unserved?: Verdict["unserved"]
  /** True if the member gets connections although it is stalled or its host is silent, because no other member passes. */
  isTried?: boolean
  /** True if the member's host has failed, so that open connections to it are reset. */
  isLost?: boolean
}

const BOTH_FAMILIES = [4, 6] as const

export const NOT_CHECKED = "not checked yet"
export const GOING_DOWN = "its node is going down"
export const WORKLOAD_STOPPING = "the workload is stopping"
export const CONTAINER_STOPPING = "the container is stopping"
export const WORKLOAD_PAUSED = "the workload is paused"
export const CONTAINER_PAUSED = "the container is paused"

/** Whether a member fails only because it is about to end. */
export function isWithdrawn({ output }: Pick<Verdict, "output">): boolean {
  return output === GOING_DOWN || output === WORKLOAD_STOPPING || output === CONTAINER_STOPPING
}

/** The parsed selector of each service record, cached because every change of a member needs it. */
const selectors = new WeakMap<MemberSettings, Selector>()

/**
 * Returns the selector of a service's members. A service that selects another service's name has that one's members.
 */
export function selectorOf(clusterState: ClusterState, service: ServiceRecord, stage = REQUESTED): Selector {
  let seen: Set<ServiceRecord> | undefined
  for (let current = service; ;) {
    const selector = selectors.getOrInsertComputed(stage(current), ({ select }) => parseSelector(select))
    const named = selector.kind === "name" ? clusterState.serviceNamed(service.networkId, selector.name) : undefined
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
  if (selector.kind === "name") return selectorNamesOf(endpoint).includes(selector.name)
  return containsAny(selector.subnet, addressesOf(endpoint))
}

/**
 * Returns the network's endpoints that the selector matches. The cost grows with the result, except for `any` and
 * addresses, which read all endpoints of the network.
 */
export function selectEndpoints(clusterState: ClusterState, networkId: string, selector: Selector): EndpointRecord[] {
  if (selector.kind === "any" || selector.kind === "addresses")
    return [...clusterState.endpointsOf(networkId)].filter((each) => selects(selector, each))
  const tenant = clusterState.networks.get(networkId)?.tenant
  const found =
    selector.kind === "label"
      ? clusterState.endpointsOfLabel(labelSelectorText(selector.key, selector.value))
      : new Set([
          ...clusterState.endpointsOfWorkload(selector.name, tenant),
          ...clusterState.endpointsOfAlias(selector.name, tenant),
          ...endpointsByNode(clusterState, selector.name, tenant),
        ])
  return [...found].filter((each) => each.networkId === networkId)
}

export function selectedEndpoints(
  clusterState: ClusterState,
  service: ServiceRecord,
  stage = REQUESTED,
): EndpointRecord[] {
  const selector = selectorOf(clusterState, service, stage)
  // A second copy and a one-off container lack the aliases of their service, but a label would still select them.
  const standsAside = (each: EndpointRecord) =>
    (each.identity?.service && isSecondCopy(each) && selector.kind !== "name") ||
    (each.identity?.isOneOff && selector.kind === "label")
  return selectEndpoints(clusterState, service.networkId, selector).filter((each) => !standsAside(each))
}

/**
 * Returns the service's members, sorted by name. The cluster state must have the endpoints of the service's network.
 */
export function membersOf(clusterState: ClusterState, service: ServiceRecord, findings = NO_FINDINGS): Member[] {
  const endpoints = selectedEndpoints(clusterState, service, IN_FORCE).sort((a, b) => (a.name < b.name ? -1 : 1))
  const checked = endpoints.map((endpoint) => memberOf(clusterState, service, endpoint, findings))
  const members = withoutUnreachable(clusterState, checked, findings)
  return members.some(({ isStalled }) => isStalled) ? tryingStalled(members, findings) : members
}

/**
 * Gives connections to stalled members in each family in which no member passes. A load or a slow database that delays
 * all members must not make the service refuse its clients.
 */
function tryingStalled(members: Member[], findings: Findings): Member[] {
  const passing = members.filter(({ health }) => health === "passing")
  const uncovered = BOTH_FAMILIES.filter((family) => passing.every(({ failsIn }) => failsIn === family))
  return members.map((member) => {
    if (!member.isStalled || isSilent(findings.reachOf(member.endpoint))) return member
    const needed = uncovered.filter((family) => family !== member.failsIn)
    if (needed.length === 0) return member
    const failsIn = BOTH_FAMILIES.find((family) => !needed.includes(family))
    return { ...member, isTried: true, failsIn, output: `${member.output}; it is tried, as no other member passes` }
  })
}

/** Takes the traffic from members whose hosts do not answer this node, or may have failed. */
function withoutUnreachable(clusterState: ClusterState, members: Member[], findings: Findings): Member[] {
  const reachOf = ({ endpoint }: Member) => findings.reachOf(endpoint)
  const isOnSilentHost = (member: Member) => isSilent(reachOf(member))
  // A member may be dead if its node has failed, and this node cannot tell whether the host has failed too.
  const mayBeDead = (member: Member) => member.isUnverified === true && reachOf(member) !== "kernel"
  const isInDoubt = (member: Member) => mayBeDead(member) || reachOf(member) === "outdated"
  if (!members.some((each) => isOnSilentHost(each) || isInDoubt(each))) return members
  const reachable = members.filter((each) => each.health === "passing" && !isOnSilentHost(each))
  const certain = reachable.filter((each) => !isInDoubt(each))
  const uncovered = BOTH_FAMILIES.filter((family) => certain.every(({ failsIn }) => failsIn === family))
  const isNeeded = ({ failsIn }: Member) => uncovered.some((family) => family !== failsIn)
  return members.map((member): Member => {
    if (!isOnSilentHost(member) && (!isInDoubt(member) || isNeeded(member))) return member
    const node = clusterState.nameOf("nodes", member.endpoint.nodeId)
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

/** Returns the endpoints that are not members and get no new connections, but whose open TCP connections stay. */
export function standbysOf(clusterState: ClusterState, service: ServiceRecord, findings = NO_FINDINGS): Member[] {
  const changing = changingMembers(clusterState, service)
  const listed = new Set(changing.map(({ endpoint }) => endpoint))
  const kept = formerMembersOf(clusterState, service)
    .filter((endpoint) => !listed.has(endpoint))
    .map((endpoint): Member => {
      return {
        endpoint,
        health: "critical",
        output: "no longer selected",
        isLost: findings.reachOf(endpoint) === "lost",
      }
    })
  return [...changing, ...kept]
}

/** Returns the former selectors that keep their connections: the service's own, and those of a service that it selects. */
export function keptSelectors(clusterState: ClusterState, service: ServiceRecord): Selector[] {
  const kept: Selector[] = []
  selectorOf(clusterState, service, (owner) => {
    for (const select of owner.kept ?? []) kept.push(resolveKept(clusterState, owner, select))
    return IN_FORCE(owner)
  })
  return kept
}

/** Resolves one of the service's former selectors, which may be the name of another service. */
export function resolveKept(clusterState: ClusterState, service: ServiceRecord, select: string): Selector {
  return selectorOf(clusterState, service, (each) => (each.id === service.id ? { ...each, select } : IN_FORCE(each)))
}

/** Returns the endpoints that only a kept selector has, sorted by name. */
export function formerMembersOf(
  clusterState: ClusterState,
  service: ServiceRecord,
  kept = keptSelectors(clusterState, service),
): EndpointRecord[] {
  if (kept.length === 0) return []
  const inForce = selectorOf(clusterState, service, IN_FORCE)
  const endpoints = new Set(kept.flatMap((selector) => selectEndpoints(clusterState, service.networkId, selector)))
  return [...endpoints].filter((endpoint) => !selects(inForce, endpoint)).sort((a, b) => (a.name < b.name ? -1 : 1))
}

/** Returns the endpoints that a changing selector is about to select, or has just dropped. */
function changingMembers(clusterState: ClusterState, service: ServiceRecord): Member[] {
  let isChanging = false
  const inForce = selectorOf(clusterState, service, (each) => {
    isChanging ||= (each.previous ?? each.leaving) !== undefined
    return IN_FORCE(each)
  })
  if (!isChanging) return []
  const others = [REQUESTED, LEAVING]
    .map((stage) => selectorOf(clusterState, service, stage))
    .filter((selector) => formatSelector(selector) !== formatSelector(inForce))
  const endpoints = new Set(others.flatMap((selector) => selectEndpoints(clusterState, service.networkId, selector)))
  return [...endpoints]
    .filter((endpoint) => !selects(inForce, endpoint))
    .map((endpoint) => memberOf(clusterState, service, endpoint, NO_FINDINGS))
}

function memberOf(
  clusterState: ClusterState,
  service: ServiceRecord,
  endpoint: EndpointRecord,
  findings: Findings,
): Member {
  const id = memberId(service.id, endpoint.id)
  const { nodeId } = endpoint
  const record = clusterState.records("members").get(id)
  const found = whyNotReady(endpoint) ? undefined : findings.verdictOf(id)
  const { isPassing, output, failsIn, isStalled, unserved } = found ?? checkResultOf(service, endpoint, record)
  if (record?.draining || clusterState.nodes.get(nodeId)?.drained) return { endpoint, health: "draining", output }
  if (!isPassing) return { endpoint, health: "critical", output, ...(isStalled && { isStalled, failsIn }) }
  const unforwarded = service.publish.length > 0 ? findings.blockedFamiliesOf(endpoint) : []
  const blockedIn = unserved?.lacksPublished ? BOTH_FAMILIES : unforwarded
  const member = {
    endpoint,
    health: "passing",
    output,
    ...(blockedIn.length > 0 && { blockedIn }),
    ...(unserved && { unserved }),
    ...(failsIn && { failsIn }),
  } as const
  // A daemon that answers also reports which of its members fail, so the member counts as checked.
  const isChecked = found !== undefined || findings.reachOf(endpoint) === "daemon"
  if (isChecked || (clusterState.alive.has(nodeId) && !record?.result?.isStale)) return member
  return {
    ...member,
    isUnverified: true,
    output: `not checked since node ${clusterState.nameOf("nodes", nodeId)} failed`,
  }
}

/**
 * Returns the health that decides a member's traffic in one family. Only `passing` gets new connections; `draining`
 * keeps its open connections, and `critical` keeps only its TCP connections.
 */
export function healthIn({ health, failsIn, isTried }: Member, family: Family): Health {
  if (failsIn === family) return "critical"
  return isTried ? "passing" : health
}

/** Returns the member's check result according to the cluster state, whether or not the member is drained. */
export function checkResultOf(service: ServiceRecord, endpoint: EndpointRecord, record?: MemberRecord): Verdict {
  const result = record?.result && record.result.netnsId === endpoint.netnsId ? record.result : undefined
  const unchecked = checkOf(service) ? { isPassing: false, output: NOT_CHECKED } : { isPassing: true, output: "" }
  const why = whyNotReady(endpoint)
  const next = !service.previous && result?.next?.change === service.updated ? result?.next : undefined
  return why ? { isPassing: false, output: why } : (next ?? result ?? unchecked)
}

/** Returns why the endpoint's own record rules it out as a passing member, or null if it does not. */
export function whyNotReady({ netns, state, owner, unhealthy, starting }: EndpointRecord): string | null {
  if (netns === null) return "the container is stopped"
  if (state !== "up") return `the endpoint is ${state}`
  // Docker reports a container's id and health only after the attach, so an owner without an id is still starting.
  if (starting || owner?.id === "") return "the container is starting"
  return unhealthy ? "the container is unhealthy" : null
}

/** Returns a service as the API shows it. `connections` has the counts by endpoint id, if they were asked for. */
export function serviceView(
  clusterState: ClusterState,
  service: ServiceRecord,
  findings = NO_FINDINGS,
  connections?: ReadonlyMap<string, number>,
): ServiceView {
  const { id, name, networkId, vips, ports, publish, select, intervalMs, fromLabels, origin, created } = service
  const { checkHost, checkPort, checkTimeoutMs, checkFailures, affinity, prefer } = service
  const [vip, vip6] = firstAndIpv6(vips)
  const countOf = (endpoint: EndpointRecord) => connections && { connections: connections.get(endpoint.id) ?? 0 }
  const members = membersOf(clusterState, service, findings).map((member) => ({
    ...memberView(clusterState, member, findings, memberId(id, member.endpoint.id)),
    ...countOf(member.endpoint),
  }))
  const former = formerMembersOf(clusterState, service).map((endpoint) => ({
    name: endpoint.name,
    node: clusterState.nameOf("nodes", endpoint.nodeId),
    ...countOf(endpoint),
  }))
  const formerMembers = former.length > 0 ? former : undefined
  const network = clusterState.nameOf("networks", networkId)
  const tenant = clusterState.networks.get(networkId)?.tenant ?? DEFAULT_TENANT
  const settings = {
    ports,
    publish,
    publishFrom: service.publishFrom,
    select,
    check: checkText(service),
    intervalMs,
    checkHost,
    checkPort,
    checkTimeoutMs,
    checkFailures,
    affinity,
    prefer,
  }
  return { id, name, network, tenant, vip, vip6, ...settings, fromLabels, origin, members, formerMembers, created }
}

function memberView(
  clusterState: ClusterState,
  member: Member,
  findings: Findings,
  id: string,
): ServiceView["members"][number] {
  const { endpoint, health, failsIn, unserved } = member
  const [ip, ip6] = firstAndIpv6(bareAddressesOf(endpoint))
  const node = clusterState.nameOf("nodes", endpoint.nodeId)
  const limits = { ...(failsIn && { failsIn }), ...(unserved && { unserved: unserved.why }) }
  const view = { name: endpoint.name, node, ip, ip6, health, output: member.output, ...limits }
  if (member.isTried) return { ...view, tried: true }
  if (member.isUnverified) return { ...view, unverified: true }
  const { isInherited } = findings.verdictOf(id) ?? clusterState.records("members").get(id)?.result ?? {}
  if (health === "passing" && (isInherited || findings.awaitsCheck(id)))
    return { ...view, unverified: true, output: `no check has passed since the daemon of node ${node} started` }
  const isKnown = findings.reachOf(endpoint) === "daemon" || !findings.mayBeOutdated(endpoint)
  if (health !== "passing" || isKnown) return view
  return { ...view, unverified: true, output: `neither a server nor the daemon of node ${node} answers` }
}

function firstAndIpv6(addresses: readonly string[]): [string, string | null] {
  return [addresses[0]!, addresses.find((each) => familyOf(each) === 6) ?? null]
}

/** Whether a service from labels has no member. It then ends, unless it waits for a container that restarts. */
export function hasLostMembers(clusterState: ClusterState, service: ServiceRecord): boolean {
  return (
    service.fromLabels === true && STAGES.every((stage) => selectedEndpoints(clusterState, service, stage).length === 0)
  )
}

export function waitingServices(clusterState: ClusterState): ServiceRecord[] {
  return [...clusterState.records("services").values()].filter((each) => hasLostMembers(clusterState, each))
}
