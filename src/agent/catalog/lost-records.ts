/**
 * Keeps a client's workloads connected when the cluster continues from an older state, after a restored backup or a
 * recovery with an incomplete log. Endpoints that the cluster has lost stay in this node's catalog, and so in its
 * kernel. This node registers its own endpoints again, with the same addresses, and keeps those of other nodes until
 * these nodes do the same.
 */
import { asOvlError, type OvlError } from "../../base/errors.ts"
import type { Cluster, EndpointSpec } from "../../cluster/cluster.ts"
import { bareIp } from "../../model/addresses/ip.ts"
import type { Catalog, Change, ChangeBatch } from "../../model/catalog.ts"
import type { EndpointRecord } from "../../model/endpoint.ts"
import { foldName } from "../../model/names.ts"
import type { NetworkRecord } from "../../model/network.ts"
import type { AgentContext } from "../components.ts"

/** How long the endpoints of other nodes are kept without a report. These nodes reconnect within seconds. */
export const LOST_RECORDS_KEPT_MS = 30_000
const REPORT_RETRY_MS = 500
const TAKEN_CODES = ["name_taken", "address_taken", "mac_taken", "port_taken"]

export interface LostRecordsOptions extends Pick<AgentContext, "nodeId" | "clock" | "log"> {
  cluster: Pick<Cluster, "restoreNetwork" | "createEndpoints">
  /** True for endpoints that this node is creating. They are new, although its catalog does not have them. */
  isCreating: (id: string) => boolean
  /** Removes endpoints of this node that the older state still has. */
  withdraw: (ids: string[]) => void
  /** Changes the catalog and the kernel. */
  amend: (changes: Change[]) => void
}

export class LostRecords {
  readonly #o: LostRecordsOptions
  readonly #endpoints = new Map<string, EndpointRecord>()
  readonly #networks = new Map<string, NetworkRecord>()
  /** Endpoints of the older state whose address or MAC a kept one has. They are about to be withdrawn again. */
  readonly #hidden = new Map<string, EndpointRecord>()
  #cancelTimers: (() => void)[] = []
  #closed = false

  constructor(options: LostRecordsOptions) {
    this.#o = options
  }

