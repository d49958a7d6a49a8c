/**
 * Endpoints of workloads that got a new namespace, as after a reboot: they keep their records, and so their names and
 * addresses. This node accepts the new namespace at once; the cluster's records are updated when a server answers.
 */
import { asOvlError } from "../../base/errors.ts"
import { Job, type JobResult } from "../../base/job.ts"
import type { EndpointRecord } from "../../model/endpoint.ts"
import { nodesWithout } from "../../model/features.ts"
import { lifecycleOf } from "../../model/endpoint-kind.ts"
import { localName, workloadKey, type WorkloadName } from "../../model/workload-name.ts"
import type { AgentContext } from "../components.ts"
import type { DataPlane } from "../dataplane/dataplane.ts"

export const RECORD_RETRY_MS = 1_000

export interface RestoredEndpointsOptions
  extends Pick<AgentContext, "nodeId" | "catalog" | "cluster" | "kernel" | "clock" | "log"> {
  dataplane: DataPlane
}

export class RestoredEndpoints {
  readonly #o: RestoredEndpointsOptions
  readonly #recording: Job
  /** Workloads whose new namespaces no server has recorded yet, by `workloadKey`. */
  readonly #unrecorded = new Map<string, { workload: WorkloadName; isRetry: boolean }>()

  constructor(options: RestoredEndpointsOptions) {
    this.#o = options
    this.#recording = new Job(options.clock, RECORD_RETRY_MS, () => this.#recordAll())
  }

  /** Call after `rebind`, whose interfaces may wait for the firewall. */
  settled(): Promise<void> | null {
    return this.#o.dataplane.settled()
  }

  /** As `settled`, before a workload's command starts: the faults of a lab apply to its new interfaces too. */
  reattached(): Promise<void> {
    return this.#o.dataplane.reattached()
  }

  /** The endpoints of the workload on this node whose namespace is of `run`, or a relay. */
  of({ name, tenant }: WorkloadName): EndpointRecord[] {
    const { catalog, nodeId } = this.#o
    return catalog
      .endpointsOfWorkloadOn(nodeId, name, tenant)
      .filter((each) => lifecycleOf(each).onRestore === "rebind")
  }

  /**
   * Connects the endpoints of these workloads with the namespaces that are now at their paths. Idempotent.
   * `hasNewNamespace`: the caller has just created one. Its identity may not show that, as the kernel reuses them.
   * With `networks`, endpoints on others are left out: they are those of an earlier workload of that name.
   */
  rebind(
    workloads: readonly (WorkloadName & { netns: string; networks?: { id: string }[] })[],
    hasNewNamespace: boolean,
  ): void {
    const { kernel, catalog, dataplane } = this.#o
    let isChanged = hasNewNamespace
    for (const { name, tenant, netns, networks } of workloads) {
      const netnsId = kernel.identify(netns)
      if (netnsId === null) continue
      for (const endpoint of this.of({ name, tenant })) {
        if (endpoint.netns !== netns || dataplane.presence.hasNamespace(endpoint)) continue
        if (networks?.every(({ id }) => id !== endpoint.networkId)) continue
        dataplane.presence.rebind(endpoint.id, netnsId)
        isChanged = true
      }
    }
    // A reconcile without a catalog would remove everything.
    if (!isChanged || catalog.revision === 0) return
    if (hasNewNamespace) dataplane.reconcileNewNamespace()
    else dataplane.reconcile()
  }

  /**
   * Records the new namespaces in the cluster. Never throws, and repeats that until a server answers.
   * Servers of an older version cannot record them.
   */
  record(workload: WorkloadName): Promise<void> {
    this.#unrecorded.set(workloadKey(workload), { workload, isRetry: false })
    return this.#recording.run()
  }

  close(): void {
    this.#recording.close()
  }

  async #recordAll(): Promise<JobResult> {
    const due = [...this.#unrecorded.values()]
    this.#unrecorded.clear()
    await Promise.all(due.map(({ workload, isRetry }) => this.#recordOne(workload, isRetry)))
    return this.#unrecorded.size > 0 ? "again" : "done"
  }

  async #recordOne(workload: WorkloadName, isRetry: boolean): Promise<void> {
    const { kernel, catalog, cluster, log } = this.#o
    if (nodesWithout(catalog.nodes.values(), "placed_endpoints").length > 0) return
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
