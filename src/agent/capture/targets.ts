/** Resolves the names of a capture to the interfaces that each node captures. */
import { OvlError } from "../../base/errors.ts"
import type { Catalog } from "../../model/catalog.ts"
import type { CapturePart, CaptureRequest } from "../../model/diagnostics/capture.ts"
import { addressesOf, type EndpointRecord } from "../../model/endpoint.ts"
import { bareIp } from "../../model/addresses/ip.ts"
import { nearest } from "../../base/nearest.ts"
import { filterText, parseFilter } from "../../packets/filter/expression.ts"
import { startsFilter } from "../../packets/filter/start.ts"

/**
 * The part of each node, by node id. `catalog` has all endpoints. Errors: capture_target_unknown (not_found),
 * filter_invalid, argument_missing (usage).
 */
export function captureParts(catalog: Catalog, request: CaptureRequest): Map<string, CapturePart> {
  const { outer, snaplen } = request
  const resolveHost = (name: string) =>
    endpointsNamed(catalog, name)?.flatMap((each) => addressesOf(each).map(bareIp)) ?? null
  const filter = request.filter === undefined ? null : filterText(parseFilter(request.filter, resolveHost))
  const parts = new Map<string, CapturePart>()
  const partOf = (nodeId: string): CapturePart => {
    const part = parts.get(nodeId) ?? { networkIds: [], endpointIds: [], filter, outer, snaplen }
    parts.set(nodeId, part)
    return part
  }
  const addNetwork = (nodeId: string, networkId: string) => {
    const { networkIds } = partOf(nodeId)
    if (!networkIds.includes(networkId)) networkIds.push(networkId)
  }
  for (const target of request.targets) {
    const network = catalog.findNetwork(target)
    const endpoints = network ? null : endpointsNamed(catalog, target)
    const node = network || endpoints ? undefined : catalog.find("nodes", target)
    if (network) for (const nodeId of catalog.nodesOf(network.id)) addNetwork(nodeId, network.id)
    else if (endpoints) for (const { id, nodeId } of endpoints) partOf(nodeId).endpointIds.push(id)
    else if (node) for (const { networkId } of catalog.endpointsOfNode(node.id)) addNetwork(node.id, networkId)
    else throw unknownTarget(catalog, target)
  }
  return parts
}

/** All endpoints of a workload, or the one that is called so; null: none. */
function endpointsNamed(catalog: Catalog, reference: string): EndpointRecord[] | null {
  const endpoints = catalog.endpointsNamed(reference)
  return endpoints.length > 0 ? endpoints : null
}

function unknownTarget(catalog: Catalog, target: string): OvlError {
  if (startsFilter(target))
    return new OvlError("argument_missing", "capture: NETWORK, WORKLOAD or NODE is missing", {
      hint: "ovl capture red, or ovl capture web tcp port 80",
    })
  const names = (["networks", "endpoints", "nodes"] as const).flatMap((kind) => catalog.namesOf(kind))
  const similar = nearest(target, names)
  return new OvlError("capture_target_unknown", `capture: no network, workload or node is called ${target}`, {
    hint: similar ? `did you mean ${similar}?` : "`ovl network ls` and `ovl endpoint ls` list the names",
  })
}
