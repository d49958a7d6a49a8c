/**
 * Filters a node's events, problems and metrics by tenant. They are not part of the cluster state, so its per-tenant
 * view does not cover them. An item that names no tenant may concern any tenant, so only administrators see it.
 */
import type { Labels } from "../base/measures.ts"
import { fieldsWithoutSecrets, withoutSecrets } from "../base/secrets.ts"
import { sortedBy } from "../base/sort.ts"
import type { NetworkRecord } from "../model/networks/network.ts"
import { consulClients } from "../model/rules/consul-clients.ts"
import type { EventView } from "../model/event.ts"
import { healthOf, type StatusView } from "../model/nodes/node.ts"
import type { ObservationView } from "../model/nodes/observation.ts"
import { sharedNetworks } from "../model/services/ports.ts"
import { withTenant } from "../model/tenants/tenant-hints.ts"
import { ALL_TENANTS, DEFAULT_TENANT } from "../model/tenants/tenant.ts"
import type { RouteCall } from "./route.ts"
import type { Problem } from "../model/problem.ts"

export type Viewer = Pick<RouteCall, "node" | "caller" | "tenant">

function maySee({ caller, tenant }: Viewer, owner: string | undefined): boolean {
  return owner === undefined ? caller.tenants === null : tenant === ALL_TENANTS || tenant === owner
}

/** Whether the viewer may see the event. Every caller may list the nodes, so every caller sees events about nodes. */
export function maySeeEvent(viewer: Viewer, { tenant, type }: EventView): boolean {
  return maySee(viewer, tenant) || type.startsWith("node_")
}

/** Returns the event with its tokens masked, or null if the viewer may not see the event. */
export function shownEvent(viewer: Viewer, event: EventView): EventView | null {
  if (!maySeeEvent(viewer, event)) return null
  const shown = { ...event, message: withoutSecrets(event.message), fields: fieldsWithoutSecrets(event.fields) }
  const { tenant: owner, ...rest } = shown
  if (owner === undefined || owner === DEFAULT_TENANT) return rest
  // A tenant sees no event from before its creation, because a removed tenant may have had the same name.
  const since = viewer.caller.tenants && viewer.node.clusterState.find("tenants", owner)?.created
  return since && event.time < since ? null : { ...shown, tenant: withoutSecrets(owner) }
}

/**
 * Whether the caller is on the host and has no token. It counts as the host's monitoring, but can access only `default`.
 */
function isMonitor({ caller }: Viewer): boolean {
  return caller.grant === null && caller.tenants !== null && !caller.workload
}

/**
 * Whether the caller is a workload or has a tenant's token. Only then are the errors of other tenants left out entirely.
 */
function isTenant(viewer: Viewer): boolean {
  return viewer.caller.tenants !== null && !isMonitor(viewer)
}

/**
 * Whether the viewer is the host's monitoring (a caller without a token) on a node that is limited to tenants. Such a
 * viewer sees the node's network paths to all peers, because the node works only for its own tenants.
 */
function monitorsLimitedNode(viewer: Viewer): boolean {
  return isMonitor(viewer) && viewer.node.clusterState.nodes.get(viewer.node.id)?.tenants !== undefined
}

/**
 * Returns a predicate that tells by a peer's name whether the path from `nodeId` to that peer matters to the viewer. A
 * path matters if it carries frames of the viewer's tenant. For the host's monitoring, a path between nodes that are
 * not limited matters too, because no tenant can break it.
 */
function usedPaths(viewer: Viewer, nodeId: string): (peer: string) => boolean {
  const { node } = viewer
  const { clusterState } = node
  if (viewer.caller.tenants === null || monitorsLimitedNode(viewer)) return () => true
  // The paths to all peers matter if the viewer sees all tenants, or if a client asks about another node: a client
  // lacks the endpoints of networks that it does not take part in.
  if (!clusterState.isPart || (node.store === null && nodeId !== node.id)) return () => true
  const peerIds = sharedNetworks(clusterState, nodeId).flatMap(([, nodeIds]) => nodeIds)
  const peers = new Set(peerIds.map((id) => clusterState.nameOf("nodes", id)))
  if (isMonitor(viewer)) for (const { name, tenants } of clusterState.nodes.values()) if (!tenants) peers.add(name)
  return (peer) => peers.has(peer)
}

/**
 * Filters problems for the viewer. A tenant does not see the problems of other tenants, or of paths that only other
 * tenants use. A problem of the node as a whole is reduced to its code for a tenant. Other viewers see the errors of
 * tenants outside their request in the same reduced form.
 */
