/**
 * Keeps this node's share of addresses, from which it creates endpoints without a server. The node uses only positions
 * that both its record and its file have. It takes a position out of the file before it tells the leader. It adds one
 * only when the leader has granted it, and a cluster state with that grant is on disk.
 */
import * as z from "zod"
import { asOvlError } from "../../base/errors.ts"
import { Job, type JobResult } from "../../base/job.ts"
import { gauge, type Measure } from "../../base/measures.ts"
import type { Cluster } from "../../cluster/cluster.ts"
import { bareIp } from "../../model/addresses/ip.ts"
import {
  commonShare,
  depthFor,
  exceptionOf,
  fullStockSize,
  isGrantable,
  isWithin,
  positionOf,
  slotsFor,
  type StockItem,
  stockOf,
} from "../../model/addresses/stock.ts"
import type { Change, ChangeBatch } from "../../model/cluster-state.ts"
import type { RequestParams } from "../../model/diagnostics/requests.ts"
import { addressesOf, bareAddressesOf, type EndpointRecord } from "../../model/endpoints/endpoint.ts"
import type { NetworkRecord } from "../../model/networks/network.ts"
import { memberNodes } from "../../model/nodes/members.ts"
import { type Share, SHARE_ENTRIES_MAX, shareSchema, STOCK_NODES_MAX } from "../../model/nodes/stock.ts"
import { isUpgraded } from "../../model/versions.ts"
import type { PendingRemovals } from "../cluster-state/pending-removals.ts"
import type { ClusterStateReplica } from "../cluster-state/replica.ts"
import type { UnreportedEndpoints } from "../cluster-state/unreported-endpoints.ts"
import { type AgentContext, touches } from "../components.ts"
import { STATE_FILES } from "../host/data-files.ts"
import type { StateFile } from "../host/state-file.ts"

/** An address that the leader has asked for stays out of the stock for this long, in which its endpoint is created. */
export const RELEASED_FOR_MS = 5_000
/** Changes of addresses within this time share one claim. */
const REFILL_DELAY_MS = 100
const CLAIM_RETRY_MS = 1_000

const fileSchema = z.object({
  nodeId: z.string(),
  share: shareSchema.extend({ except: z.array(z.string()) }),
  reported: z.record(z.string(), z.string()).optional(),
})
type Saved = z.infer<typeof fileSchema>
export type StockFile = Pick<StateFile<Saved>, "load" | "changed" | "commit">

export interface AddressStockOptions extends Pick<AgentContext, "nodeId" | "clusterState" | "clock" | "log"> {
  cluster: Pick<Cluster, "claimShare">
  openFile(kind: typeof STATE_FILES.stock, schema: typeof fileSchema, options: { content(): Saved | null }): StockFile
  replica: Pick<ClusterStateReplica, "covers" | "waitForRevision">
  unreported: Pick<UnreportedEndpoints, "own" | "has" | "isDamaged">
  pendingRemovals: Pick<PendingRemovals, "has">
  /** Resolves when no start can go back to a cluster state before the present one. Rejects with the system's error. */
  flushClusterState(): Promise<void>
}

export class AddressStock {
  readonly #file: StockFile
  readonly #claiming: Job
  /** The share that the file has, or is about to get. */
  #held: Share | null
  /** The entries of `Share.except` that the leader has asked for, each with its end on the monotonic clock. */
  readonly #released = new Map<string, number>()
  /** The ids of the networks on which something may have an address of the share. */
  readonly #crowded = new Set<string>()
  /** The positions of this node's endpoints that the cluster has stored, as `NETWORK/POSITION` by endpoint id. */
  readonly #reported: Map<string, string>
  #isSynced = false

  constructor(private readonly deps: AddressStockOptions) {
    const { nodeId, clock, log } = deps
    const content = () => this.#held && { nodeId, share: this.#held, reported: Object.fromEntries(this.#reported) }
    this.#file = deps.openFile(STATE_FILES.stock, fileSchema, { content })
    const saved = this.#file.load()
    this.#held = saved?.nodeId === nodeId ? saved.share : null
    this.#reported = new Map(Object.entries(saved?.reported ?? {}))
    const failed = (error: unknown): JobResult => {
      log.debug("cannot update the stock of addresses, will retry", { why: asOvlError(error).message })
      return "again"
    }
    this.#claiming = new Job(() => this.#claim().catch(failed), { retry: { clock, ms: CLAIM_RETRY_MS } })
  }

