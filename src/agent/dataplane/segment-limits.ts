/**
 * Keeps TCP segments small enough for a nested relay, whose second WireGuard header would make each full packet two
 * fragments. Larger packets still arrive, so a failure here is only a warning.
 */
import { messageOf } from "../../base/errors.ts"
import { hiddenNamespace, type NamespacePath } from "../../model/kernel/dataplane.ts"
import type { Part, PartContext, Pass } from "./part.ts"
import type { ServicePorts } from "./services/service-ports.ts"

/** The nodes that this node reaches through a nested relay, and the largest packet of a workload that passes it whole. */
export interface NestedPeers {
  nodeIds: readonly string[]
  mtu: number
}

export class SegmentLimits implements Part {
  #nested: NestedPeers = { nodeIds: [], mtu: 0 }
  /** The namespaces in which the limit has been written. */
  #limited = new Set<NamespacePath>()
  /** Why the kernel has refused the limit, for each namespace that lacks it. */
  readonly #failures = new Map<NamespacePath, string>()

  constructor(private readonly deps: PartContext & { ports: Pick<ServicePorts, "transits"> }) {}

  /** Why a namespace lacks its limit, or null if none does. */
  get failure(): string | null {
    return this.#failures.values().next().value ?? null
  }

  follow(nested: NestedPeers): void {
    if (this.deps.timer.isClosed || Bun.deepEquals(nested, this.#nested)) return
    this.#nested = nested
    this.#write(() => true)
  }

  /** A batch may bring a nested peer's first endpoint to a network, or take its last one away. */
  applyBatch(): void {
    this.#write(() => false)
  }

  attach(): void {
    this.#write(() => false)
  }

  /** A reconcile may have replaced the VXLAN device that a limit is attached to. */
  endPass({ kind, namespaces }: Pass): void {
    this.#write((ns) => kind === "full" || namespaces.has(ns))
  }

  /** Adds and removes limits, and compares those that stay and for which `isSuspect` is true. */
  #write(isSuspect: (ns: NamespacePath) => boolean): void {
    const before = this.#limited
    const after = this.#wanted()
    this.#limited = after
    for (const ns of before.difference(after)) this.#attempt(ns, null)
    for (const ns of after) if (!before.has(ns) || isSuspect(ns)) this.#attempt(ns, this.#nested.mtu)
  }

  #wanted(): Set<NamespacePath> {
    const { clusterState, programmed, ports } = this.deps
    const { nodeIds } = this.#nested
    if (nodeIds.length === 0) return new Set()
    const hasNestedPeer = (id: string) =>
      nodeIds.some((nodeId) => clusterState.indexOfNode(nodeId).byNetwork.count(id) > 0)
    const networks = [...programmed.networks.keys()].filter(hasNestedPeer)
    return new Set([...networks.map(hiddenNamespace), ...ports.transits.map(({ network }) => network.netns)])
  }

  #attempt(ns: NamespacePath, mtu: number | null): void {
    try {
      this.deps.kernel.tunnel.limitSegments(ns, mtu)
      this.#failures.delete(ns)
    } catch (error) {
      const why = messageOf(error)
      const isKnown = this.#failures.values().some((each) => each === why)
      if (!isKnown) this.deps.log.warn("cannot limit TCP segments; the relay carries fragments", { why })
      if (mtu === null) this.#failures.delete(ns)
      else this.#failures.set(ns, why)
    }
  }
}