export function shownProblems(viewer: Viewer, problems: readonly Problem[], nodeId = viewer.node.id): Problem[] {
  const isUsed = usedPaths(viewer, nodeId)
  return problems.flatMap(({ tenant: owner, ...whole }): Problem[] => {
    const problem = viewer.caller.tenants === null ? whole : withoutHostFacts(whole)
    const { code, level, peer } = problem
    if (peer !== undefined && !isUsed(peer)) return []
    if (!maySee(viewer, owner)) {
      const isOfNode = owner === undefined || (level === "error" && !isTenant(viewer))
      return isOfNode ? [{ code, message: `problem ${code}`, hint: askAdministrator(code), level }] : []
    }
    if (owner === undefined || owner === DEFAULT_TENANT) return [problem]
    return [
      {
        ...problem,
        tenant: owner,
        message: `tenant ${owner}: ${problem.message}`,
        hint: withTenant(problem.hint, owner),
        ...(problem.ownHint && { ownHint: withTenant(problem.ownHint, owner) }),
        ...(problem.symptom && { symptom: `tenant ${owner}: ${problem.symptom}` }),
      },
    ]
  })
}

/** Leaves out the problem's cause and its remedy, which show the host's firewall, routes and resources. */
function withoutHostFacts({ cause: _cause, ownHint, symptom, ...problem }: Problem): Problem {
  if (symptom === undefined) return { ...problem, hint: ownHint ?? problem.hint }
  return { ...problem, message: symptom, hint: askAdministrator(problem.code) }
}

function askAdministrator(code: string): string {
  return `an administrator sees details in \`ovl status\`; \`ovl explain ${code}\``
}

/** Filters observations for the viewer. A tenant sees only those of its own networks, ports and routes. */
export function shownObservations(viewer: Viewer, observations: readonly ObservationView[] | undefined) {
  return observations?.filter(({ tenant }) => maySee(viewer, tenant))
}

/**
 * Filters the node's status for the viewer. An error that is left out does not make the node degraded for the viewer.
 */
export function shownStatus(viewer: Viewer, status: StatusView): StatusView {
  const problems = shownProblems(viewer, status.problems)
  const forwarding = status.forwarding?.filter(({ tenant }) => viewer.caller.tenants === null || maySee(viewer, tenant))
  const shown = {
    ...status,
    forwarding: forwarding?.length ? forwarding : undefined,
    observations: status.observations.filter(({ tenant }) => maySee(viewer, tenant)),
    problems,
    health: healthOf({ ...status, problems }),
  }
  if (viewer.caller.tenants === null) return shown
  const {
    backup: _backup,
    localBackups: _local,
    lastBackup: _last,
    downgradeBlockers: _blockers,
    tunnel: _tunnel,
    cni: _cni,
    ...rest
  } = shown
  const isUsed = usedPaths(viewer, viewer.node.id)
  return {
    ...rest,
    networks: viewer.node.clusterState.networks.size,
    paths: status.paths.filter(({ node }) => isUsed(node)),
  }
}

/**
 * Returns the networks that a workload may monitor, that of the called gateway first: those of its own that have
 * `--prometheus`, and whose gateway would admit it. Returns null for any other caller.
 */
export function monitoredNetworks({
  node: { clusterState, id },
  caller: { workload },
}: Viewer): NetworkRecord[] | null {
  if (!workload) return null
  const own = clusterState.endpointsOfWorkloadOn(
    id,
    workload.name,
    clusterState.networks.get(workload.networkId)?.tenant,
  )
  const networks = own.flatMap((endpoint) => {
    const network = clusterState.networks.get(endpoint.networkId)
    if (!network?.prometheus) return []
    const clients = consulClients(clusterState, network, id).values()
    return clients.some(({ endpointId, isAllowed }) => isAllowed && endpointId === endpoint.id) ? network : []
  })
  return sortedBy(networks, (each) => (each.id === workload.networkId ? "" : each.name))
}

/**
 * Returns a predicate that tells by its labels whether the viewer may see a metric's value. A value about a network has
 * the label `tenant`, unless the network belongs to `default`. A viewer of `default` also sees the values about the
 * node. A workload sees no `subject`, which may name any network, port or container.
 */
export function visibleValues(viewer: Viewer): (labels: Labels) => boolean {
  const own = monitoredNetworks(viewer)?.map(({ name }) => name)
  return ({ tenant, network, subject }) => {
    if (own && (subject !== undefined || (network !== undefined && !own.includes(network)))) return false
    const owner = tenant ?? (network === undefined ? undefined : DEFAULT_TENANT)
    return maySee(viewer, owner) || (owner === undefined && viewer.tenant === DEFAULT_TENANT)
  }
}
