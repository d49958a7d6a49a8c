/** The change of an unencrypted network into a secure one: the nodes that it concerns, and what forbids it. */
import { OvlError, SubjectError } from "../../base/errors.ts"
import { hasFamily } from "../addresses/network-subnets.ts"
import type { ClusterState } from "../cluster-state.ts"
import { memberNodes } from "../nodes/members.ts"
import type { NodeRecord } from "../nodes/node.ts"
import { endpointsBeside, isNamedRouter } from "../routing/router-networks.ts"
import { mayServe } from "../tenants/tenant.ts"
import { IPV6_MTU_MIN_BYTES, narrowestNode, overlayMtu, vxlanOverhead } from "../views.ts"
import type { NetworkRecord } from "./network.ts"

/** Returns the nodes that send the network's frames: those with an endpoint, and those that publish its services. */
export function sendersOf(clusterState: ClusterState, { id, tenant }: NetworkRecord): NodeRecord[] {
  const withEndpoint = new Set(clusterState.nodesOf(id))
  const isPublished = clusterState.publishedNetworks().has(id)
  return memberNodes(clusterState.nodes).filter(
    (node) => withEndpoint.has(node.id) || (isPublished && mayServe(node, tenant)),
  )
}

/**
 * Checks that the networks, which become secure together, would still carry their traffic. `clusterState` must have the
 * endpoints of all networks. Errors: mtu_too_large, router_unsafe.
 */
export function checkMayBeSecure(clusterState: ClusterState, networks: readonly NetworkRecord[]): void {
  const together = new Set(networks.map(({ id }) => id))
  for (const network of networks) {
    checkMtu(clusterState, network)
    checkRouters(clusterState, network, together)
  }
}

function checkMtu(clusterState: ClusterState, { id, name, mtu, subnets, tenant }: NetworkRecord): void {
  const hasIpv6 = hasFamily(subnets, 6)
  const needed = mtu || (hasIpv6 ? IPV6_MTU_MIN_BYTES : 0)
  const withEndpoint = new Set(clusterState.nodesOf(id))
  // As at a creation, a fixed MTU must fit every node that may join.
  const counts = (node: NodeRecord) => (mtu > 0 ? mayServe(node, tenant) : withEndpoint.has(node.id))
  const narrowest = narrowestNode(clusterState.nodes.values().filter(counts))
  if (!narrowest || needed <= overlayMtu(narrowest, true)) return
  const need = mtu > 0 ? `its MTU is fixed at ${mtu}` : `IPv6 needs an MTU of ${needed}`
  const why = `${need}, and node ${narrowest.name} carries only ${overlayMtu(narrowest, true)} inside WireGuard`
  const otherwise = mtu > 0 ? ", or create a network with --secure and without --mtu" : ""
  throw new SubjectError("mtu_too_large", `network ${name}`, `cannot become secure: ${why}`, {
    hint: `raise the MTU of the hosts' network to ${needed + vxlanOverhead(narrowest, true)}${otherwise}`,
  })
}

function checkRouters(clusterState: ClusterState, network: NetworkRecord, together: ReadonlySet<string>): void {
  const routedNetworks = new Set(
    clusterState
      .records("routes")
      .values()
      .flatMap(({ via, networkId }) => (via ? [networkId] : [])),
  )
  const routers = [...routedNetworks]
    .flatMap((id) => [...clusterState.endpointsOf(id)])
    .filter((each) => isNamedRouter(clusterState, each))
  for (const router of routers) {
    const beside = endpointsBeside(clusterState, router).map(({ networkId }) => networkId)
    const others = router.networkId === network.id ? beside : beside.includes(network.id) ? [router.networkId] : []
    const plain = others.find((id) => !together.has(id) && clusterState.networks.get(id)?.secure === false)
    if (plain === undefined) continue
    const where = `workload ${router.workload} on node ${clusterState.nameOf("nodes", router.nodeId)}`
    const why = `${where} routes between it and the unencrypted network ${clusterState.nameOf("networks", plain)}`
    throw new OvlError("router_unsafe", `network ${network.name}: cannot become secure: ${why}`, {
      hint: "give both networks `secure: true` in one file of `ovl apply`, or make both secure while the route is removed",
    })
  }
}
