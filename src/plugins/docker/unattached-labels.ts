/** Reports the labels of Traefik and of ovl on running containers that have no endpoint to store them. */
import type { Labels } from "../../model/labels.ts"
import { isEnabled } from "../../model/proxy/traefik-labels.ts"
import { isRuleLabel } from "../../model/rules/from-labels.ts"
import { isServiceLabel } from "../../model/services/from-labels.ts"
import { problemOfTenant } from "../../model/tenants/tenant.ts"
import type { ListedContainer } from "./docker-api.ts"
import type { PluginContext } from "./host.ts"
import { newProblem, type Problem, type WarningCode } from "../../model/problem.ts"

/** Whether a container with these labels needs an endpoint of its own for them. */
export function needsEndpoint(labels: Labels): boolean {
  return isEnabled(labels) || Object.keys(labels).some(isOfOvl)
}

/** `containers` must list all of Docker's containers. */
export function unattachedLabels(
  { node, state, containerLabels }: Pick<PluginContext, "node" | "state" | "containerLabels">,
  containers: readonly ListedContainer[],
): Problem[] {
  const { clusterState } = node
  const endpoints = Map.groupBy(clusterState.endpointsOfNode(node.id), ({ owner }) => owner?.containerId ?? owner?.id)
  // A container on the host's network may be meant for a Traefik that reads Docker, unless the catalog is in use.
  const isCatalogUsed = () => clusterState.endpoints.values().some(({ proxy }) => proxy)
  return containers.flatMap(({ Id, Name, State, Labels, HostConfig, NetworkSettings }): Problem[] => {
    const isAttached = Object.values(NetworkSettings.Networks).some(({ NetworkID }) => state.networks.has(NetworkID))
    if (State !== "running" || isAttached || endpoints.has(Id) || !needsEndpoint(Labels ?? {})) return []
    const own = Object.fromEntries(containerLabels.origins.of(Id).ownKeys.map((key) => [key, Labels![key]!]))
    const mode = HostConfig.NetworkMode
    const reference = /^container:(.+)/.exec(mode)?.[1]
    const holder = reference
      ? containers.find((each) => each.Name === reference || each.Id.startsWith(reference))
      : undefined
    const shared = (holder && endpoints.get(holder.Id)) ?? []
    const isShown = shared.some(({ networkId }) => clusterState.networks.get(networkId)?.proxyLabels !== false)
    const why = holder ? `it shares the network of ${holder.Name}` : "it is on no network of ovl"
    const hint = holder
      ? `move the labels to ${holder.Name}, on a network of ovl`
      : "put it on a network of ovl, or remove the labels"
    const warning = (code: WarningCode, labels: string) => {
      const message = `the labels ${labels} of container ${Name} are ignored: ${why}`
      const problem: Problem = newProblem(code, { message, hint })
      return shared[0] ? problemOfTenant(problem, shared[0].tenant) : problem
    }
    const keys = Object.keys(own)
    const asksForTraefik = isEnabled(own) && (isShown || (mode === "host" && isCatalogUsed()))
    return [
      ...(keys.some(isServiceLabel) ? [warning("service_labels_ignored", "ovl.service.*")] : []),
      ...(keys.some(isRuleLabel) ? [warning("rule_labels_ignored", "ovl.rule.*")] : []),
      ...(asksForTraefik ? [warning("proxy_labels_ignored", "traefik.*")] : []),
    ]
  })
}

function isOfOvl(key: string): boolean {
  return isServiceLabel(key) || isRuleLabel(key)
}
