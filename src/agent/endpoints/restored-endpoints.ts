/**
 * Endpoints of workloads that got a new namespace, as after a reboot: they keep their records, and so their names and
 * addresses. This node accepts the new namespace at once; the cluster's records are updated when a server answers.
 */
import { asOvlError } from "../../base/errors.ts"
import { Job, type JobResult } from "../../base/job.ts"
import type { EndpointRecord } from "../../model/endpoints/endpoint.ts"
import { lifecycleOf } from "../../model/endpoints/endpoint-kind.ts"
import { localName, workloadKey, type WorkloadName } from "../../model/workloads/workload-name.ts"
import type { AgentContext } from "../components.ts"
import type { DataPlane } from "../dataplane/dataplane.ts"

export const RECORD_RETRY_MS = 1_000
/** Each recorded workload comes back as a batch of changes, and the batches of one round may be applied in one turn. */
export const RECORDED_AT_ONCE = 32

export interface RestoredEndpointsOptions
  extends Pick<AgentContext, "nodeId" | "clusterState" | "cluster" | "kernel" | "clock" | "log"> {
  dataplane: Pick<DataPlane, "attacher" | "presence" | "reconciler" | "settled">
}

export class RestoredEndpoints {
  readonly #recording: Job
  /** Workloads whose new namespaces no server has recorded yet, by `workloadKey`. */
  readonly #unrecorded = new Map<string, { workload: WorkloadName; isRetry: boolean }>()

  constructor(private readonly deps: RestoredEndpointsOptions) {
    this.#recording = new Job(() => this.#recordAll(), { retry: { clock: deps.clock, ms: RECORD_RETRY_MS } })
  }

  /**
   * Resolves when the data plane has no pending work. Call it after `rebind`, whose interfaces may wait for the
   * firewall.
   */
  settled(): Promise<void> | null {
    return this.deps.dataplane.settled()
  }

  /**
   * Resolves when the data plane has no pending work, and the faults of a lab apply to the new interfaces. Call it
   * before a workload's command starts.
   */
  reattached(): Promise<void> {
    return this.deps.dataplane.attacher.reattached()
  }

  /**
   * Returns the workload's endpoints on this node whose namespace ovl creates: that of `run`, or one that the daemon
   * owns.
   */
  of({ name, tenant }: WorkloadName): EndpointRecord[] {
    const { clusterState, nodeId } = this.deps
    return clusterState
      .endpointsOfWorkloadOn(nodeId, name, tenant)
      .filter((each) => lifecycleOf(each).onRestore === "rebind")
  }

  /** Keeps reconciles and withdrawals away from the workloads' endpoints, until the returned function is called. */
  hold(workloads: readonly WorkloadName[]): () => void {
    return this.deps.dataplane.presence.beginAttach(workloads.flatMap((workload) => this.of(workload))).settle
  }

  /**
   * Connects the endpoints of these workloads with the namespaces that are now at their paths; a repeated call changes
   * nothing. `hasNewNamespace` says that the caller has just created a namespace, which its identity may not show, as
   * the kernel reuses identities. If a workload has `networks`, endpoints on other networks are left out: they belong
   * to an earlier workload of that name.
   */
  rebind(
    workloads: readonly (WorkloadName & { netns: string; networks?: { id: string }[] })[],
    hasNewNamespace: boolean,
  ): void {
    const { kernel, clusterState, dataplane } = this.deps
    const moved: EndpointRecord[] = []
    for (const { name, tenant, netns, networks } of workloads) {
      const netnsId = kernel.identify(netns)
      if (netnsId === null) continue
      for (const endpoint of this.of({ name, tenant })) {
        if (endpoint.netns !== netns || networks?.every(({ id }) => id !== endpoint.networkId)) continue
        const isBound = dataplane.presence.hasNamespace(endpoint)
        if (!isBound) dataplane.presence.rebind(endpoint.id, netnsId)
        if (!isBound || hasNewNamespace) moved.push(endpoint)
      }
    }
    // A reconcile without a cluster state would remove everything.
    if (clusterState.revision === 0) return
    if (hasNewNamespace || moved.length > 0) dataplane.reconciler.reconcileMoved(moved, hasNewNamespace)
  }

  /** Records the new namespaces in the cluster. Never throws, and repeats that until a server answers. */
  async record(workload: WorkloadName): Promise<void> {
    this.#unrecorded.set(workloadKey(workload), { workload, isRetry: false })
    await this.#recording.run()
  }

  close(): void {
    this.#recording.close()
  }

  async #recordAll(): Promise<JobResult> {
    const due = [...this.#unrecorded.values()]
    this.#unrecorded.clear()
    while (due.length > 0 && !this.#recording.isClosed) {
      const round = due.splice(0, RECORDED_AT_ONCE)
      await Promise.all(round.map(({ workload, isRetry }) => this.#recordOne(workload, isRetry)))
    }
    return this.#unrecorded.size > 0 ? "again" : "done"
  }

  async #recordOne(workload: WorkloadName, isRetry: boolean): Promise<void> {
    const { kernel, cluster, log } = this.deps
    const updates = this.of(workload).flatMap(({ id, netns, netnsId }) => {
      const found = netns === null ? null : kernel.identify(netns)
      return found === null || found === netnsId ? [] : [{ id, netnsId: found }]
    })
    if (updates.length === 0) return
    await cluster.updateEndpoints(updates).catch((error) => {
      const { kind, message: why } = asOvlError(error)
      if (kind === "unavailable") this.#unrecorded.set(workloadKey(workload), { workload, isRetry: true })
      if (kind !== "unavailable" || !isRetry)
        log.warn("cannot record the namespace of a workload", { workload: localName(workload), why })
    })
  }
}
