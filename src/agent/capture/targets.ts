/** Resolves the names of a capture to the interfaces that each node captures. */
import { OvlError } from "../../base/errors.ts"
import type { ClusterState } from "../../model/cluster-state.ts"
import type { CapturePart, CaptureRequest } from "../../model/diagnostics/capture.ts"
import { bareAddressesOf, type EndpointRecord } from "../../model/endpoints/endpoint.ts"
import { nearest } from "../../base/nearest.ts"
import { filterText, parseFilter } from "../../packets/filter/expression.ts"
import { startsFilter } from "../../packets/filter/start.ts"
import { exactReferences } from "../../model/endpoints/references.ts"

/**
 * Returns each node's part of the capture, by node id. `clusterState` must have all endpoints. Errors:
 * capture_target_unknown (not_found), filter_invalid, argument_missing (usage).
 */
export function captureParts(clusterState: ClusterState, request: CaptureRequest): Map<string, CapturePart> {
  const { outer, snaplen } = request
  const resolveHost = (name: string) => endpointsNamed(clusterState, name)?.flatMap(bareAddressesOf) ?? null
  const filter = request.filter === undefined ? null : filterText(parseFilter(request.filter, resolveHost))
  const parts = new Map<string, CapturePart>()
  const partOf = (nodeId: string) =>
    parts.getOrInsert(nodeId, { networkIds: [], endpointIds: [], filter, outer, snaplen })
  const addNetwork = (nodeId: string, networkId: string) => {
    const { networkIds } = partOf(nodeId)
    if (!networkIds.includes(networkId)) networkIds.push(networkId)
  }
  for (const target of request.targets) {
    const network = clusterState.findNetwork(target)
    // A node's name wins over an alias, because containers often have their host's name as their host name.
    const node = clusterState.endpointsNamed(target).length > 0 ? undefined : clusterState.find("nodes", target)
    const endpoints = node ? null : endpointsNamed(clusterState, target)
    if (network) for (const nodeId of clusterState.nodesOf(network.id)) addNetwork(nodeId, network.id)
    else if (endpoints) for (const { id, nodeId } of endpoints) partOf(nodeId).endpointIds.push(id)
    else if (node) for (const { networkId } of clusterState.endpointsOfNode(node.id)) addNetwork(node.id, networkId)
    else throw unknownTarget(clusterState, target)
  }
  return parts
}

/** Returns all endpoints of the workloads with this name or alias, or the endpoint with this name, or null if nothing matches. */
function endpointsNamed(clusterState: ClusterState, reference: string): EndpointRecord[] | null {
  const endpoints = exactReferences(clusterState, reference).flatMap((each) => clusterState.endpointsNamed(each))
  return endpoints.length > 0 ? endpoints : null
}

function unknownTarget(clusterState: ClusterState, target: string): OvlError {
  if (startsFilter(target))
    return new OvlError("argument_missing", "capture: NETWORK, WORKLOAD or NODE is missing", {
      hint: "ovl capture red, or ovl capture web tcp port 80",
    })
  const names = (["networks", "endpoints", "nodes"] as const).flatMap((kind) => clusterState.namesOf(kind))
  const similar = nearest(target, names)
  return new OvlError("capture_target_unknown", `capture: no network, workload or node is called ${target}`, {
    hint: similar ? `did you mean ${similar}?` : "`ovl network ls` and `ovl endpoint ls` list the names",
  })
}
