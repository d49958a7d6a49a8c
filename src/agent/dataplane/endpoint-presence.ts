/**
 * Decides which of this node's endpoints belong in the kernel. It leaves out endpoints that are being attached, which the
 * attach adds itself, and endpoints whose namespace is gone.
 */
import { tryOr } from "../../base/errors.ts"
import type { Kernel } from "../../kernel/kernel.ts"
import type { ClusterState } from "../../model/cluster-state.ts"
import type { EndpointRecord } from "../../model/endpoints/endpoint.ts"
import { lifecycleOf } from "../../model/endpoints/endpoint-kind.ts"
import { BRIDGE_NAME, hiddenNamespace } from "../../model/kernel/dataplane.ts"
import { type NodeView, overlayPort } from "../../overlay/desired-network.ts"

type PendingEndpoint = Pick<EndpointRecord, "id">

export interface EndpointPresenceOptions {
  kernel: Pick<Kernel, "identify" | "namespaceHolders" | "observePort">
  clusterState: ClusterState
  nodeId: string
}

export class EndpointPresence {
  /**
   * The ids of the endpoints that are being attached. Names would not do: a refused attach may ask for the name of
   * another endpoint.
   */
  readonly #attaching = new Set<string>()
  /** The identity of each restored workload's new namespace, by endpoint id. The record may not have it yet. */
  readonly #rebound = new Map<string, string>()
  /**
   * The ids of the endpoints of `attach --host` while the table that filters their traffic to the host cannot be
   * written. The set is empty otherwise.
   */
  unguarded: ReadonlySet<string> = new Set()
  /** A process in each namespace, from the last reading of the host's processes. */
  #holders: ReadonlyMap<string, number> = new Map()
  /** One reading of the host's processes serves all endpoints until the running code returns to the event loop. */
  #areHoldersCurrent = false

  constructor(private readonly deps: EndpointPresenceOptions) {}

  /** Excludes these endpoints from reconciles until `attached` or `settle` is called. */
  beginAttach(specs: readonly PendingEndpoint[]): { settle: () => void } {
    for (const { id } of specs) this.#attaching.add(id)
    return { settle: () => this.attached(specs) }
  }

  /** Includes these endpoints in reconciles again. Call this when their attach has put them into the kernel. */
  attached(endpoints: readonly PendingEndpoint[]): void {
    for (const { id } of endpoints) this.#attaching.delete(id)
  }

  isAttaching(endpoint: PendingEndpoint): boolean {
    return this.#attaching.has(endpoint.id)
  }

  /** Accepts this namespace as the endpoint's own from now on, besides the one in its record. */
  rebind(endpointId: string, netnsId: string): void {
    this.#rebound.set(endpointId, netnsId)
  }

  /** Returns the identity of the endpoint's namespace. Its record has the former one until a server has stored the new one. */
  namespaceOf({ id, netnsId }: EndpointRecord): string | null {
    return this.#rebound.get(id) ?? netnsId
  }

  /** Returns true if the endpoint's namespace exists and is the one that it was attached to. */
  hasNamespace(endpoint: EndpointRecord): boolean {
    const found = endpoint.netns === null ? null : this.deps.kernel.identify(endpoint.netns)
    if (found === null) return false
    return endpoint.netnsId === null || found === endpoint.netnsId || found === this.#rebound.get(endpoint.id)
  }

  /**
   * Returns a process that keeps the endpoint's namespace alive although its path is gone, as after `ip netns del`, or
   * null. Such an endpoint still carries traffic, so it keeps its ports. Kinds that get a new namespace have no holder.
   */
  holderOf(endpoint: EndpointRecord): number | null {
    const { kernel, clusterState } = this.deps
    const { netns, networkId, mac } = endpoint
    if (!netns || lifecycleOf(endpoint).onRestart === "keep" || kernel.identify(netns) !== null) return null
    // The kernel reuses the ids of namespaces. The bridge port ends with the namespace, so it shows that the id is valid.
    const { device } = overlayPort(clusterState, endpoint, { mtu: 0, multicast: false })
    if (!kernel.observePort(hiddenNamespace(networkId), BRIDGE_NAME, device, mac)) return null
    const id = this.namespaceOf(endpoint) ?? ""
    const known = this.#holders.get(id)
    if (known !== undefined && tryOr(null, () => kernel.identify(`/proc/${known}/ns/net`)) === id) return known
    if (!this.#areHoldersCurrent) {
      this.#holders = kernel.namespaceHolders()
      this.#areHoldersCurrent = true
      queueMicrotask(() => (this.#areHoldersCurrent = false))
    }
    return this.#holders.get(id) ?? null
  }

  /** Returns true if the endpoint's namespace has ended, and not merely lost its path. */
  hasVanished(endpoint: EndpointRecord): boolean {
    return !this.hasNamespace(endpoint) && this.holderOf(endpoint) === null
  }

  /**
   * Returns this node's id and the endpoints to leave out of its desired state: those that are being attached, those
   * whose namespace is gone, and those of `attach --host` while the table that filters their traffic to the host cannot
   * be written. The namespace is looked for only where `isChecked` returns true.
   */
  viewpoint(isChecked: (endpoint: EndpointRecord) => boolean): NodeView & { absent: Set<string> } {
    const absent = new Set(this.unguarded)
    for (const endpoint of this.deps.clusterState.endpointsOfNode(this.deps.nodeId)) {
      if (this.isAttaching(endpoint) || (isChecked(endpoint) && this.hasVanished(endpoint))) absent.add(endpoint.id)
    }
    return { nodeId: this.deps.nodeId, absent }
  }

  /** Returns the ids of the other endpoints that are being attached, or are on the same networks and have no namespace. */
  othersAbsent(endpoints: readonly EndpointRecord[]): Set<string> {
    const { absent } = this.viewpoint(({ networkId }) => endpoints.some((each) => each.networkId === networkId))
    for (const endpoint of endpoints) absent.delete(endpoint.id)
    return absent
  }
}
