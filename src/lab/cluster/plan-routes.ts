/** Plans the changes of the routes of a lab's networks. Pure. */
import type { LabState } from "../saved-state.ts"
import { type LabNetworkRoute, routeName, routerWords, type Topology } from "../topology.ts"
import type { ClusterStep } from "./steps.ts"

export type ObservedRoute = LabNetworkRoute & { id: string; tenant?: string; relay?: string }

/** Such a step follows the workloads, so that its relay is not given an address that the file has for one of them. */
export function startsRelay(step: ClusterStep): boolean {
  return step.do === "route-add" && step.spec.nodes !== undefined
}

/**
 * A route with another router is removed and added. `outdated`: the networks that are removed or replaced, with their routes.
 * `leaving`: the nodes that leave, and may join again as new ones.
 */
export function planRoutes(
  before: LabState | null,
  wanted: Topology,
  live: readonly ObservedRoute[],
  { outdated, leaving }: { outdated: readonly string[]; leaving: ReadonlySet<string> },
): ClusterStep[] {
  const routes = new Map(wanted.routes?.map((route) => [routeName(route), route]))
  const managed = new Set(before?.routes?.map(({ name }) => name)).union(routes)
  const present = live.filter((route) => !outdated.includes(route.network) && managed.has(routeName(route)))
  const isRight = (found: ObservedRoute) => {
    const route = routes.get(routeName(found))
    return route && `${routerWords(route)}` === `${routerWords(found)}` && leaving.isDisjointFrom(new Set(found.nodes))
  }
  const kept = new Set(present.filter(isRight).map(routeName))
  return [
    ...present
      .filter((route) => !isRight(route))
      .map(({ id, tenant }): ClusterStep => ({ do: "route-remove", id, tenant })),
    ...[...routes].flatMap(([name, route]): ClusterStep[] =>
      kept.has(name) ? [] : [{ do: "route-add", spec: route }],
    ),
  ]
}
