/** Docker's part in connecting containers again after their host was removed from the cluster and has joined it again. */
import type { StateFiles } from "../../agent/host/state-file.ts"
import { asOvlError, nullIfNotFound } from "../../base/errors.ts"
import { bareIp } from "../../model/addresses/ip.ts"
import { macOfAddress } from "../../model/addresses/mac.ts"
import { bareAddressesOf, type EndpointRecord } from "../../model/endpoints/endpoint.ts"
import { isOfDockerDriver } from "../../model/endpoints/endpoint-kind.ts"
import type { FormerEndpoint } from "../containers/returning-endpoints.ts"
import { DockerApi, type DockerContainer, type DockerNetwork, hasRestartPolicy } from "./docker-api.ts"
import type { ContainerEndpoints } from "./endpoints/container-endpoints.ts"
import { type PluginContext, PROGRAM } from "./host.ts"
import { SavedState } from "./saved-state.ts"

/** Adds the containers' settings to the entries. Call before ovl's networks are removed from Docker. Never rejects. */
export async function noteDockerSettings(stateFiles: StateFiles, entries: readonly FormerEndpoint[]): Promise<void> {
  const state = new SavedState(stateFiles)
  if (state.socket === null) return
  const api = new DockerApi(state.socket)
  for (const entry of entries.filter(({ endpoint }) => isOfDockerDriver(endpoint))) {
    const container = await api.container(entry.endpoint.owner!.id).catch(() => null)
    entry.dockerSettings ??= container ? settingsOf(container, entry.endpoint, state) : undefined
  }
}

/** Connects the containers that had an endpoint on the former node. `networks` are Docker's networks of this driver. */
export function reconnectContainers(
  context: PluginContext,
  endpoints: Pick<ContainerEndpoints, "inherit">,
  networks: readonly DockerNetwork[],
): Promise<boolean> {
  const { api, state, former, returning } = context
  const connect = async (entry: FormerEndpoint, isClosed: boolean) => {
    const { endpoint } = entry
    const { networkId } = endpoint
    const container = await api.container(endpoint.owner!.id).catch(nullIfNotFound)
    if (!container) return
    const network = networks.find(({ Id }) => state.networks.get(Id) === networkId)
    if (!network) throw new Error("Docker does not have the network")
    const settings = settingsOf(container, endpoint, state)
    // The user has disconnected the container meanwhile.
    if (!settings && !entry.dockerSettings) return
    if (settings) {
      if (!container.State.Running) return
      const refusal = await returning.recreate(entry).then(({ id }) => endpoints.inherit(id), asOvlError)
      if (!refusal) return
      // Docker can give the container another address, but its egress would be open until it is connected again.
      if (
        isClosed ||
        refusal.kind !== "conflict" ||
        container.NetworkSettings.Networks[network.Name]?.IPAMConfig?.IPv4Address
      )
        throw refusal
      returning.saveDockerSettings(entry, settings)
      await api.disconnect(network.Id, container.Id)
    }
    const { Id: containerId, Name: name } = container
    const addresses = bareAddressesOf(endpoint)
    const restarts = hasRestartPolicy(container)
    if (!settings)
      former.remember({ networkId, containerId, name, manager: PROGRAM, addresses, fixed: false, restarts })
    await api.connect(network.Name, containerId, entry.dockerSettings!)
  }
  return returning.reconnect(({ endpoint }) => isOfDockerDriver(endpoint), connect)
}

/** Returns what the user has chosen for the container on the endpoint's network, or undefined if it is not on it. */
function settingsOf({ NetworkSettings }: DockerContainer, { networkId, ip, mac }: EndpointRecord, state: SavedState) {
  const attachment = Object.values(NetworkSettings.Networks).find(
    ({ NetworkID }) => state.networks.get(NetworkID) === networkId,
  )
  if (!attachment) return undefined
  const { IPAMConfig, Aliases, Links, DriverOpts, GwPriority } = attachment
  const isDerived = ip !== null && mac === macOfAddress(bareIp(ip))
  return { IPAMConfig, Aliases, Links, DriverOpts, GwPriority, ...(!isDerived && { MacAddress: mac }) }
}
