/**
 * The namespaces of this node's relays. The endpoints' records are all that is stored, so a relay comes back after a
 * reboot. Its manager attaches endpoints to the path of `ensure`, and programs the relay's far side.
 */
import { messageOf } from "../../base/errors.ts"
import type { Kernel } from "../../kernel/kernel.ts"
import type { EndpointRecord } from "../../model/endpoint.ts"
import { relayOf } from "../../model/endpoint-kind.ts"
import type { NamespacePath } from "../../model/kernel/dataplane.ts"
import { isRelayPath, type RelayProgram } from "../../model/relay.ts"
import { FORWARDING_KEYS } from "../../model/sysctls.ts"
import { workloadOf } from "../../model/workload-name.ts"
import { setSysctl } from "../../overlay/operations.ts"
import type { AgentContext } from "../components.ts"
import type { RestoredEndpoints } from "../endpoints/restored-endpoints.ts"

export interface RelaysOptions extends Pick<AgentContext, "nodeId" | "catalog" | "log"> {
  kernel: Pick<Kernel, "apply" | "identify" | "relays" | "diagnostics">
  restoredEndpoints: RestoredEndpoints
}

export class Relays {
  readonly #o: RelaysOptions

  constructor(options: RelaysOptions) {
    this.#o = options
  }

  /** Creates the namespace if it is missing, and returns its path. Errors: those of the kernel. */
  ensure(ns: NamespacePath): NamespacePath {
    const { kernel } = this.#o
    if (kernel.identify(ns) !== null) return ns
    kernel.apply([{ op: "netns-add", ns }], "all-or-nothing")
    // A new namespace may inherit the host's forwarding, and has its interfaces before its filter.
    const inherited = Object.values(FORWARDING_KEYS).filter((key) => kernel.diagnostics.sysctl(ns, key) === "1")
    for (const key of inherited) kernel.apply([setSysctl(ns, key, "0")], "all-or-nothing")
    return ns
  }

  /** True until the cluster has recorded the new namespace. */
  isLost({ netns, netnsId }: EndpointRecord): boolean {
    return this.#o.kernel.identify(netns!) !== netnsId
  }

  /**
   * Creates the lost relays of these endpoints again. That causes a reconcile, which may be deferred
   * (`DataPlane.isReconcileDeferred`) and ends with `onReconciled`. Never throws.
   */
  restore(endpoints: readonly EndpointRecord[]): void {
    const { restoredEndpoints, log } = this.#o
    try {
      const lost = endpoints.filter((each) => this.isLost(each))
      restoredEndpoints.rebind(
        lost.map((each) => ({ ...workloadOf(each), netns: this.ensure(relayOf(each)!) })),
        lost.length > 0,
      )
      for (const each of lost) void restoredEndpoints.record(workloadOf(each))
    } catch (error) {
      log.error("cannot restore the namespace of a guest, router or WireGuard client", { why: messageOf(error) })
    }
  }

  /**
   * Removes the program's relays that have no endpoint, except those for which `isKept` is true, such as during an
   * attach. Call only when the catalog has caught up with the cluster. Never throws.
   */
  removeUnused(program: RelayProgram, isKept: (ns: NamespacePath) => boolean): void {
    const { catalog, nodeId, kernel, log } = this.#o
    const used = new Set(catalog.endpointsOfNode(nodeId).map(relayOf))
    try {
      kernel.relays.remove((ns) => isRelayPath(ns, [program]) && !used.has(ns) && !isKept(ns))
    } catch (error) {
      log.error("cannot remove the namespace of a guest, router or WireGuard client", { why: messageOf(error) })
    }
  }
}