  /** Call when the cluster was rolled back: `before` is this node's catalog, to which `snapshot` is applied next. */
  begin(before: Catalog, snapshot: ChangeBatch): void {
    const { nodeId, isCreating, withdraw, log } = this.#o
    const known = new Set(snapshot.changes.map(({ id }) => id))
    const awaited = new Set(snapshot.changes.flatMap((change) => (isAwaited(change) ? change.id : [])))
    for (const endpoint of before.endpoints.values()) {
      const network = before.networks.get(endpoint.networkId)
      if (known.has(endpoint.id) || !awaited.has(endpoint.nodeId) || !network) continue
      this.#endpoints.set(endpoint.id, endpoint)
      if (!known.has(network.id)) this.#networks.set(network.id, network)
    }
    for (const { type, id, value } of snapshot.changes)
      if (type === "endpoint" && value && this.#keptLike(value).length > 0) this.#hidden.set(id, value)
    const removed = snapshot.changes.flatMap((change) =>
      change.type === "endpoint" &&
      change.value?.nodeId === nodeId &&
      !before.endpoints.has(change.id) &&
      !isCreating(change.id)
        ? change.id
        : [],
    )
    if (removed.length > 0) withdraw(removed)
    log.warn("the cluster continues from an older state", { lost: this.#endpoints.size, removed: removed.length })
    if (this.#endpoints.size === 0) return
    // The snapshot is applied first.
    const until = this.#o.clock.monotonic() + LOST_RECORDS_KEPT_MS
    this.#after(0, () => void this.#report(before, until))
    this.#after(LOST_RECORDS_KEPT_MS, () =>
      this.#drop([...this.#endpoints.values()].filter((each) => !this.#isOwn(each))),
    )
  }

  /** Adds the kept records to a snapshot. A record that the cluster has again is not kept any longer. */
  complete(batch: ChangeBatch): ChangeBatch {
    if (this.#endpoints.size + this.#networks.size + this.#hidden.size === 0) return batch
    if (batch.snapshot) {
      const listed = new Set(batch.changes.map(({ id }) => id))
      for (const id of this.#hidden.keys()) if (!listed.has(id)) this.#hidden.delete(id)
    }
    const changes = [...batch.changes.flatMap((change) => this.#accept(change)), ...this.#reveal()]
    if (!batch.snapshot) return { ...batch, changes }
    const networks = [...this.#networks.values()].map((value): Change => ({ type: "network", id: value.id, value }))
    return { ...batch, changes: [...networks, ...[...this.#endpoints.values()].map(presenceOf), ...changes] }
  }

  /** The changes that a change of the cluster makes in this node's catalog. */
  #accept(change: Change): Change[] {
    if (change.type === "network") this.#networks.delete(change.id)
    if (change.type !== "endpoint") return [change]
    const { id, value } = change
    this.#endpoints.delete(id)
    if (value === null) this.#hidden.delete(id)
    else if (this.#hidden.has(id)) {
      this.#hidden.set(id, value)
      return []
    }
    const replaced = value === null ? [] : this.#keptLike(value)
    for (const kept of replaced) {
      this.#endpoints.delete(kept.id)
      if (this.#isOwn(kept)) this.#logRefusal([kept], `endpoint ${value?.name} has its address`)
    }
    return [...replaced.map(removalOf), change]
  }

  /** Kept endpoints that cannot be in one kernel with this one. */
  #keptLike({ id, networkId, ip, ip6, mac }: EndpointRecord): EndpointRecord[] {
    return [...this.#endpoints.values()].filter(
      (kept) =>
        kept.id !== id &&
        kept.networkId === networkId &&
        (kept.ip === ip || kept.mac === mac || (ip6 && kept.ip6 === ip6)),
    )
  }

  /** Hidden endpoints that no kept one is in the way of any more. This node's own were withdrawn. */
  #reveal(): Change[] {
    const free = [...this.#hidden.values()].filter((each) => this.#keptLike(each).length === 0)
    for (const { id } of free) this.#hidden.delete(id)
    return free.filter((each) => !this.#isOwn(each)).map(presenceOf)
  }

  close(): void {
    this.#closed = true
    for (const cancel of this.#cancelTimers) cancel()
  }

  #isOwn({ nodeId }: EndpointRecord): boolean {
    return nodeId === this.#o.nodeId
  }

  #after(ms: number, action: () => void): void {
    this.#cancelTimers.push(this.#o.clock.after(ms, action))
  }

  /**
   * Reports those of this node's endpoints that `catalog` still has, a workload's together. Repeated until a server has
   * answered for each. A name or an address may belong to an endpoint that was removed since and is about to be withdrawn
   * again, so it is asked for until `until`.
   */
  async #report(catalog: Catalog, until: number): Promise<void> {
    for (const id of this.#endpoints.keys()) if (!catalog.endpoints.has(id)) this.#endpoints.delete(id)
    const own = [...this.#endpoints.values()].filter((each) => this.#isOwn(each))
    let isComplete = true
    for (const endpoints of Map.groupBy(own, ({ workload }) => foldName(workload)).values()) {
      const error = await this.#reportWorkload(endpoints)
      const mayBeFreed = error !== null && TAKEN_CODES.includes(error.code) && this.#o.clock.monotonic() < until
      // The older state may lack this node's tunnel too, which is reported at the same time.
      if (error?.kind === "unavailable" || error?.code === "tunnel_missing" || mayBeFreed) isComplete = false
      else if (error !== null && error.code !== "id_taken") this.#refused(endpoints, error)
    }
    if (!isComplete && !this.#closed) this.#after(REPORT_RETRY_MS, () => void this.#report(catalog, until))
  }

  async #reportWorkload(endpoints: EndpointRecord[]): Promise<OvlError | null> {
    const { cluster } = this.#o
    try {
      for (const id of new Set(endpoints.map(({ networkId }) => networkId))) {
        const network = this.#networks.get(id)
        if (network) await cluster.restoreNetwork({ network })
      }
      await cluster.createEndpoints(endpoints.map(specOf))
      return null
    } catch (error) {
      return asOvlError(error)
    }
  }

  /** Handles an endpoint whose name or address has since been assigned to another one. */
  #refused(endpoints: EndpointRecord[], { message: why }: OvlError): void {
    if (this.#closed) return
    this.#logRefusal(endpoints, why)
    this.#drop(endpoints)
  }

  #logRefusal(endpoints: EndpointRecord[], why: string): void {
    const names = endpoints.map(({ name }) => name).join(", ")
    this.#o.log.error("endpoints removed: the restored cluster refused them", { endpoints: names, why })
  }

  #drop(endpoints: EndpointRecord[]): void {
    for (const { id } of endpoints) this.#endpoints.delete(id)
    const changes = [...endpoints.map(removalOf), ...this.#reveal()]
    const isUsed = (id: string) => [...this.#endpoints.values()].some(({ networkId }) => networkId === id)
    for (const id of [...this.#networks.keys()].filter((each) => !isUsed(each))) {
      this.#networks.delete(id)
      changes.push({ type: "network", id, value: null })
    }
    this.#o.amend(changes)
  }
}

const presenceOf = (value: EndpointRecord): Change => ({ type: "endpoint", id: value.id, value })
const removalOf = ({ id }: EndpointRecord): Change => ({ type: "endpoint", id, value: null })

/** A member that may have endpoints which the state lacks. A voter holds that state, and reports nothing more. */
function isAwaited(change: Change): boolean {
  return change.type === "node" && change.value?.state === "member" && !change.value.voter
}

/** The request that creates the same endpoint. */
function specOf(endpoint: EndpointRecord): EndpointSpec {
  const { id, networkId, nodeId, workload, name, mac, ifname, netns, netnsId, origin, egress, ports, aliases, owner } =
    endpoint
  return {
    ...{ id, networkId, nodeId, workload, name, mac, ifname, netns, netnsId, origin, egress },
    ip: bareIp(endpoint.ip),
    ip6: endpoint.ip6 ? bareIp(endpoint.ip6) : null,
    ...(ports ? { ports } : {}),
    ...(aliases ? { aliases } : {}),
    ...(endpoint.moreAliases ? { moreAliases: endpoint.moreAliases } : {}),
    ...(owner ? { owner } : {}),
  }
}
