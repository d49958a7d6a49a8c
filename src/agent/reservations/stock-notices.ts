/**
 * Lets other nodes reach the endpoints that this node has created without a server. The node tells its peers directly
 * on which networks it has such endpoints, and they write rows for all addresses that it may have used there. That
 * works whether or not a peer has a server. A notice carries no address, so a forged one redirects nothing.
 */
import { Timer } from "../../base/clock.ts"
import { encodeStockNotice, NOTICE_MAX_VNIS, type StockNotice } from "../../model/addresses/stock-notice.ts"
import type { ChangeBatch } from "../../model/cluster-state.ts"
import type { NodeRecord } from "../../model/nodes/node.ts"
import { mayServe } from "../../model/tenants/tenant.ts"
import { vtepOf } from "../../model/tunnel/paths.ts"
import { vxlanPortOf } from "../../model/tunnel/usage.ts"
import { stockPeers } from "../../overlay/desired-network.ts"
import type { UnreportedEndpoints } from "../cluster-state/unreported-endpoints.ts"
import type { AgentContext, BatchSource } from "../components.ts"
import type { LeaderContact } from "../servers/leader-contact.ts"

const INTERVAL_MS = 1_000
/** How many empty notices follow the last report. The first leaves one interval later, when the peers have the records. */
const END_NOTICES = 3
/** A silent node's rows are removed after this many intervals in which both nodes have had a server. */
export const SILENT_INTERVALS_MAX = 30

export interface StockNoticesOptions extends Pick<AgentContext, "nodeId" | "clusterState" | "clock"> {
  unreported: Pick<UnreportedEndpoints, "own">
  contact: Pick<LeaderContact, "isClusterStateCurrent">
  send(to: string, payload: Uint8Array, port: number): void
  /** Brings the kernel and the tunnel in step with `ClusterState.unreportedOn`. */
  reconcile(): void
}

export class StockNotices {
  readonly #timer: Timer
  /** The last notice of each node that has unreported endpoints, by node id. */
  readonly #received = new Map<string, { vnis: readonly number[]; isEnded: boolean; silentIntervals: number }>()
  /** The ids of the networks in this node's last notice. */
  #announced = new Set<string>()
  #endNoticesLeft = 0
  /** The rows that the kernel has for other nodes' stocks, as text. */
  #rows = ""

  constructor(private readonly deps: StockNoticesOptions) {
    this.#timer = new Timer(deps.clock, () => this.#tick())
  }

  applyBatch({ changes }: ChangeBatch, source: BatchSource): void {
    const mayBeNew = source !== "cluster" || !this.#timer.isPending
    if (mayBeNew && this.#networkIds().difference(this.#announced).size > 0) this.#announce()
    if (this.#received.size > 0 && changes.length > 0) this.#updateRows()
  }

  receive({ vnis }: StockNotice, { id }: NodeRecord): void {
    const before = this.#received.get(id)
    const all = [...new Set([...vnis, ...(before?.vnis ?? [])])].slice(0, NOTICE_MAX_VNIS)
    if (all.length === 0) return
    this.#received.set(id, { vnis: all, isEnded: vnis.length === 0, silentIntervals: 0 })
    this.#timer.setUnlessPending(INTERVAL_MS)
    if (all.length !== before?.vnis.length) this.#follow()
  }

  close(): void {
    this.#timer.close()
  }

  /** A node without a share is in a cluster that is too large for notices to all nodes. */
  #networkIds(): Set<string> {
    const { nodeId, clusterState, unreported } = this.deps
    const endpoints = clusterState.nodes.get(nodeId)?.stock?.share ? unreported.own() : []
    return new Set(endpoints.map(({ networkId }) => networkId))
  }

  #announce(): void {
    const { nodeId, clusterState, send } = this.deps
    this.#announced = this.#networkIds()
    this.#endNoticesLeft = this.#announced.size > 0 ? END_NOTICES : this.#endNoticesLeft - 1
    this.#timer.setUnlessPending(INTERVAL_MS)
    const self = clusterState.nodes.get(nodeId)
    const networks = [...this.#announced].flatMap((id) => clusterState.networks.get(id) ?? []).slice(0, NOTICE_MAX_VNIS)
    for (const node of clusterState.nodes.values()) {
      if (!self || node === self || node.state !== "member") continue
      const vnis = networks.filter(({ tenant }) => mayServe(node, tenant)).map(({ vni }) => vni)
      for (const secure of [false, true]) {
        const vtep = vtepOf(clusterState, { secure }, self, node)
        if (vtep) send(vtep, encodeStockNotice({ from: nodeId, to: node.id, vnis }), vxlanPortOf({ secure }))
      }
    }
  }

  /** Rows stay while the cluster cannot have given this node the endpoints, even if the other node's daemon has stopped. */
  #tick(): void {
    const { clusterState, contact } = this.deps
    if (this.#endNoticesLeft > 0) this.#announce()
    const before = this.#received.size
    for (const [id, notice] of this.#received) {
      const isInformed = contact.isClusterStateCurrent && clusterState.alive.has(id)
      notice.silentIntervals = isInformed ? notice.silentIntervals + 1 : 0
      const hasEnded = isInformed && (notice.isEnded || notice.silentIntervals > SILENT_INTERVALS_MAX)
      if (hasEnded || clusterState.nodes.get(id)?.state !== "member") this.#received.delete(id)
    }
    if (this.#received.size < before) this.#follow()
    if (this.#received.size > 0) this.#timer.setUnlessPending(INTERVAL_MS)
  }

  #follow(): void {
    const { clusterState } = this.deps
    const nodesByVni = new Map<number, string[]>()
    for (const [id, { vnis }] of this.#received) for (const vni of vnis) nodesByVni.getOrInsert(vni, []).push(id)
    const networks = clusterState.networks.values().filter(({ vni }) => nodesByVni.has(vni))
    clusterState.unreportedOn = new Map(networks.map(({ id, vni }) => [id, nodesByVni.get(vni)!]))
    clusterState.presenceVersion++
    this.#updateRows()
  }

  /** The data plane writes only the rows of endpoints by itself. It removes them even if a stock has their address. */
  #updateRows(): void {
    const { nodeId, clusterState, reconcile } = this.deps
    const { byNetwork } = clusterState.indexOfNode(nodeId)
    const local = [...clusterState.unreportedOn.keys()].filter((id) => byNetwork.count(id) > 0)
    const rowsOn = (id: string) => [stockPeers(clusterState, nodeId, id), [...clusterState.nodesOf(id)]]
    const rows = local.length > 0 ? JSON.stringify(local.map(rowsOn)) : ""
    if (rows === this.#rows) return
    this.#rows = rows
    reconcile()
  }
}
