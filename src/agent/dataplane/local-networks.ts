/** Tells which networks are in this node's kernel, and what they consist of there. */
import { BRIDGE_NAME, type NamespacePath, VXLAN_NAME } from "../../model/kernel/dataplane.ts"
import type { KernelView } from "../../model/kernel/kernel-view.ts"
import type { NetworkView } from "../../model/networks/network.ts"
import { WatchedNamespaces } from "./drift-watch.ts"
import { viewOfNetwork } from "./kernel-view.ts"
import type { PartContext } from "./part.ts"
import type { Parts } from "./parts.ts"

interface LocalNetworksOptions extends PartContext {
  parts: Pick<Parts, "inOrder" | "rules" | "ports">
}

export class LocalNetworks {
  readonly #watched = new WatchedNamespaces()

  constructor(private readonly deps: LocalNetworksOptions) {}

  /** Returns the ids of the networks that are in this node's kernel. */
  ids(): Iterable<string> {
    return this.deps.programmed.networksInKernel()
  }

  /** Returns the namespace and the devices of a network, or null if it is not in this node's kernel. */
  devicesOf(networkId: string): NetworkView["local"] {
    const network = this.deps.programmed.networks.get(networkId)
    return network ? { netns: network.netns, bridge: BRIDGE_NAME, vxlan: VXLAN_NAME } : null
  }

  /** Compares a network in the kernel with its desired state, and writes nothing. Returns null if neither exists. */
  async kernelView(networkId: string): Promise<KernelView | null> {
    await this.deps.parts.rules.compare(networkId)
    return viewOfNetwork(this.deps, this.deps.parts.inOrder, networkId)
  }

  /** Returns the namespaces of this node's networks and workloads. The set is the same object while nothing changes. */
  watchedNamespaces(): ReadonlySet<NamespacePath> {
    const { clusterState, nodeId, programmed } = this.deps
    const hidden = [...programmed.networks.values()].map(({ netns }) => netns)
    hidden.push(...this.deps.parts.ports.transits.map(({ network }) => network.netns))
    return this.#watched.of(hidden, clusterState.indexOfNode(nodeId).namespaces)
  }
}
