/** Reads the error that Docker keeps of a container's last start. Docker clears it when the container runs. */
import type { Problem } from "../../model/nodes/node.ts"
import { problemOfTenant } from "../../model/tenants/tenant.ts"
import { type DockerContainer, hasRestartPolicy } from "./docker-api.ts"
import type { PluginContext } from "./host.ts"
import { TEMPORARY_REFUSAL } from "./plugin-socket.ts"

/** Matches Docker's errors for a missing or unresponsive driver, and ovl's for an unavailable cluster. */
const DRIVER_WAS_DOWN = new RegExp(`plugin "ovl" not found|ovl\\.sock|ovl: .*${TEMPORARY_REFUSAL}`)
/** Matches a refusal of ovl, and Docker's error for a network that overlaps another interface of the container. */
const REFUSAL = /(?<=Driver\.\w+: ovl: ).*|cannot program address .*/s
const NETWORK_MISSING = /network \S+ not found/

export function wasDriverDown({ State }: DockerContainer): boolean {
  return DRIVER_WAS_DOWN.test(State.Error)
}

/** Returns the warning about a container with a restart policy whose last start has failed because of ovl, or null. */
export function failedStartProblem(
  { node, state }: Pick<PluginContext, "node" | "state">,
  container: DockerContainer,
): Problem | null {
  const { Name, State, NetworkSettings } = container
  if (State.Running || !hasRestartPolicy(container)) return null
  const attachments = Object.entries(NetworkSettings.Networks)
  const networks = attachments.map(([name, { NetworkID }]) =>
    node.clusterState.findNetwork(state.networks.get(NetworkID) ?? name),
  )
  const [removed] = attachments.find(([, { NetworkID }]) => state.removed.has(NetworkID)) ?? []
  const isRemoved = removed !== undefined && NETWORK_MISSING.test(State.Error)
  const refusal = REFUSAL.exec(State.Error)?.[0] ?? (wasDriverDown(container) ? State.Error : null)
  const why = isRemoved ? `its network ${removed} was removed` : refusal
  if (why === null) return null
  // A container refers to its network by id, so it must be connected to the new network of that name.
  const reconnect = `\`docker network disconnect -f ${removed} ${Name}\` and \`docker network connect ${removed} ${Name}\``
  const remedy = isRemoved ? `create the network again and run ${reconnect}` : "remove the cause"
  const problem: Problem = {
    code: "container_not_started",
    message: `container ${Name} has a restart policy, but could not start: ${why}`,
    hint: `${remedy}, then run \`docker start ${Name}\``,
    level: "warning",
  }
  // Only administrators see a container whose tenant is unknown, or that is on the networks of several tenants.
  const [tenant, ...others] = new Set(networks.flatMap((network) => network?.tenant ?? []))
  return tenant === undefined || others.length > 0 ? problem : problemOfTenant(problem, tenant)
}
