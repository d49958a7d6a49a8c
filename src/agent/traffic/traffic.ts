/**
 * Bytes, packets and drops of this node's networks and endpoints. The kernel counts; ovl reads only when it is asked.
 */
import type { Labels, Measure } from "../../base/measures.ts"
import { type InterfaceCounters, readInterfaceCounters } from "../../linux/net/interfaces.ts"
import type { ClusterState } from "../../model/cluster-state.ts"
import type { EndpointRecord } from "../../model/endpoints/endpoint.ts"
import { egressDevice, HOST_NAMESPACE, hiddenNamespace, VXLAN_NAME } from "../../model/kernel/dataplane.ts"
import type { Traffic } from "../../model/diagnostics/requests.ts"
import { tenantField } from "../../model/tenants/tenant.ts"
import { portName } from "../../overlay/port-name.ts"
import type { ProbeCounters } from "./probe-counters.ts"

export interface TrafficSources {
  clusterState: ClusterState
  nodeId: string
  bridges?: { probeCounters(networkId: string): ProbeCounters | undefined }
}

/** Returns this node's traffic counters. It reads one file for each network, and one for the egress bridge. */
export function readTraffic({ clusterState, nodeId, bridges }: TrafficSources): Traffic[] {
  const own = clusterState.endpointsOfNode(nodeId)
  const onHost = own.some(({ egress }) => egress !== null) ? readInterfaceCounters(HOST_NAMESPACE) : null
  const traffic: Traffic[] = []
  for (const [networkId, endpoints] of Map.groupBy(own, (endpoint) => endpoint.networkId)) {
    const network = clusterState.networks.get(networkId)
    if (!network) continue
    const devices = readInterfaceCounters(hiddenNamespace(networkId))
    const add = (endpoint: EndpointRecord | null, way: Traffic["way"], counters: InterfaceCounters | undefined) => {
      const subject = { network: network.name, ...tenantField(network.tenant), endpoint: endpoint?.name ?? null, way }
      const probes = way === "overlay" && bridges?.probeCounters(networkId)?.of(endpoint?.id ?? null)
      if (counters) traffic.push({ ...subject, ...counters, ...(probes && { probes }) })
    }
    add(null, "overlay", devices.get(VXLAN_NAME))
    const subnets = network.subnets.map(({ subnet }) => subnet)
    for (const endpoint of endpoints) {
      add(endpoint, "overlay", seenFromWorkload(devices.get(portName(endpoint, subnets).device)))
      add(endpoint, "egress", seenFromWorkload(onHost?.get(egressDevice(endpoint.id))))
    }
  }
  return traffic
}

/** Turns a bridge port's counters into its workload's: the port receives what the workload transmits. */
function seenFromWorkload(port: InterfaceCounters | undefined): InterfaceCounters | undefined {
  return port && { receive: port.transmit, transmit: port.receive }
}

const QUANTITIES = { bytes: "Bytes", packets: "Packets", drops: "Dropped packets" } as const
const SUBJECTS = {
  network: { receive: "from other nodes", transmit: "to other nodes" },
  endpoint: { receive: "to the workload", transmit: "from the workload" },
} as const

/** Returns the metrics `ovl_{network,endpoint}_{receive,transmit}_{bytes,packets,drops}_total`. */
export function trafficMeasures(traffic: readonly Traffic[]): Measure[] {
  const measures: Measure[] = []
  for (const [subject, rows] of Map.groupBy(traffic, ({ endpoint }) => (endpoint === null ? "network" : "endpoint")))
    for (const direction of ["receive", "transmit"] as const)
      for (const quantity of ["bytes", "packets", "drops"] as const)
        measures.push({
          name: `ovl_${subject}_${direction}_${quantity}_total`,
          type: "counter",
          help: `${QUANTITIES[quantity]} ${SUBJECTS[subject][direction]}, by ${subject}`,
          values: rows.map((row) => [labelsOf(row), row[direction][quantity]]),
        })
  return measures
}

function labelsOf({ network, tenant, endpoint, way }: Traffic): Labels {
  return { network, ...tenantField(tenant), ...(endpoint !== null && { endpoint, way }) }
}
