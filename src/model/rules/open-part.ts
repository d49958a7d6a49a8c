/**
 * The part of a network with `--closed-to` that needs no rule. It lists what is open and not what is locked, so that an
 * address which a node does not know yet is locked. So are broadcasts and multicast groups, which reach the targets too.
 */
import { parseSubnet } from "../addresses/ip.ts"
import { subnetTexts } from "../addresses/network-subnets.ts"
import type { ClusterState } from "../cluster-state.ts"
import { ruleSelects, type RuleSubject } from "./selection.ts"
import { type ContainerIdentity, isWithoutNames } from "../endpoints/container-identity.ts"
import { isUnidentified } from "../endpoints/endpoint-kind.ts"
import type { EndpointRecord } from "../endpoints/endpoint.ts"
import type { Closing } from "../networks/closed-to.ts"
import type { NetworkRecord } from "../networks/network.ts"
import { destinationsOf } from "../routing/settings.ts"
import { containsAny, formatSelector, parseSelector, type Selector } from "../services/selector.ts"
import { STAGES } from "../services/stages.ts"
import { CONSUL_END, type ConnectionEnd, resolveRule } from "./resolve.ts"
import { MEMBERSHIP_LABEL } from "../services/from-labels.ts"

/** The addresses that any member may have or listen to: link-local ones, multicast groups and the limited broadcast. */
export const SHARED_RANGES = ["169.254.0.0/16", "fe80::/10", "224.0.0.0/3", "ff00::/8"]
const ALL_ADDRESSES = ["0.0.0.0/0", "::/0"]

type Network = Closing & Pick<NetworkRecord, "id" | "subnets" | "routers">

export interface OpenPart {
  /** The selectors of the locked members. All other members are open. */
  targets: Selector[]
  /** The network's subnets. */
  subnets: string[]
  /** The destinations behind routes and routers. They are open, except for `subnets` and `SHARED_RANGES`. */
  routed: string[]
}

/** Returns null unless the network has `--closed-to`. The result depends on its services and routes. */
export function openPartOf(clusterState: ClusterState, network: Network): OpenPart | null {
  const { id, closed, closedTo, subnets, routers } = network
  if (closed || !closedTo?.length) return null
  const routed = routers ? ALL_ADDRESSES : [...clusterState.routesOf(id)].flatMap(destinationsOf)
  return {
    targets: closedTo.flatMap((text) => targetSelectors(clusterState, id, text)),
    subnets: subnetTexts(subnets),
    routed: [...new Set(routed)].sort(),
  }
}

/**
 * Resolves one selector of `--closed-to`. A service stands for its members at every stage of a change. Unlike in a rule,
 * a service does not hide the workloads of its name, because creating it would then unlock them. A service from
 * labels is stored after its first member, so its membership label counts too.
 */
export function targetSelectors(clusterState: ClusterState, networkId: string, text: string): Selector[] {
  const members = STAGES.flatMap((stage) => {
    const { to } = resolveRule(clusterState, { networkId, from: "any", to: text, ports: [] }, stage)
    return to.kind === "endpoints" ? to.selector : []
  })
  const own = parseSelector(text)
  if (own.kind === "name") members.push({ kind: "label", key: MEMBERSHIP_LABEL, value: own.name })
  return [...new Map([own, ...members].map((each) => [formatSelector(each), each])).values()]
}

/**
 * A container whose labels and aliases are not known yet is locked, because it may turn out to be a target. So is a
 * second copy of a Compose service, whose record lacks the names that would make it one.
 */
export function isOpenMember(
  { targets }: OpenPart,
  endpoint: RuleSubject &
    Pick<EndpointRecord, "owner" | "starting"> & { identity?: Partial<ContainerIdentity> | undefined },
): boolean {
  const lacksNames = isWithoutNames(endpoint.identity)
  const mayBeTarget = ({ kind }: Selector) =>
    isUnidentified(endpoint) ? kind !== "addresses" : lacksNames && kind === "name"
  return !targets.some((each) => ruleSelects(each, endpoint) || mayBeTarget(each))
}

/** Returns a function that says whether a connection across the network to this end needs a rule. */
export function lockedEnds(clusterState: ClusterState, network: Network): (to: ConnectionEnd) => boolean {
  const open = openPartOf(clusterState, network)
  if (!open) return () => Boolean(network.closed)
  const locked = [...open.subnets, ...SHARED_RANGES].map((each) => parseSubnet(each))
  const routed = open.routed.map((each) => parseSubnet(each))
  return ({ address, endpoint }) => {
    if (endpoint) return !isOpenMember(open, endpoint)
    if (address === CONSUL_END.address) return false
    return locked.some((each) => containsAny(each, [address])) || !routed.some((each) => containsAny(each, [address]))
  }
}
