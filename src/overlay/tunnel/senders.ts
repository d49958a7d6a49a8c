/** Computes from the cluster state which frames each peer may send through the tunnel. */
import { familyOf } from "../../model/addresses/ip.ts"
import type { ClusterState } from "../../model/cluster-state.ts"
import type { NodeRecord } from "../../model/nodes/node.ts"
import { hasLimitedNodes } from "../../model/tunnel/paths.ts"
import { servicesOn } from "../../model/services/ports.ts"
import { pairAddress, SECURE_TRANSIT } from "../../model/services/transit.ts"
import { mayServe } from "../../model/tenants/tenant.ts"
import { isInTunnelRange } from "../../model/tunnel/addresses.ts"
import type { LimitedSender, TunnelSenders } from "../../model/tunnel/senders.ts"
import { FAMILIES } from "../../packets/fields.ts"
import { nodeNumbers } from "../services/transits.ts"

/**
 * Returns what each peer may send, or null in a cluster without tenant-limited nodes. `peers` are the other nodes that
 * have a tunnel.
 */
export function tunnelSenders(
  clusterState: ClusterState,
  nodeId: string,
  peers: readonly NodeRecord[],
): TunnelSenders | null {
  if (!hasLimitedNodes(clusterState)) return null
  const networks = [...clusterState.indexOfNode(nodeId).byNetwork.keys()].flatMap(
    (id) => clusterState.networks.get(id) ?? [],
  )
  const numbers = nodeNumbers(clusterState)
  const senderOf = (node: NodeRecord): LimitedSender => {
    const vnis = networks.filter(({ tenant }) => mayServe(node, tenant)).map(({ vni }) => vni)
    const vni = servicesOn(clusterState, node)[0]?.transit?.vni
    const ends = [numbers.get(nodeId)!, numbers.get(node.id)!] as const
    const pairs = FAMILIES.map((family) => pairAddress(SECURE_TRANSIT, family, ...ends))
    return { address: node.tunnel!.address, vnis: vnis.sort((a, b) => a - b), transit: vni ? { vni, pairs } : null }
  }
  const unlimited = peers.filter(({ tenants }) => !tenants)
  // The underlay addresses are admitted too, because unencrypted networks keep them as their source inside the tunnel.
  const underlay = unlimited.map(({ address }) => address).filter((each) => familyOf(each) === 4)
  return {
    unlimited: [
      ...unlimited.map(({ tunnel }) => tunnel!.address),
      ...underlay.filter((each) => !isInTunnelRange(each)),
    ],
    limited: peers.filter(({ tenants }) => tenants).map(senderOf),
  }
}
