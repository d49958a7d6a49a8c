/** The frames that each peer may send through the tunnel, as a function of the catalog. */
import { familyOf } from "../../model/addresses/ip.ts"
import type { Catalog } from "../../model/catalog.ts"
import type { NodeRecord } from "../../model/node.ts"
import { hasLimitedNodes } from "../../model/paths.ts"
import { servicesOn } from "../../model/services/ingress.ts"
import { pairAddress, SECURE_TRANSIT } from "../../model/services/transit.ts"
import { mayServe } from "../../model/tenant.ts"
import { isInTunnelRange } from "../../model/tunnel/addresses.ts"
import type { LimitedSender, TunnelSenders } from "../../model/tunnel/senders.ts"
import { nodeNumbers } from "../services/transits.ts"

/** Null in a cluster without limited nodes. `peers` are the other members that have a tunnel. */
export function tunnelSenders(catalog: Catalog, nodeId: string, peers: readonly NodeRecord[]): TunnelSenders | null {
  if (!hasLimitedNodes(catalog)) return null
  const networks = [...catalog.indexOfNode(nodeId).byNetwork.keys()].flatMap((id) => catalog.networks.get(id) ?? [])
  const numbers = nodeNumbers(catalog)
  const senderOf = (node: NodeRecord): LimitedSender => {
    const vnis = networks.filter(({ tenant }) => mayServe(node, tenant)).map(({ vni }) => vni)
    const vni = servicesOn(catalog, node)[0]?.transit?.vni
    const ends = [numbers.get(nodeId)!, numbers.get(node.id)!] as const
    const pairs = ([4, 6] as const).map((family) => pairAddress(SECURE_TRANSIT, family, ...ends))
    return { address: node.tunnel!.address, vnis: vnis.sort((a, b) => a - b), transit: vni ? { vni, pairs } : null }
  }
  const unlimited = peers.filter(({ tenants }) => !tenants)
  // Plain networks keep the underlay's address as their source.
  const underlay = unlimited.map(({ address }) => address).filter((each) => familyOf(each) === 4)
  return {
    unlimited: [
      ...unlimited.map(({ tunnel }) => tunnel!.address),
      ...underlay.filter((each) => !isInTunnelRange(each)),
    ],
    limited: peers.filter(({ tenants }) => tenants).map(senderOf),
  }
}
