/**
 * Compares a single endpoint - overlay port, egress port and both workload interfaces - at a cost that does not grow
 * with its network. It only says whether there is a difference; the repair is for the reconcile of the network.
 */
import type { Kernel } from "../../kernel/kernel.ts"
import { BRIDGE_NAME, EGRESS_BRIDGE_NAME, HOST_NAMESPACE, type PortState } from "../../model/kernel/dataplane.ts"
import type { EndpointRecord } from "../../model/endpoint.ts"
import { overlayPort } from "../../overlay/desired-network.ts"
import { addEgressPort, addPort } from "../../overlay/operations.ts"
import { type PortBridge, planPorts } from "../../overlay/plan-links.ts"
import type { AgentContext } from "../components.ts"
import type { EgressBridge } from "./egress-bridge.ts"
import type { ProgrammedState } from "./programmed-state.ts"

export interface EndpointCheckOptions extends Pick<AgentContext, "nodeId" | "catalog" | "kernel"> {
  egress: Pick<EgressBridge, "portOf">
  programmed: ProgrammedState
}

const EGRESS_PLACE: PortBridge = { ns: HOST_NAMESPACE, master: EGRESS_BRIDGE_NAME, add: addEgressPort }

/**
 * False also where this check cannot tell, for example for a network that is not in the kernel. Throws what
 * `observePort` throws.
 */
export function isEndpointInSync(endpoint: EndpointRecord, options: EndpointCheckOptions): boolean {
  const { kernel, catalog, programmed: projection } = options
  const network = projection.networks.get(endpoint.networkId)
  if (!network) return false
  const ns = network.netns
  const portBridge = { ns, master: BRIDGE_NAME, add: addPort.bind(null, ns) }
  const port = overlayPort(catalog, endpoint, network)
  if (!isPortInSync(kernel, portBridge, port)) return false
  const egress = options.egress.portOf(endpoint)
  return egress === null || isPortInSync(kernel, EGRESS_PLACE, egress)
}

function isPortInSync(kernel: Kernel, portBridge: PortBridge, port: PortState): boolean {
  const { endpointId, device, workload } = port
  const near = kernel.observePort(portBridge.ns, portBridge.master, device, workload.mac)
  const workloadEnd = workload.unmanaged ? undefined : kernel.observeInterface(workload.netns, workload.ifname)
  if (near === null || workloadEnd === null) return false
  const interfaces = new Map(workloadEnd ? [[endpointId, workloadEnd]] : [])
  return planPorts(portBridge, new Map([[endpointId, port]]), [near], interfaces).length === 0
}
