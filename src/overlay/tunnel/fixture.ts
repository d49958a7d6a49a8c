/** A cluster for tests: two public servers, and two clients behind NAT. All have an endpoint on one network. */
import type { NodeRecord } from "../../model/node.ts"
import { tunnelAddress } from "../../model/tunnel/addresses.ts"
import { catalogOf, endpointRecord, NODE_1, NODE_2, networkRecord, nodeRecord, RED } from "../fixture.ts"
import { topologyOf } from "./topology.ts"

export const HOME = "3".repeat(64)
export const LAPTOP = "4".repeat(64)

export function tunnelCatalog(secure = false, changes: Record<string, Partial<NodeRecord>> = {}) {
  const nodes = [NODE_1, NODE_2, HOME, LAPTOP].map((id, at) => {
    const tunnel = {
      address: tunnelAddress(at + 1),
      publicKey: `key${at + 1}`,
      nextKey: null,
      instance: "",
      rotating: false,
    }
    const behindNat = at >= 2 && ({ address: "10.0.0.2", role: "client", nat: true } as const)
    return nodeRecord(id, `192.168.1.5${at + 1}`, { tunnel, ...behindNat, ...changes[id] })
  })
  const endpoints = nodes.map(({ id }, at) => endpointRecord(at, RED, id, `10.65.10.${at + 2}/24`))
  return catalogOf({ nodes, networks: [networkRecord(RED, 256, { secure })], endpoints })
}

export function topologyAt(nodeId: string, catalog = tunnelCatalog()) {
  return topologyOf(catalog, nodeId)!
}
