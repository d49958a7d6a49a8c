/** Creates the parts of the agent that carry the routes of networks through this node. */
import type { LocalDrops } from "../agent/observations/local-drops.ts"
import { probe, withoutLocalDrops } from "../agent/checks/probes.ts"
import type { AgentContext } from "../agent/components.ts"
import { unsafeRouters } from "../agent/endpoints/unsafe-routers.ts"
import type { HostProber } from "../agent/forwarding/host-prober.ts"
import type { CauseSearch } from "../agent/observations/cause-search.ts"
import type { NodeRequests } from "../agent/requests/node-requests.ts"
import { RouterNamespaces } from "../agent/routing/router-namespaces.ts"
import type { AgentOptions } from "./agent-options.ts"
import type { StateParts } from "./assemble-cluster-state.ts"
import type { EndpointParts } from "./assemble-endpoints.ts"
import type { KernelParts } from "./assemble-kernel.ts"

interface Dependencies {
  options: Pick<AgentOptions, "routeProbes">
  requests: NodeRequests
  causes: CauseSearch
  hostProber: HostProber
  state: StateParts
  drops: LocalDrops
  kernel: KernelParts
  endpoints: EndpointParts
}

export type RouteParts = ReturnType<typeof assembleRoutes>

export function assembleRoutes(
  context: AgentContext,
  { options, requests, causes, hostProber, drops, state, kernel, endpoints }: Dependencies,
) {
  const routers = new RouterNamespaces({
    ...context,
    requests,
    causes,
    replica: state.replica,
    contact: state.contact,
    dataplane: kernel.dataplane,
    ownRoutes: kernel.ownRoutes,
    endpoints: endpoints.manager,
    daemonNamespaces: endpoints.daemonNamespaces,
    routeProbes: options.routeProbes.map(({ address, port }) => ({ to: address, protocol: "tcp", port })),
    prober: hostProber,
    connect: withoutLocalDrops(probe, drops),
    drops,
  })
  kernel.watch.onForeignChange(() => routers.hostChanged())
  requests.handle("routeRelays", (params) => routers.answer(params))
  return { routers, unsafeRouters: unsafeRouters(context) }
}
