/**
 * A service's port on every node. The node that a client connects to, the entry node, translates the connection to the
 * node of a member, which may be itself. That node translates it to the member. Between the two it crosses a transit: a
 * VXLAN network of all nodes. docs/development/decisions/029-service-ports.md has the reasons.
 */
import type { Family } from "../addresses/ip.ts"
import type { Catalog } from "../catalog.ts"
import type { NetworkState } from "../kernel/dataplane.ts"
import type { NetworkRecord } from "../network.ts"
import type { NodeRecord } from "../node.ts"
import { admitsLimitedNodes } from "../paths.ts"
import { mayServe } from "../tenant.ts"
import { formatHostPorts, type PortMapping } from "../port-mapping-text.ts"
import type { ServiceRecord } from "./service.ts"
import { type Transit, transitOf } from "./transit.ts"

export function hostPortKey(mapping: PortMapping): string {
  return `${formatHostPorts(mapping)}/${mapping.protocol}`
}

/** The port that stands for a published port on the transit. */
export function transitPortOf({ transit }: Pick<ServiceRecord, "transit">, mapping: PortMapping): number {
  return transit?.slots[hostPortKey(mapping)] ?? mapping.hostPort
}

export type SharedNetwork = Pick<NetworkRecord, "id" | "secure" | "mtu" | "subnets"> & { tenant?: string }

export function transitOfNetwork(catalog: Catalog, network: NetworkRecord): Transit {
  return transitOf({ secure: network.secure || admitsLimitedNodes(catalog, network) })
}

/** The published services whose ports the node has. */
export function servicesOn(catalog: Catalog, node: NodeRecord): ServiceRecord[] {
  return [...catalog.publishedServices.values()].filter(({ networkId }) => {
    const network = catalog.networks.get(networkId)
    return network !== undefined && mayServe(node, network.tenant)
  })
}

/** For the functions that compute a network's MTU. */
export function transitNetwork({ id, secure }: Transit): SharedNetwork {
  return { id, secure, mtu: 0, subnets: [] }
}

/**
 * The networks on which a node exchanges frames, each with the nodes at their other end. On a transit these are the
 * nodes that may have members, and for such a node all that have the ports.
 */
export function* sharedNetworks(catalog: Catalog, nodeId: string): Generator<[SharedNetwork, Iterable<string>]> {
  const own = new Set(catalog.indexOfNode(nodeId).byNetwork.keys())
  const known = (ids: Iterable<string>) => [...ids].flatMap((id) => catalog.networks.get(id) ?? [])
  for (const network of known(own)) yield [network, catalog.nodesOf(network.id)]
  const byTransit = Map.groupBy(known(catalog.publishedNetworks()), (network) => transitOfNetwork(catalog, network))
  for (const [transit, networks] of byTransit) {
    const tenants = networks.filter(({ id }) => own.has(id)).map(({ tenant }) => tenant)
    const entries = catalog.nodes.values().filter((node) => tenants.some((tenant) => mayServe(node, tenant)))
    const others = [...entries.map(({ id }) => id), ...networks.flatMap(({ id }) => [...catalog.nodesOf(id)])]
    yield [transitNetwork(transit), new Set(others)]
  }
}

/** A transit on this node. */
export interface TransitState extends Transit {
  /** This node's. */
  number: number
  families: readonly Family[]
  vni: number
  mtu: number
}

export interface TransitLinks extends TransitState {
  network: NetworkState
}

/** A published port in one family. */
export interface IngressPort extends Pick<PortMapping, "protocol" | "address" | "hostPort"> {
  family: Family
  /** False where a program of the host keeps the port. The members still get the connections of other nodes. */
  isOpen: boolean
  /** The device of its transit. */
  device: string
  transitPort: number
  /** The members' port. */
  target: number
  /** Pair addresses, each as often as its node has passing members. */
  nodes: readonly string[]
  /** Addresses of the local members that get new connections. */
  members: readonly string[]
  /** `nodes` and `members` have an address for each bucket of clients instead. */
  hasAffinity?: true
  /** A local member may pass in a moment, and an entry node may learn that before this one. */
  awaitsCheck: boolean
  /** The addresses of pairs and of local members: of all members, and of those that pass or are drained. */
  present: readonly string[]
  usable: readonly string[]
}

/** A limited node on the secure transit, in one family. */
export interface LimitedEntry {
  pair: string
  /** Those of its tenants' ports, and that of the probe. */
  transitPorts: readonly Pick<IngressPort, "protocol" | "transitPort">[]
  /** Those that it has reported. */
  addresses: readonly string[]
}

/** What the host's firewall needs for the ports of services. */
export interface IngressState {
  transits: readonly TransitState[]
  ports: readonly IngressPort[]
  /** Those of this node, and of all without a limit. */
  nodeAddresses: readonly string[]
  /** Left out without any. */
  limited?: readonly LimitedEntry[]
  /** The host's devices that lead to local members, or to containers. */
  bridges: readonly string[]
  /** From the catalog on disk, which may lack members: only a change of it ends connections. */
  isCached: boolean
}

/** The passing members among which a published port chooses. */
export const INGRESS_TARGETS_MAX = 2 ** 14
