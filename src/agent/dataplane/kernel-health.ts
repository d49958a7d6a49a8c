/** Defines what the data plane reports to `ovl status` and the metrics. */
import type { ClusterState } from "../../model/cluster-state.ts"
import { DEFAULT_TENANT, tenantOf } from "../../model/name-rule.ts"
import type { Problem } from "../../model/problem.ts"

/** A part of the data plane whose kernel state is not in step with the cluster state. */
export interface KernelFailure {
  /** The name of the failing part of the data plane, such as `rules`. */
  part: string
  /** The network whose state is wrong. It is left out for state of the host or of a workload. */
  networkId?: string
  /** The time since which this kernel state has differed from the cluster state, in ISO 8601. */
  since: string
  /** The cause, such as the kernel's refusal. The text stays the same for as long as the cause does. */
  reason: string
  hint?: string
}

export interface KernelHealth {
  inSync: boolean
  /**
   * When the last comparison of the kernel with the cluster state ended (a full reconcile or the lighter periodic
   * check), or null before the first.
   */
  lastReconcile: string | null
  /**
   * The processor time of the last comparison of the kernel with the cluster state: a full reconcile, or the lighter
   * periodic check of a limited number of networks and endpoints.
   */
  reconcileCpuMs: number | null
  /** The number of objects that have been repaired since the daemon's start. */
  repairs: number
  /**
   * The reasons why the kernel is not in sync. Each `message` names the part of the data plane, the network and the
   * reason.
   */
  problems: (KernelFailure & { message: string })[]
  /** Conflicts with other programs on this host, which ovl must not repair. */
  conflicts: Problem[]
  /** For the id of each local network with services, rules or flows: why it has no fast path, or null if it has one. */
  fastPaths: ReadonlyMap<string, string | null>
  hasNativeFirewall: boolean
}

/** Returns a text such as `rules of network red: REASON`. It leaves out the time, so that nodes with one fault agree. */
export function describe({ part, networkId, reason }: KernelFailure, clusterState: ClusterState): string {
  if (networkId === undefined) return `${part}: ${reason}`
  const tenant = tenantOf(clusterState.networks.get(networkId) ?? {})
  const owner = tenant === DEFAULT_TENANT ? "" : ` of tenant ${tenant}`
  return `${part} of network ${clusterState.nameOf("networks", networkId)}${owner}: ${reason}`
}
