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
import { bareIp } from "../../model/addresses/ip.ts"
import type { ChangeBatch } from "../../model/catalog.ts"
import { addressesOf, isOfWorkload } from "../../model/endpoint.ts"
import type { Problem } from "../../model/node.ts"
import { TAKEOVERS_MAX, type TakeoverRecord, takenText, takeoverRecordSchema } from "../../model/takeover.ts"
import { problemOfTenant } from "../../model/tenant.ts"
import { workloadKey, type WorkloadName, workloadOf } from "../../model/workload-name.ts"
import type { UnreportedEndpoints } from "../catalog/unreported-endpoints.ts"
import type { AgentContext, BatchSource } from "../components.ts"
import { STATE_FILES } from "../host/data-files.ts"
import type { StateFile, StateFiles } from "../host/state-file.ts"
import type { FormerAddresses } from "../reservations/former-addresses.ts"
import type { EndpointRecords } from "./endpoint-records.ts"

const ACKNOWLEDGE_RETRY_MS = 1_000

const lossSchema = takeoverRecordSchema.extend({
  /** Left out: `default`. */
  tenant: z.string().optional(),
  containerId: z.string().optional(),
  isDismissed: z.boolean().optional(),
})
type Loss = z.infer<typeof lossSchema>
const fileSchema = z.object({ clusterId: z.string(), losses: z.array(lossSchema) })

export interface TakenEndpointsOptions
  extends Pick<AgentContext, "nodeId" | "clusterId" | "catalog" | "cluster" | "events" | "clock" | "log"> {
  stateFiles: StateFiles
  records: Pick<EndpointRecords, "remove">
  unreported: Pick<UnreportedEndpoints, "has">
  former: Pick<FormerAddresses, "all" | "update" | "save">
  /** The kernel has no port that the catalog lacks. */
  isInSync: () => Promise<boolean>
  /** Resolves when this node's copy of the catalog is on disk. */
  saveCatalog: () => Promise<void>
  /** True if `ovl run` has a workload of that name here. */
  hasWorkload: (workload: WorkloadName) => boolean
}

export class TakenEndpoints {
  readonly #o: TakenEndpointsOptions
  readonly #file: StateFile<z.infer<typeof fileSchema>>
  readonly #acknowledging: Job
  /** Oldest first, at most TAKEOVERS_MAX. */
  #losses: Loss[]
  /** Ids of this node's takeovers in the catalog. */
  #pending = new Set<string>()
  #isSynced = false

