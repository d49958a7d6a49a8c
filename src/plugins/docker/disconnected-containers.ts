/**
 * Reports containers whose secure network was replaced by a plain one. Docker refers to a network by its id, so it does
 * not connect them to the new one by itself.
 */
import { networkNotSecure, plainSuccessor, problemOf } from "../../agent/endpoints/secure-successor.ts"
import type { Problem } from "../../model/node.ts"
import type { ListedContainer } from "./docker-api.ts"
import { type PluginContext, PROGRAM } from "./host.ts"

/** Takes all of Docker's containers. */
export function disconnectedContainers(
  { node, state, secureContainers }: PluginContext,
  containers: readonly ListedContainer[],
): Problem[] {
  return secureContainers.of(PROGRAM).flatMap(({ network, id, workload }) => {
    const successor = plainSuccessor(node.catalog, network)
    const container = successor && containers.find(({ Id }) => Id === id)
    if (!container) return []
    const attachment = container.NetworkSettings.Networks[network]
    if (attachment && (attachment.NetworkID === "" || state.networks.get(attachment.NetworkID) === successor.id))
      return []
    const steps = attachment ? ["disconnect", "connect"] : ["connect"]
    const accept = steps.map((step) => `docker network ${step} ${successor.name} ${id.slice(0, 12)}`).join(" && ")
    return problemOf(networkNotSecure(`container ${workload}`, successor.name, accept))
  })
}
