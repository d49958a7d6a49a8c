/** Rejects an attach beyond a bridge's port limit, before the cluster creates any record. */
import { OvlError } from "../../base/errors.ts"
import type { ClusterState } from "../../model/cluster-state.ts"
import type { Egress } from "../../model/endpoints/endpoint.ts"

/**
 * The limit of endpoints on one bridge. A bridge has 1,023 ports (BR_MAX_PORTS, net/bridge/br_private.h), but a
 * broadcast is queued once for each port, and the kernel's queue holds 1,000 packets (net.core.netdev_max_backlog):
 * with more ports, the oldest ones would never receive an ARP request.
 */
export const BRIDGE_ENDPOINTS_MAX = 1_000

/** An endpoint that is being created here. */
export interface NewEndpoint {
  id: string
  networkId: string
  name: string
  egress: Egress | null
}

export class BridgeCapacity {
  /** The endpoints that are being created, by id. The cluster state may not have them yet. */
  readonly #pending = new Map<string, NewEndpoint>()

  constructor(
    private readonly clusterState: ClusterState,
    private readonly nodeId: string,
  ) {}

  /**
   * Reserves bridge ports for the new endpoints until `release` is called. Errors: bridge_full, egress_bridge_full
   * (conflict); then nothing is reserved.
   */
  reserve(added: readonly NewEndpoint[]): { release: () => void } {
    this.#requireRoom(added)
    for (const endpoint of added) this.#pending.set(endpoint.id, endpoint)
    return {
      release: () => {
        for (const { id } of added) this.#pending.delete(id)
      },
    }
  }

  #requireRoom(added: readonly NewEndpoint[]): void {
    const { byNetwork, byEgressAddress } = this.clusterState.indexOfNode(this.nodeId)
    const coming = [...this.#pendingEndpoints(), ...added]
    const withEgress = byEgressAddress.size + coming.filter(({ egress }) => egress !== null).length
    for (const { networkId, name, egress } of added) {
      const onNetwork = byNetwork.count(networkId) + coming.filter((each) => each.networkId === networkId).length
      if (onNetwork > BRIDGE_ENDPOINTS_MAX) throw this.#networkFull(name, networkId)
      if (egress !== null && withEgress > BRIDGE_ENDPOINTS_MAX) throw egressFull(name)
    }
  }

  #pendingEndpoints(): NewEndpoint[] {
    return [...this.#pending.values()].filter(({ id }) => !this.clusterState.endpoints.has(id))
  }

  #networkFull(name: string, networkId: string): OvlError {
    const network = this.clusterState.nameOf("networks", networkId)
    const why = `its bridge on this node already has ${BRIDGE_ENDPOINTS_MAX} endpoints, the maximum`
    return new OvlError("bridge_full", `cannot put ${name} on network ${network}: ${why}`, {
      hint: "use another node, or detach endpoints of the network on this one",
    })
  }
}

function egressFull(name: string): OvlError {
  const why = `this node's egress bridge already has ${BRIDGE_ENDPOINTS_MAX} endpoints, the maximum`
  return new OvlError("egress_bridge_full", `cannot give ${name} egress: ${why}`, {
    hint: "attach with --no-egress, or use an --internal network or another node",
  })
}
