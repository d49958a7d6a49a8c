/**
 * Manages the namespaces that the daemon owns: tap namespaces, router namespaces and the client namespaces of
 * WireGuard. The endpoints' records are all that is stored, so a namespace comes back after a reboot. The manager of
 * each kind attaches endpoints to the path that `ensure` returns, and sets up the side away from the overlay.
 */
import { messageOf } from "../../base/errors.ts"
import type { Kernel } from "../../kernel/kernel.ts"
import type { EndpointRecord } from "../../model/endpoints/endpoint.ts"
import { namespaceProgramOf } from "../../model/endpoints/endpoint-kind.ts"
import type { NamespacePath } from "../../model/kernel/dataplane.ts"
import { isDaemonNamespace, type NamespaceProgram } from "../../model/endpoints/daemon-namespaces.ts"
import { FORWARDING_KEYS } from "../../model/workloads/sysctls.ts"
import { workloadOf } from "../../model/workloads/workload-name.ts"
import { setSysctl } from "../../overlay/operations.ts"
import type { AgentContext } from "../components.ts"
import type { RestoredEndpoints } from "../endpoints/restored-endpoints.ts"

export interface DaemonNamespacesOptions extends Pick<AgentContext, "nodeId" | "clusterState" | "log"> {
  kernel: Pick<Kernel, "apply" | "identify" | "daemonNamespaces" | "diagnostics">
  restoredEndpoints: RestoredEndpoints
}

export class DaemonNamespaces {
  constructor(private readonly deps: DaemonNamespacesOptions) {}

  /** Creates the namespace if it is missing, and returns its path. Errors: those of the kernel. */
  ensure(ns: NamespacePath): NamespacePath {
    const { kernel } = this.deps
    if (kernel.identify(ns) !== null) return ns
    kernel.apply([{ op: "netns-add", ns }], "all-or-nothing")
    // Turn forwarding off: a new namespace may inherit it from the host, and gets its interfaces before its filter.
    const inherited = Object.values(FORWARDING_KEYS).filter((key) => kernel.diagnostics.sysctl(ns, key) === "1")
    for (const key of inherited) kernel.apply([setSysctl(ns, key, "0")], "all-or-nothing")
    return ns
  }

  /**
   * Whether the endpoint's namespace is missing or was replaced. It stays true until the cluster records the new one.
   */
  isLost({ netns, netnsId }: EndpointRecord): boolean {
    return this.deps.kernel.identify(netns!) !== netnsId
  }

  /**
   * Recreates the lost namespaces of these endpoints. That causes a reconcile, which may be deferred
   * (`DataPlane.reconciler.isDeferred`) and ends with `onReconciled`. Never throws.
   */
  restore(endpoints: readonly EndpointRecord[]): void {
    const { restoredEndpoints, log } = this.deps
    try {
      const lost = endpoints.filter((each) => this.isLost(each))
      restoredEndpoints.rebind(
        lost.map((each) => ({ ...workloadOf(each), netns: this.ensure(namespaceProgramOf(each)!) })),
        lost.length > 0,
      )
      for (const each of lost) void restoredEndpoints.record(workloadOf(each))
    } catch (error) {
      log.error("cannot restore the namespace of a guest, router or WireGuard client", { why: messageOf(error) })
    }
  }

  /**
   * Removes the namespaces of one kind (`program`) that have no endpoint, except where `isKept` is true, as during an
   * attach. Call only when the cluster state has caught up with the cluster. Never throws.
   */
  removeUnused(program: NamespaceProgram, isKept: (ns: NamespacePath) => boolean): void {
    const { clusterState, nodeId, kernel, log } = this.deps
    const used = new Set(clusterState.endpointsOfNode(nodeId).map(namespaceProgramOf))
    try {
      kernel.daemonNamespaces.remove((ns) => isDaemonNamespace(ns, [program]) && !used.has(ns) && !isKept(ns))
    } catch (error) {
      log.error("cannot remove the namespace of a guest, router or WireGuard client", { why: messageOf(error) })
    }
  }
}