  /** Returns the addresses that this node may give out now, or null if it keeps no stock on the network. */
  on(network: NetworkRecord): StockItem[] | null {
    const { clusterState, replica, unreported } = this.deps
    const share = commonShare(this.#held, this.#recorded()?.share ?? null)
    // A leader of the last release ignores shares.
    if (!share || !isUpgraded(clusterState.nodes.values())) return null
    if (fullStockSize(network, share) === 0 || !replica.covers(network.id) || unreported.isDamaged) return null
    return stockOf(clusterState, network, share)
  }

  /** Whether the cluster, and so every other node, still has an endpoint at a position that this node has freed. */
  isStillListed(networkId: string, position: number): boolean {
    const entry = exceptionOf(networkId, position)
    return this.#reported.entries().some(([id, each]) => each === entry && this.deps.pendingRemovals.has(id))
  }

  /** Gives up a position, or all of a network. Resolves to true once the leader has recorded that. */
  async release({ networkId, position }: RequestParams<"releaseStock">): Promise<boolean> {
    const entry = exceptionOf(networkId, this.#released.size < SHARE_ENTRIES_MAX / 2 ? position : null)
    if (this.#released.size >= SHARE_ENTRIES_MAX) return false
    this.#released.set(entry, this.deps.clock.monotonic() + RELEASED_FOR_MS)
    await this.#claiming.run()
    const stock = this.#recorded()
    return !stock?.isInDoubt && (stock?.share?.except.includes(entry) ?? true)
  }

  clusterStateSynced(): void {
    this.#isSynced = true
    this.#claiming.request()
  }

  applyBatch({ snapshot, changes }: ChangeBatch): void {
    this.#updateReported({ snapshot, changes })
    const isBig = this.deps.clusterState.alive.size > STOCK_NODES_MAX
    if (isBig && this.#has(null)) return
    const crowded = changes.flatMap((change) => this.#crowdedBy(change) ?? [])
    for (const id of crowded) this.#crowded.add(id)
    const mayFree = this.#crowded.size > 0 && changes.some(({ value }) => value === null)
    if (snapshot || touches(changes, "node")) this.#claiming.request()
    else if (crowded.length > 0 || mayFree) this.#claiming.request(REFILL_DELAY_MS)
  }

  /** Whether this node has a share, and no claim is under way. */
  get isSettled(): boolean {
    return this.#held !== null && this.#has(this.#held)
  }

  measures(): Measure[] {
    const { clusterState, replica } = this.deps
    const { nodes, networks } = clusterState
    const isReady = this.isSettled && isUpgraded(nodes.values()) && networks.keys().every((id) => replica.covers(id))
    return [gauge("ovl_address_stock", "Whether this node can start new containers without a server", Number(isReady))]
  }

  close(): void {
    this.#claiming.close()
  }

  /** Returns the id of the network on which the change takes an address that a share can have. */
  #crowdedBy({ type, value }: Change): string | undefined {
    if (!value || (type !== "endpoint" && type !== "reservation" && type !== "service")) return undefined
    const network = this.deps.clusterState.networks.get(value.networkId)
    const addresses = "vips" in value ? value.vips : "ip" in value ? bareAddressesOf(value) : value.addresses
    return network && addresses.some((each) => positionOf(network, each) !== null) ? network.id : undefined
  }

  #updateReported({ snapshot, changes }: Pick<ChangeBatch, "snapshot" | "changes">): void {
    const { nodeId, clusterState, unreported, pendingRemovals } = this.deps
    const ended = [...this.#reported.keys()].filter((id) => !clusterState.endpoints.has(id) && !pendingRemovals.has(id))
    for (const id of ended) this.#reported.delete(id)
    const before = this.#reported.size
    for (const { type, value } of changes) {
      if (type !== "endpoint" || value?.nodeId !== nodeId || unreported.has(value.id)) continue
      const position = this.#positionInSlot(value)
      if (position !== null) this.#reported.set(value.id, exceptionOf(value.networkId, position))
    }
    // A snapshot may take tenants from this node, which confirms it only when its files lack their networks.
    if (ended.length > 0 || this.#reported.size > before) this.#file.changed(snapshot ? 0 : REFILL_DELAY_MS)
  }

  #positionInSlot(endpoint: EndpointRecord): number | null {
    const network = this.deps.clusterState.networks.get(endpoint.networkId)
    const [ip] = addressesOf(endpoint)
    const position = network && ip ? positionOf(network, bareIp(ip)) : null
    return position !== null && this.#held && position % this.#held.slots === this.#held.slot ? position : null
  }

  #recorded() {
    return this.deps.clusterState.nodes.get(this.deps.nodeId)?.stock
  }

  /** Whether the record and the file both have exactly this share. */
  #has(share: Share | null): boolean {
    const stock = this.#recorded()
    return !stock?.isInDoubt && [this.#held, stock?.share ?? null].every((each) => Bun.deepEquals(each, share))
  }

  async #claim(): Promise<JobResult> {
    const { nodeId: id, clusterState, cluster, replica, unreported, clock } = this.deps
    for (const [entry, end] of this.#released) if (end <= clock.monotonic()) this.#released.delete(entry)
    if (!this.#isSynced || clusterState.nodes.get(id)?.state !== "member") return "done"
    // Only a leader of this release asks for addresses.
    if (!isUpgraded(clusterState.nodes.values()) && this.#released.size === 0) return "done"
    const share = this.#wanted()
    if (this.#has(share)) return this.#released.size > 0 ? "again" : "done"
    // The leader would take the addresses of endpoints that it does not know for free.
    if (unreported.own().length > 0) return "again"
    const claim = { id, share, serial: this.#recorded()?.serial ?? 0, isHeld: !!share && isWithin(share, this.#held) }
    await this.#hold(commonShare(this.#held, share))
    const { isGranted, revision } = await cluster.claimShare(claim)
    await replica.waitForRevision(revision)
    if (!isGranted) return "again"
    if (!Bun.deepEquals(share, this.#held)) await this.deps.flushClusterState()
    await this.#hold(share)
    return this.#released.size > 0 ? "again" : "done"
  }

  async #hold(share: Share | null): Promise<void> {
    const isChanged = !Bun.deepEquals(share, this.#held)
    this.#held = share
    if (isChanged && !this.#claiming.isClosed) this.#file.changed()
    await this.#file.commit()
  }

  /** Returns the share that this node should have, as far as the leader would grant it. */
  #wanted(): Share | null {
    const { nodeId, clusterState } = this.deps
    const members = memberNodes(clusterState.nodes)
    const slots = slotsFor(members.length)
    if (slots === null) return null
    const others = members.filter(({ id }) => id !== nodeId)
    const held = this.#held ?? this.#recorded()?.share
    const isTrusted = !clusterState.nodes.get(nodeId)?.tenants
    const except = [...this.#released.keys()].sort()
    // The node prefers the slot that it has. In a cluster that has shrunk, it keeps its smaller share if none is free.
    const candidates = [...(held ? [held.slot % slots] : []), ...Array(slots).keys()].map((slot) => ({ slot, slots }))
    const share = [...candidates, ...(held ? [held] : [])]
      .map((each): Share => ({ ...each, depths: {}, except }))
      .find((each) => isGrantable(each, others, isTrusted && isWithin(each, this.#held)))
    return share ? { ...share, depths: this.#depths(share) } : null
  }

  #depths(share: Share): Share["depths"] {
    const { clusterState } = this.deps
    const depths = [...this.#crowded].sort().flatMap((id) => {
      const network = clusterState.networks.get(id)
      const depth = network ? depthFor(clusterState, network, share) : 0
      if (depth === 0) this.#crowded.delete(id)
      return depth > 0 ? [[id, depth] as const] : []
    })
    return Object.fromEntries(depths.slice(0, SHARE_ENTRIES_MAX))
  }
}
