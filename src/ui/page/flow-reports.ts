/** Loads the recorded flows of networks. Each load sends a request to all nodes, so few networks are loaded at once. */
import type { FlowReport } from "../../model/flows/flow.ts"
import type { NetworkView } from "../../model/networks/network.ts"
import { request } from "./api.ts"

export const FLOW_NETWORKS_MAX = 8

export function loadFlows({ id }: NetworkView): Promise<FlowReport> {
  return request("GET", `/api/v1/networks/${id}/flows`)
}

/** Returns a function that loads the next few networks in turn, and resolves to the latest report of each. */
export function flowsInTurn(networks: readonly NetworkView[]): () => Promise<FlowReport[]> {
  const reports = new Map<string, FlowReport>()
  let next = 0
  return async () => {
    const first = next < networks.length ? next : 0
    next = first + FLOW_NETWORKS_MAX
    for (const network of networks.slice(first, next)) reports.set(network.id, await loadFlows(network))
    return [...reports.values()]
  }
}
