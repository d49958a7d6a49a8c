/**
 * What a caller is shown of a node's events, problems and metrics, which no catalog has. What names no tenant may
 * concern any of them, so it is for administrators.
 */
import type { Labels } from "../base/measures.ts"
import type { EventView } from "../model/event.ts"
import type { Problem, StatusView } from "../model/node.ts"
import { withTenant } from "../model/tenant-hints.ts"
import { ALL_TENANTS, DEFAULT_TENANT } from "../model/tenant.ts"
import type { RouteCall } from "./route.ts"

export type Viewer = Pick<RouteCall<unknown, unknown>, "node" | "caller" | "tenant">

function maySee({ caller, tenant }: Viewer, owner: string | undefined): boolean {
  return owner === undefined ? caller.tenants === null : tenant === ALL_TENANTS || tenant === owner
}

/** Null if the viewer may not see it. Every caller may list the nodes, so it gets their events. */
export function shownEvent(viewer: Viewer, event: EventView): EventView | null {
  const { tenant: owner, ...rest } = event
  if (!maySee(viewer, owner) && !event.type.startsWith("node_")) return null
  if (owner === undefined || owner === DEFAULT_TENANT) return rest
  // A former tenant may have had the same name.
  const since = viewer.caller.tenants && viewer.node.catalog.find("tenants", owner)?.created
  return since && event.time < since ? null : event
}

/** Of a problem that is not the viewer's, only the code is shown. Another tenant's warnings are left out. */
export function shownProblems(viewer: Viewer, problems: readonly Problem[]): Problem[] {
  return problems.flatMap(({ tenant: owner, ...problem }): Problem[] => {
    const { code, level } = problem
    if (!maySee(viewer, owner)) {
      const hint = `an administrator sees details in \`ovl status\`; \`ovl explain ${code}\``
      return owner !== undefined && level === "warning" ? [] : [{ code, message: `problem ${code}`, hint, level }]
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

export function shownStatus(viewer: Viewer, status: StatusView): StatusView {
  const problems = shownProblems(viewer, status.problems)
  if (viewer.caller.tenants === null) return { ...status, problems }
  const { backup: _backup, tunnel: _tunnel, ...rest } = status
  return { ...rest, networks: viewer.node.catalog.networks.size, problems }
}

/** A value about a network has the label `tenant`, except in `default`, which also sees the values about the node. */
export function maySeeValue(viewer: Viewer, labels: Labels): boolean {
  const owner = labels.tenant ?? ("network" in labels ? DEFAULT_TENANT : undefined)
  return maySee(viewer, owner) || (owner === undefined && viewer.tenant === DEFAULT_TENANT)
}