  constructor(options: TakenEndpointsOptions) {
    this.#o = options
    const content = () => (this.#losses.length > 0 ? { clusterId: options.clusterId, losses: this.#losses } : null)
    this.#file = options.stateFiles.open(STATE_FILES.takenOver, fileSchema, { content })
    this.#acknowledging = new Job(options.clock, ACKNOWLEDGE_RETRY_MS, () => this.#tryAcknowledge())
    const file = this.#file.load()
    this.#losses = file?.clusterId === options.clusterId ? file.losses : []
  }

  /** True if the workload must not join the network again by itself. */
  has(workload: string, networkId: string): boolean {
    return this.#lossesOf(workload, networkId).length > 0
  }

  /**
   * True if the request is that of the very container that has lost the endpoint, which its runtime starts again.
   * With a damaged file, any container may be that one.
   */
  isOfFormerOwner({ takeOver = "", networkId, owner }: EndpointSpec): boolean {
    if (this.#file.isDamaged) return true
    // Docker's request has no id, but only one of its containers has the name.
    const isAsking = (id: string) =>
      owner?.id
        ? owner.id === id
        : this.#o.former.all.some(({ containerId, manager }) => containerId === id && manager === "docker")
    return this.#lossesOf(takeOver, networkId).some(({ containerId }) => containerId && isAsking(containerId))
  }

  /** Ends the warning; the workload stays off the network. False if there is none. */
  dismiss(workload: string, networkId: string): boolean {
    const shown = this.#lossesOf(workload, networkId).filter((each) => !each.isDismissed)
    for (const loss of shown) loss.isDismissed = true
    if (shown.length > 0) this.#file.save()
    return shown.length > 0
  }

  /** Call when a workload of `run` was removed, or a new one has its name. */
  forget(workload: WorkloadName): void {
    this.#drop((each) => workloadKey(workloadOf(each)) === workloadKey(workload))
  }

  /** Throws the system's error. */
  forgetRemovedNetworks(): void {
    this.#losses = this.#losses.filter(({ networkId }) => this.#o.catalog.networks.has(networkId))
    this.#file.save()
  }

  catalogSynced(): void {
    this.#isSynced = true
    if (this.#pending.size > 0) this.#acknowledging.request()
  }

  applyBatch({ snapshot, changes }: ChangeBatch, source: BatchSource): void {
    // The file has those of the cached catalog already, unless the user has ended their warning.
    if (source === "disk" && !this.#file.isDamaged) this.#pending = new Set(this.#takeovers().map(({ id }) => id))
    if (snapshot || changes.some(({ type }) => type === "takeover")) this.#noteTakeovers()
    this.#drop((each) => !this.#pending.has(each.id) && this.#isConnectedAgain(each))
  }

  problems(): Problem[] {
    const shown = this.#losses.filter((each) => !each.isDismissed && this.#o.catalog.networks.has(each.networkId))
    return shown.map((loss) => {
      const { workload, network, by, created } = loss
      const why = `node ${by} took its endpoint over at ${created}, while this node counted as failed`
      const disconnect = `\`ovl network disconnect ${network} ${workload}\``
      const hint = this.#o.hasWorkload(workloadOf(loss))
        ? `remove it with \`ovl rm --force ${workload}\`, or keep it without the network: ${disconnect}`
        : `stop it here if it still runs; ${disconnect} ends this warning`
      const message = `${takenText(loss)} is disconnected: ${why}`
      return problemOfTenant({ code: "endpoint_taken_over", level: "warning", message, hint }, loss.tenant)
    })
  }

  close(): void {
    this.#acknowledging.close()
  }

  #lossesOf(workload: string, networkId: string): Loss[] {
    return this.#losses.filter((each) => each.networkId === networkId && isOfWorkload(each, workload))
  }

  #takeovers(): TakeoverRecord[] {
    const { catalog, nodeId } = this.#o
    return [...catalog.records("takeovers").values()].filter((each) => each.nodeId === nodeId)
  }

  #noteTakeovers(): void {
    const { former, events, catalog } = this.#o
    const takeovers = this.#takeovers()
    for (const takeover of takeovers.filter(({ id }) => !this.#pending.has(id))) {
      const entries = former.all.filter((each) => hasAddressOf(takeover, each))
      for (const entry of entries) former.update(entry, { addresses: [], reservation: null })
      // The relay of a route is meant to move, and leaves nothing for the user to do.
      const isRelay = [...catalog.routesOf(takeover.networkId)].some(({ relay }) => relay === takeover.workload)
      if (isRelay || this.#losses.some(({ id }) => id === takeover.id)) continue
      const tenant = catalog.networks.get(takeover.networkId)?.tenant
      const loss = { ...takeover, tenant, containerId: entries[0]?.containerId }
      this.#losses = [...this.#losses, loss].slice(-TAKEOVERS_MAX)
      const { workload: endpoint, by } = takeover
      const message = `endpoint ${takenText(takeover)} disconnected: ${by} took it over`
      events.emit("endpoint_lost", message, { endpoint, by }, tenant)
    }
    this.#pending = new Set(takeovers.map(({ id }) => id))
    if (this.#pending.size > 0) this.#acknowledging.request()
  }

  #isConnectedAgain({ id, workload, tenant, networkId }: Loss): boolean {
    const { catalog, nodeId, unreported } = this.#o
    return catalog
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
      this.#o.log[kind === "unavailable" ? "debug" : "warn"]("cannot acknowledge a takeover, will retry", { why })
    }
    // The catalog shows whether any are left.
    return "again"
  }

  async #acknowledge(takeovers: readonly TakeoverRecord[]): Promise<void> {
    const { nodeId, catalog, cluster, records, former, saveCatalog, isInSync } = this.#o
    this.#file.save()
    former.save()
    // These are kept over the catalog: a container has started or changed without a server, or the cluster was restored.
    const kept = catalog.endpointsOfNode(nodeId).filter((endpoint) => {
      const held = { networkId: endpoint.networkId, addresses: addressesOf(endpoint).map(bareIp) }
      const isTaken = (each: TakeoverRecord) => each.id === endpoint.id || hasAddressOf(each, held)
      return this.#o.unreported.has(endpoint.id) && takeovers.some(isTaken)
    })
    await records.remove(kept)
    // A reboot without a server must not find the endpoints in the cache.
    await saveCatalog()
    if (this.#isSynced && (await isInSync()))
      await cluster.acknowledgeTakeovers({ nodeId, ids: takeovers.map(({ id }) => id) })
  }

  #drop(isMeant: (loss: Loss) => boolean): void {
    if (!this.#losses.some(isMeant)) return
    this.#losses = this.#losses.filter((each) => !isMeant(each))
    this.#file.trySave()
  }
}

function hasAddressOf(takeover: TakeoverRecord, held: Pick<TakeoverRecord, "networkId" | "addresses">): boolean {
  return held.networkId === takeover.networkId && held.addresses.some((each) => takeover.addresses.includes(each))
}
