/** The warnings of `ovl apply` about LANs and WireGuard clients, which the single commands give too. */
import { forEachInSlices } from "../../linux/slices.ts"
import type { ClusterState } from "../../model/cluster-state.ts"
import type { Step } from "../../model/file/plan.ts"
import type { Problem } from "../../model/nodes/node.ts"
import { openLanWarning } from "../../model/routing/reach-warnings.ts"
import { describeRoute } from "../../model/routing/settings.ts"
import { unusableMemberWarnings } from "../../model/services/unusable-members.ts"
import { outdatedByRoutes } from "../../model/wireguard/outdated-files.ts"

/** Returns the warnings about changed routes and services. The cluster state must have the result of the steps. */
export async function edgeWarnings(clusterState: ClusterState, steps: readonly Step[]): Promise<Problem[]> {
  const changed = steps.filter(({ action }) => ["create", "replace", "update", "remove"].includes(action))
  const routeSteps = changed.filter((step) => step.kind === "route")
  const warnings: Problem[] = []
  await forEachInSlices(
    Map.groupBy(routeSteps, ({ network }) => network),
    ([network, own]) => warnings.push(...warningsOfRoutes(clusterState, network, own)),
    1,
  )
  await forEachInSlices(changed, ({ kind, network, name }) => {
    const service = kind === "service" && clusterState.serviceNamed(clusterState.findNetwork(network)?.id ?? "", name)
    if (service) warnings.push(...unusableMemberWarnings(clusterState, service))
  })
  return warnings
}

function warningsOfRoutes(clusterState: ClusterState, network: string, steps: (Step & { kind: "route" })[]): Problem[] {
  const networkId = clusterState.findNetwork(network)?.id
  if (networkId === undefined) return []
  const names = new Set(steps.map(({ name }) => name))
  const { changed = [], unchanged = [] } = Object.groupBy(clusterState.routesOf(networkId), (route) =>
    names.has(describeRoute(route)) ? "changed" : "unchanged",
  )
  const before = [...unchanged, ...steps.flatMap(({ found }) => found ?? [])]
  return [
    ...changed.flatMap((route) => openLanWarning(clusterState, route)),
    ...outdatedByRoutes(clusterState, networkId, before),
  ]
}
