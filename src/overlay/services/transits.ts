/** The links of a transit on this node: those of a network whose only endpoint is the host. */
import type { Family } from "../../model/addresses/ip.ts"
import { bridgeMac, hostVethMac, vxlanMac } from "../../model/addresses/mac.ts"
import type { Catalog } from "../../model/catalog.ts"
import {
  BRIDGE_NAME,
  hiddenNamespace,
  HOST_NAMESPACE,
  type NetworkState,
  type PeerState,
  type PortState,
  VXLAN_NAME,
} from "../../model/kernel/dataplane.ts"
import type { Operation } from "../../model/kernel/operation.ts"
import { vtepOf } from "../../model/paths.ts"
import { type TransitLinks, transitNetwork, type TransitState } from "../../model/services/ingress.ts"
import {
  GATEWAY_NUMBER,
  gatewayAddress,
  nodeAddress,
  pairSubnet,
  type Transit,
  TRANSIT_SIZE,
  transitMac,
} from "../../model/services/transit.ts"
import { vxlanPortOf } from "../../model/tunnel/usage.ts"
import { networkMtu } from "../../model/views.ts"
import { OVERLAY_PORT_FLAGS, removeNetwork } from "../operations.ts"

const FIRST_NUMBER = GATEWAY_NUMBER + 1
/** Without the subnet's broadcast address. */
const NUMBERS = TRANSIT_SIZE - FIRST_NUMBER - 1
const PORT_NAME = "veth1"
/** As `PortState.index`. */
const PORT_INDEX = 100_001

/**
 * The number of each member of the cluster, by id. It follows from the id, so nothing is stored. Of two nodes with the same
 * one, the younger takes the next free number.
 */
export function nodeNumbers({ nodes }: Pick<Catalog, "nodes">): Map<string, number> {
  const byAge = [...nodes.values()].sort((a, b) => (`${a.joined} ${a.id}` < `${b.joined} ${b.id}` ? -1 : 1))
  const [numbers, taken] = [new Map<string, number>(), new Set<number>()]
  for (const { id, state } of byAge) {
    let position = Number.parseInt(id.slice(0, 8), 16) % NUMBERS
    while (taken.has(position)) position = (position + 1) % NUMBERS
    taken.add(position)
    if (state === "member") numbers.set(id, FIRST_NUMBER + position)
  }
  return numbers
}

export interface TransitNeeds {
  nodeId: string
  numbers: ReadonlyMap<string, number>
  families: readonly Family[]
  vni: number
}

/** Null if the node is no member, or lacks the tunnel that the transit needs. */
export function desiredTransit(catalog: Catalog, transit: Transit, needs: TransitNeeds): TransitLinks | null {
  const { nodeId, numbers, families, vni } = needs
  const [self, number] = [catalog.nodes.get(nodeId), numbers.get(nodeId)]
  const vtep = self && vtepOf(catalog, transit, self, self)
  if (!vtep || number === undefined) return null
  const peers = new Map<string, PeerState>()
  for (const [id, each] of numbers) {
    const [mac, to] = [transitMac(transit, each), vtepOf(catalog, transit, self, catalog.nodes.get(id)!)]
    if (id !== nodeId && to !== null) peers.set(mac, { ips: [], mac, vtep: to, pinned: true })
  }
  const { id } = transit
  const mtu = networkMtu(catalog, transitNetwork(transit), nodeId)
  const state = { ...transit, number, vni, mtu, families }
  const network = {
    ...{ networkId: id, netns: hiddenNamespace(id), vni, vtep, port: vxlanPortOf(transit), mtu, peers },
    bridge: { mac: bridgeMac(id, nodeId), addresses: [] },
    vxlan: { mac: vxlanMac(id, nodeId) },
    ipv6: false,
    multicast: false,
    ports: new Map([[id, hostPort(state)]]),
    flood: new Set<string>(),
  }
  return { ...state, network }
}

function hostPort(transit: TransitState): PortState {
  const { id, device, number, families, mtu } = transit
  return {
    endpointId: id,
    device: PORT_NAME,
    index: PORT_INDEX,
    mac: hostVethMac(id),
    // Connections to this node's own members return by the same port.
    flags: { ...OVERLAY_PORT_FLAGS, hairpin: true },
    workload: {
      netns: HOST_NAMESPACE,
      isHost: true,
      ifname: device,
      mac: transitMac(transit, number),
      mtu,
      addresses: families.map((family) => nodeAddress(transit, family, number)),
      routes: families.map((family) => ({ dst: pairSubnet(transit, family), via: gatewayAddress(transit, family) })),
    },
  }
}

export function removeTransit({ netns }: Pick<NetworkState, "netns">): Operation[] {
  return removeNetwork(netns, [PORT_NAME, VXLAN_NAME, BRIDGE_NAME])
}
