/** Creates the parts of the agent that observe paths and traffic. */
import { startCaptureProcess } from "../agent/capture/capture-process.ts"
import { Capturer } from "../agent/capture/capturer.ts"
import type { Components } from "../agent/components.ts"
import type { DataPlane } from "../agent/dataplane/dataplane.ts"
import { FlowRecorder } from "../agent/flows/flow-recorder.ts"
import type { NodeApi } from "../agent/node-api.ts"
import { AddressConflict } from "../agent/reachability/address-conflict.ts"
import { BridgeWatch } from "../agent/reachability/bridge-watch.ts"
import { sendEchoRequests } from "../agent/reachability/icmp-echo.ts"
import { Paths } from "../agent/reachability/paths.ts"
import { PeerCauses } from "../agent/reachability/peer-causes.ts"
import { Pinger } from "../agent/reachability/pinger.ts"
import { ProbeCalls } from "../agent/reachability/probe-calls.ts"
import { openProbeSocket } from "../agent/reachability/probe-socket.ts"
import { Prober } from "../agent/reachability/prober.ts"
import { kernelProblems } from "../agent/status/status.ts"
import { countConnections } from "../agent/services/connection-counts.ts"
import type { Common } from "./agent-options.ts"
import type { EndpointParts } from "./assemble-endpoints.ts"
import type { KernelParts } from "./assemble-kernel.ts"
import type { assembleServiceHealth } from "./assemble-services.ts"
import { handleQueries } from "./query-handlers.ts"

export type DiagnosticParts = ReturnType<typeof createDiagnostics>

/** Creates the parts for probes, pings, captures and traces, and registers the answers to other nodes' requests. */
export function createDiagnostics(
  common: Common,
  { dataplane, tunnel, underlay }: KernelParts,
  endpointParts: EndpointParts,
  { onHealth, findings }: ReturnType<typeof assembleServiceHealth>,
  components: Pick<Components, "observers" | "observations">,
) {
  const { requests, log } = common
  const prober = new Prober({
    ...common,
    requests,
    onHealth,
    onTunnelled: (nodeId, bytes) => tunnel?.countOwnPacket(nodeId, bytes),
    openSocket: (onPacket) => openProbeSocket(onPacket, log),
  })
  const paths = new Paths({ ...common, prober, tunnel })
  const peerCauses = new PeerCauses({ ...common, paths, prober, conflict: new AddressConflict(common) })
  const probes = new ProbeCalls({ ...common, prober, paths })
  const pinger = new Pinger({ ...common, requests, echo: sendEchoRequests })
  const capturer = new Capturer({ ...common, requests, tunnel, start: startCaptureProcess })
  const bridges = new BridgeWatch({ ...common, dataplane })
  const symptoms = () => [
    ...kernelProblems({ kernel: dataplane.health() }),
    ...[...new Set([underlay, paths, endpointParts.names, tunnel, ...components.observers()])].flatMap(
      (part) => part?.problems?.() ?? [],
    ),
  ]
  const problems = () => {
    const found = symptoms()
    // The answer does not wait for a search. The page asks again, and then gets the cause.
    void peerCauses.searchPaths(found)
    return found.map((problem) => peerCauses.explained(problem))
  }
  handleQueries(requests, {
    ...common,
    dataplane,
    localNetworks: dataplane.networks,
    tunnel,
    paths,
    bridges,
    problems,
    observations: () => components.observations(),
  })
  requests.handle("connections", (request) =>
    countConnections({ ...common, publishedPorts: dataplane.publishedPorts }, request),
  )
  const trace: NodeApi["trace"] = async (request, { tenant, share, hidesHosts }) => {
    const tracer = await import("../agent/trace/tracer.ts")
    return tracer.trace({ ...common, ...scopeOf(common, tenant, share), hidesHosts, findings }, request)
  }
  const flowParts = createFlowParts(common, dataplane, endpointParts)
  return { prober, probes, paths, bridges, peerCauses, pinger, capturer, requests, trace, ...flowParts }
}

/** Returns the cluster state and the node requests, restricted to what a request about one tenant may use. */
function scopeOf({ clusterState, replica, requests }: Common, tenant: string, share: string) {
  const completeClusterState = async (ids: readonly string[] | null = null) =>
    (await replica.completeClusterState(ids)).of(tenant)
  return { clusterState: clusterState.of(tenant), completeClusterState, requests: requests.of(share) }
}

function createFlowParts(common: Common, dataplane: DataPlane, endpointParts: EndpointParts) {
  const { workloads, former, learntAddresses, egressLookups } = endpointParts
  const stoppedOn = (networkId: string) => {
    const network = common.clusterState.networks.get(networkId)
    if (!network) return []
    const commands = workloads
      .list(network.tenant)
      .filter(({ status, networks }) => status === "exited" && networks.includes(network.name))
    const containers = former.unused(networkId).filter(({ manager }) => manager !== null)
    return [...commands, ...containers].map(({ name }) => name)
  }
  const isLocal = (id: string) => dataplane.networks.devicesOf(id) !== null
  const flowRecorder = new FlowRecorder({ ...common, stoppedOn, isLocal, edge: dataplane.edge, learntAddresses })
  egressLookups.onLookup = (workload, name, verdict) => flowRecorder.addLookup(workload, name, verdict)
  common.requests.handle("flows", (request) => flowRecorder.answer(request))
  const options = (tenant: string, share: string) => ({ ...common, ...scopeOf(common, tenant, share) })
  const reports = () => import("../agent/flows/reports.ts")
  const flows: NodeApi["flows"] = {
    report: async (query, tenant, share) => (await reports()).flowReport(options(tenant, share), query),
    suggest: async (query, tenant, share) => (await reports()).suggestRules(options(tenant, share), query),
  }
  return { flowRecorder, flows }
}
