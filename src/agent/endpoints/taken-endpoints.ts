/**
 * Endpoints that were taken from this node while it counted as failed. The node gives up everything that could bring
 * them back, and only then acknowledges, which ends the other nodes' filters. A file keeps each loss for `ovl status`,
 * and to keep a restored workload off the network, until the user acts.
 */
import * as z from "zod"
import { asOvlError } from "../../base/errors.ts"
import { Job, type JobResult } from "../../base/job.ts"
import { ENDPOINTS_PER_CALL_MAX } from "../../base/limits.ts"
import type { EndpointSpec } from "../../cluster/cluster.ts"
import { dataDisk } from "../../linux/files/disk-thread.ts"
import type { ChangeBatch } from "../../model/cluster-state.ts"
import { bareAddressesOf, isOfWorkload } from "../../model/endpoints/endpoint.ts"
import { TAKEOVERS_MAX, type TakeoverRecord, takenText, takeoverRecordSchema } from "../../model/endpoints/takeover.ts"
import { problemOfTenant } from "../../model/tenants/tenant.ts"
import { unconfirmedDetach } from "../../model/wireguard/client-access.ts"
import { workloadKey, type WorkloadName, workloadOf } from "../../model/workloads/workload-name.ts"
import type { UnreportedEndpoints } from "../cluster-state/unreported-endpoints.ts"
import { type AgentContext, type BatchSource, touches } from "../components.ts"
import { STATE_FILES } from "../host/data-files.ts"
import type { StateFile, StateFiles } from "../host/state-file.ts"
import type { FormerAddresses } from "../reservations/former-addresses.ts"
import type { EndpointRecords } from "./endpoint-records.ts"
import { newProblem, type Problem } from "../../model/problem.ts"

const ACKNOWLEDGE_RETRY_MS = 1_000

const lossSchema = takeoverRecordSchema.extend({
  /** The tenant is left out for `default`. */
  tenant: z.string().optional(),
  containerId: z.string().optional(),
  isDismissed: z.boolean().optional(),
})
type Loss = z.infer<typeof lossSchema>
const fileSchema = z.object({ clusterId: z.string(), losses: z.array(lossSchema) })

export interface TakenEndpointsOptions
  extends Pick<AgentContext, "nodeId" | "clusterId" | "clusterState" | "cluster" | "events" | "clock" | "log"> {
  stateFiles: StateFiles
  records: Pick<EndpointRecords, "remove">
  unreported: Pick<UnreportedEndpoints, "has">
  former: Pick<FormerAddresses, "all" | "update" | "save">
  /** Resolves with true if the kernel has no bridge port that the cluster state lacks. */
  isInSync: () => Promise<boolean>
  /** Resolves when this node's copy of the cluster state is on disk. */
  saveClusterState: () => Promise<void>
  /** True if `ovl run` has a workload of that name here. */
  hasWorkload: (workload: WorkloadName) => boolean
}

export class TakenEndpoints {
  readonly #file: StateFile<z.infer<typeof fileSchema>>
  readonly #acknowledging: Job
  /** The endpoints that this node has lost to takeovers, oldest first. At most TAKEOVERS_MAX are kept. */
  #losses: Loss[]
  /** Ids of this node's takeovers in the cluster state. */
  #pending = new Set<string>()
  #isSynced = false

