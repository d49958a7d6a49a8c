/**
 * Which of this node's endpoints belong in the kernel. Excluded are endpoints that are being attached, which the attach
 * adds itself, and endpoints whose namespace is gone.
 */
import type { Kernel } from "../../kernel/kernel.ts"
import type { Catalog } from "../../model/catalog.ts"
import type { EndpointRecord } from "../../model/endpoint.ts"
import type { NodeView } from "../../overlay/desired-network.ts"

type PendingEndpoint = Pick<EndpointRecord, "id">

export interface EndpointPresenceOptions {
  kernel: Pick<Kernel, "identify">
  catalog: Pick<Catalog, "endpointsOfNode">
  nodeId: string
}

export class EndpointPresence {
  readonly #o: EndpointPresenceOptions
  /** By id: an attach that will be refused may have the name of a working endpoint. */
  readonly #attaching = new Set<string>()
  /** New namespaces of restored workloads, by endpoint, which the endpoints' records may not have yet. */
  readonly #rebound = new Map<string, string>()
  /** Ids of the host's own endpoints while their guard cannot be written. */
  readonly unguarded = new Set<string>()

  constructor(options: EndpointPresenceOptions) {
    this.#o = options
  }

  /** Excludes these endpoints from reconciles until `attached` or `settle` is called. */
  beginAttach(specs: readonly PendingEndpoint[]): { settle: () => void } {
    for (const { id } of specs) this.#attaching.add(id)
    return { settle: () => this.attached(specs) }
  }

  /** Call when the endpoints are in the kernel. */
  attached(endpoints: readonly PendingEndpoint[]): void {
    for (const { id } of endpoints) this.#attaching.delete(id)
  }

  isAttaching(endpoint: PendingEndpoint): boolean {
    return this.#attaching.has(endpoint.id)
  }

  /** From now on, the endpoint belongs to this namespace too. */
  rebind(endpointId: string, netnsId: string): void {
    this.#rebound.set(endpointId, netnsId)
  }

  /** The identity of the endpoint's namespace. Its record has the former one until a server has stored the new one. */
  namespaceOf({ id, netnsId }: EndpointRecord): string | null {
    return this.#rebound.get(id) ?? netnsId
  }

  /** True if the endpoint's namespace exists and is the one that it was attached to. */
  hasNamespace(endpoint: EndpointRecord): boolean {
    const found = endpoint.netns === null ? null : this.#o.kernel.identify(endpoint.netns)
    if (found === null) return false
    return endpoint.netnsId === null || found === endpoint.netnsId || found === this.#rebound.get(endpoint.id)
  }

  /**
   * The endpoints to leave out of the desired state: those being attached, unguarded ones and, where `isChecked` is true, those whose
   * namespace is gone.
   */
  viewpoint(isChecked: (endpoint: EndpointRecord) => boolean): NodeView & { absent: Set<string> } {
    const absent = new Set(this.unguarded)
    for (const endpoint of this.#o.catalog.endpointsOfNode(this.#o.nodeId)) {
      if (this.isAttaching(endpoint) || (isChecked(endpoint) && !this.hasNamespace(endpoint))) absent.add(endpoint.id)
    }
    return { nodeId: this.#o.nodeId, absent }
  }

  /** Other endpoints that are being attached at the same time, or are on the same networks and have no namespace. */
  othersAbsent(endpoints: readonly EndpointRecord[]): Set<string> {
    const { absent } = this.viewpoint(({ networkId }) => endpoints.some((each) => each.networkId === networkId))
    for (const endpoint of endpoints) absent.delete(endpoint.id)
    return absent
  }
}
