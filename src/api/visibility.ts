/**
 * What a caller is shown of a node's events, problems and metrics, which no catalog has. What names no tenant may
 * concern any of them, so it is for administrators.
 */
import type { Labels } from "../base/measures.ts"
import { fieldsWithoutSecrets, withoutSecrets } from "../base/secrets.ts"
import type { EventView } from "../model/event.ts"
import { healthOf, type Problem, type StatusView } from "../model/node.ts"
import { sharedNetworks } from "../model/services/ingress.ts"
import { withTenant } from "../model/tenant-hints.ts"
import { ALL_TENANTS, DEFAULT_TENANT } from "../model/tenant.ts"
import type { RouteCall } from "./route.ts"

export type Viewer = Pick<RouteCall<unknown, unknown>, "node" | "caller" | "tenant">

function maySee({ caller, tenant }: Viewer, owner: string | undefined): boolean {
  return owner === undefined ? caller.tenants === null : tenant === ALL_TENANTS || tenant === owner
}

/** Every caller may list the nodes, so it gets their events. */
export function maySeeEvent(viewer: Viewer, { tenant, type }: EventView): boolean {
  return maySee(viewer, tenant) || type.startsWith("node_")
}

/** Null if the viewer may not see it. Tokens in it are hidden. */
export function shownEvent(viewer: Viewer, event: EventView): EventView | null {
  if (!maySeeEvent(viewer, event)) return null
  const shown = { ...event, message: withoutSecrets(event.message), fields: fieldsWithoutSecrets(event.fields) }
  const { tenant: owner, ...rest } = shown
  if (owner === undefined || owner === DEFAULT_TENANT) return rest
  // A former tenant may have had the same name.
  const since = viewer.caller.tenants && viewer.node.catalog.find("tenants", owner)?.created
  return since && event.time < since ? null : { ...shown, tenant: withoutSecrets(owner) }
}

/** A caller without a token is the host's own monitoring, although it reaches only `default`. */
function isMonitor({ caller }: Viewer): boolean {
  return caller.grant === null && caller.tenants !== null
}

/** Only the token of a tenant is spared the errors of others. */
function isTenant({ caller }: Viewer): boolean {
  return caller.grant !== null && caller.tenants !== null
}

/** A limited node works only for its tenants, so all its paths are theirs. */
function monitorsLimitedNode(viewer: Viewer): boolean {
  return isMonitor(viewer) && viewer.node.catalog.nodes.get(viewer.node.id)?.tenants !== undefined
}

/**
 * Says by a node's name whether the path from `nodeId` to it matters to the viewer: its tenant has frames on it. To a
 * monitor also a path between nodes that are not limited, which no tenant can break.
 */
function usedPaths(viewer: Viewer, nodeId: string): (peer: string) => boolean {
  const { node } = viewer
  const { catalog } = node
  if (viewer.caller.tenants === null || monitorsLimitedNode(viewer)) return () => true
  // A client lacks the endpoints of networks that it does not take part in.
  if (!catalog.isPart || (node.store === null && nodeId !== node.id)) return () => true
  const peerIds = sharedNetworks(catalog, nodeId).flatMap(([, nodeIds]) => nodeIds)
  const peers = new Set(peerIds.map((id) => catalog.nameOf("nodes", id)))
  if (isMonitor(viewer)) for (const { name, tenants } of catalog.nodes.values()) if (!tenants) peers.add(name)
  return (peer) => peers.has(peer)
}

/**
 * For a tenant, leaves out the problems of others, and of paths that only they use. Of a problem of the node as a whole it
 * sees only the code, as other viewers do of another tenant's error.
 */
export function shownProblems(viewer: Viewer, problems: readonly Problem[], nodeId = viewer.node.id): Problem[] {
  const isUsed = usedPaths(viewer, nodeId)
  return problems.flatMap(({ tenant: owner, ...problem }): Problem[] => {
    const { code, level, peer } = problem
    if (peer !== undefined && !isUsed(peer)) return []
    if (!maySee(viewer, owner)) {
      const hint = `an administrator sees details in \`ovl status\`; \`ovl explain ${code}\``
      const isOfNode = owner === undefined || (level === "error" && !isTenant(viewer))
      return isOfNode ? [{ code, message: `problem ${code}`, hint, level }] : []
    }
    if (owner === undefined || owner === DEFAULT_TENANT) return [problem]
    return [
      {
        ...problem,
        tenant: owner,
        message: `tenant ${owner}: ${problem.message}`,
        hint: withTenant(problem.hint, owner),
      },
    ]
  })
}

/** An error that is left out does not make the node degraded for the viewer. */
export function shownStatus(viewer: Viewer, status: StatusView): StatusView {
  const problems = shownProblems(viewer, status.problems)
  const forwarding = status.forwarding?.filter(({ tenant }) => viewer.caller.tenants === null || maySee(viewer, tenant))
  const shown = {
    ...status,
    forwarding: forwarding?.length ? forwarding : undefined,
    problems,
    health: healthOf({ ...status, problems }),
  }
  if (viewer.caller.tenants === null) return shown
  const { backup: _backup, tunnel: _tunnel, cni: _cni, ...rest } = shown
  const isUsed = usedPaths(viewer, viewer.node.id)
  return {
    ...rest,
    networks: viewer.node.catalog.networks.size,
    paths: status.paths?.filter(({ node }) => isUsed(node)),
  }
}

/** A value about a network has the label `tenant`, except in `default`, which also sees the values about the node. */
export function maySeeValue(viewer: Viewer, labels: Labels): boolean {
  const owner = labels.tenant ?? ("network" in labels ? DEFAULT_TENANT : undefined)
  return maySee(viewer, owner) || (owner === undefined && viewer.tenant === DEFAULT_TENANT)
}