  constructor(private readonly deps: TakenEndpointsOptions) {
    const content = () => (this.#losses.length > 0 ? { clusterId: deps.clusterId, losses: this.#losses } : null)
    this.#file = deps.stateFiles.open(STATE_FILES.takenOver, fileSchema, { content })
    this.#acknowledging = new Job(() => this.#tryAcknowledge(), {
      retry: { clock: deps.clock, ms: ACKNOWLEDGE_RETRY_MS },
    })
    const file = this.#file.load()
    this.#losses = file?.clusterId === deps.clusterId ? file.losses : []
  }

  /** True if the workload must not join the network again by itself. */
  has(workload: string, networkId: string): boolean {
    return this.#lossesOf(workload, networkId).length > 0
  }

  /**
   * True if the request is that of the very container that has lost the endpoint, which its runtime starts again. If
   * the file is damaged, any container may be that one.
   */
  isOfFormerOwner({ takeOver = "", networkId, owner }: EndpointSpec): boolean {
    if (this.#file.isDamaged) return true
    // Docker's request has no id, but only one of its containers has the name.
    const isAsking = (id: string) =>
      owner?.id
        ? owner.id === id
        : this.deps.former.all.some(({ containerId, manager }) => containerId === id && manager === "docker")
    return this.#lossesOf(takeOver, networkId).some(({ containerId }) => containerId && isAsking(containerId))
  }

  /** Ends the warning about a takeover; the workload stays off the network. Returns false if there is no warning. */
  dismiss(workload: string, networkId: string): boolean {
    const shown = this.#lossesOf(workload, networkId).filter((each) => !each.isDismissed)
    for (const loss of shown) loss.isDismissed = true
    if (shown.length > 0) this.#file.save()
    return shown.length > 0
  }

  /**
   * Forgets the endpoints that the workload has lost to takeovers. Call it when a workload of `run` was removed, or a
   * new one has its name.
   */
  forget(workload: WorkloadName): void {
    this.#drop((each) => workloadKey(workloadOf(each)) === workloadKey(workload))
  }

  /**
   * Erases the recorded takeovers on networks that the cluster state no longer has. Throws the system's error if the
   * file cannot be written.
   */
  eraseForeignRecords(): void {
    this.#losses = this.#losses.filter(({ networkId }) => this.deps.clusterState.networks.has(networkId))
    this.#file.save()
  }

  clusterStateSynced(): void {
    this.#isSynced = true
    if (this.#pending.size > 0) this.#acknowledging.request()
  }

  applyBatch({ snapshot, changes }: ChangeBatch, source: BatchSource): void {
    // The file already has the takeovers of the cached cluster state, unless the user has ended their warning.
    if (source === "disk" && !this.#file.isDamaged) this.#pending = new Set(this.#takeovers().map(({ id }) => id))
    if (snapshot || touches(changes, "takeover")) this.#noteTakeovers()
    this.#drop((each) => !this.#pending.has(each.id) && this.#isConnectedAgain(each))
  }

  problems(): Problem[] {
    return [...this.#lossProblems(), ...this.#unconfirmedDetaches()]
  }

  /** Warns of the revoked WireGuard clients of all nodes that have not acknowledged the revocation. */
  #unconfirmedDetaches(): Problem[] {
    const { clusterState } = this.deps
    return [...clusterState.records("takeovers").values()].flatMap(({ isRevoked, workload, node, networkId }) => {
      const network = clusterState.networks.get(networkId)
      return isRevoked && network ? problemOfTenant(unconfirmedDetach(workload, node), network.tenant) : []
    })
  }

  #lossProblems(): Problem[] {
    const shown = this.#losses.filter(
      (each) => !each.isDismissed && this.deps.clusterState.networks.has(each.networkId),
    )
    return shown.map((loss) => {
      const { workload, network, by, created } = loss
      const why = `node ${by} took its endpoint over at ${created}, while this node counted as failed`
      const disconnect = `\`ovl network disconnect ${network} ${workload}\``
      const hint = this.deps.hasWorkload(workloadOf(loss))
        ? `remove it with \`ovl rm --force ${workload}\`, or keep it without the network: ${disconnect}`
        : `stop it here if it still runs; ${disconnect} clears this warning`
      const message = `${takenText(loss)} is disconnected: ${why}`
      return newProblem("endpoint_taken_over", { message, hint, tenant: loss.tenant })
    })
  }

  close(): void {
    this.#acknowledging.close()
  }

  #lossesOf(workload: string, networkId: string): Loss[] {
    return this.#losses.filter((each) => each.networkId === networkId && isOfWorkload(each, workload))
  }

  #takeovers(): TakeoverRecord[] {
    const { clusterState, nodeId } = this.deps
    return [...clusterState.records("takeovers").values()].filter((each) => each.nodeId === nodeId)
  }

  #noteTakeovers(): void {
    const { former, events, clusterState } = this.deps
    const takeovers = this.#takeovers()
    for (const takeover of takeovers.filter(({ id }) => !this.#pending.has(id))) {
      const entries = former.all.filter((each) => hasAddressOf(takeover, each))
      for (const entry of entries) former.update(entry, { addresses: [], reservation: null })
      // The router of a route is meant to move, and a revoked client to end. Neither leaves anything for the user to do.
      const isRouter = [...clusterState.routesOf(takeover.networkId)].some(({ relay }) => relay === takeover.workload)
      if (isRouter || takeover.isRevoked || this.#losses.some(({ id }) => id === takeover.id)) continue
      const tenant = clusterState.networks.get(takeover.networkId)?.tenant
      const loss = { ...takeover, tenant, containerId: entries[0]?.containerId }
      this.#losses = [...this.#losses, loss].slice(-TAKEOVERS_MAX)
      this.#file.changed()
      const { workload: endpoint, by } = takeover
      const message = `endpoint ${takenText(takeover)} disconnected: ${by} took it over`
      events.emit("endpoint_lost", message, { endpoint, by }, tenant)
    }
    this.#pending = new Set(takeovers.map(({ id }) => id))
    if (this.#pending.size > 0) this.#acknowledging.request()
  }

  #isConnectedAgain({ id, workload, tenant, networkId }: Loss): boolean {
    const { clusterState, nodeId, unreported } = this.deps
    return clusterState
      .endpointsOfWorkloadOn(nodeId, workload, tenant)
      .some((each) => each.networkId === networkId && each.id !== id && !unreported.has(each.id))
  }

  async #tryAcknowledge(): Promise<JobResult> {
    const takeovers = this.#takeovers().slice(0, ENDPOINTS_PER_CALL_MAX)
    if (takeovers.length === 0) return "done"
    try {
      await this.#acknowledge(takeovers)
    } catch (error) {
      const { kind, message: why } = asOvlError(error)
      this.deps.log[kind === "unavailable" ? "debug" : "warn"]("cannot acknowledge a takeover, will retry", { why })
    }
    // Run the job again: it then sees in the cluster state whether takeovers are left to acknowledge.
    return "again"
  }

  async #acknowledge(takeovers: readonly TakeoverRecord[]): Promise<void> {
    const { nodeId, clusterState, cluster, records, former, saveClusterState, isInSync } = this.deps
    this.#file.save()
    former.save()
    // The node may still keep such endpoints although the cluster lacks them: a container has started or changed
    // without a server, or the cluster was restored.
    const kept = clusterState.endpointsOfNode(nodeId).filter((endpoint) => {
      const held = { networkId: endpoint.networkId, addresses: bareAddressesOf(endpoint) }
      const isTaken = (each: TakeoverRecord) => each.id === endpoint.id || hasAddressOf(each, held)
      return this.deps.unreported.has(endpoint.id) && takeovers.some(isTaken)
    })
    await records.remove(kept)
    // A reboot without a server must not find the endpoints in the cache.
    await saveClusterState()
    await dataDisk.commit()
    if (this.#isSynced && (await isInSync()))
      await cluster.acknowledgeTakeovers({ nodeId, ids: takeovers.map(({ id }) => id) })
  }

  #drop(isMeant: (loss: Loss) => boolean): void {
    if (!this.#losses.some(isMeant)) return
    this.#losses = this.#losses.filter((each) => !isMeant(each))
    this.#file.changed()
  }
}

function hasAddressOf(takeover: TakeoverRecord, held: Pick<TakeoverRecord, "networkId" | "addresses">): boolean {
  return held.networkId === takeover.networkId && held.addresses.some((each) => takeover.addresses.includes(each))
}
