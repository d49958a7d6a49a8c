import type { Catalog } from "../../model/catalog.ts"
import type { EndpointRecord } from "../../model/endpoint.ts"

/** A workload of the same name on another node is another workload. */
export function endpointsOnNode(catalog: Catalog, workload: string, nodeId: string): EndpointRecord[] {
  return [...catalog.endpointsOfWorkload(workload)].filter((each) => each.nodeId === nodeId)
}
