/** Creates the parts of the agent that serve WireGuard clients as endpoints. */
import type { AgentContext } from "../agent/components.ts"
import type { DataPlane } from "../agent/dataplane/dataplane.ts"
import type { StateFiles } from "../agent/host/state-file.ts"
import type { NodeRequests } from "../agent/requests/node-requests.ts"
import { ClientAttach } from "../agent/wireguard/client-attach.ts"
import { ClientExpiry } from "../agent/wireguard/client-expiry.ts"
import { ClientNamespaces, keyOfDevice } from "../agent/wireguard/client-namespaces.ts"
import { ServerConfigs } from "../agent/wireguard/server-configs.ts"
import type { StateParts } from "./assemble-cluster-state.ts"
import type { EndpointParts } from "./assemble-endpoints.ts"

interface Dependencies {
  stateFiles: StateFiles
  requests: NodeRequests
  state: StateParts
  dataplane: Pick<DataPlane, "reconciler">
  endpoints: EndpointParts
}

export type WireguardParts = ReturnType<typeof assembleWireguard>

export function assembleWireguard(
  context: AgentContext,
  { stateFiles, requests, state, dataplane, endpoints }: Dependencies,
) {
  const { manager, daemonNamespaces } = endpoints
  const configs = new ServerConfigs({
    ...context,
    stateFiles,
    keyOfDevice: (networkId) => keyOfDevice(context.kernel, networkId),
  })
  const clientNamespaces = new ClientNamespaces({
    ...context,
    reconciler: dataplane.reconciler,
    daemonNamespaces,
    configs,
  })
  requests.handle("handshakes", (endpointIds) => clientNamespaces.handshakes(endpointIds))
  const clients = new ClientAttach({
    ...context,
    replica: state.replica,
    saveClusterState: state.save,
    endpoints: manager,
    clientNamespaces,
    configs,
  })
  const expiry = new ClientExpiry({ ...context, clientNamespaces, detach: (id) => manager.detach(id) })
  return { configs, clientNamespaces, clients, expiry }
}
