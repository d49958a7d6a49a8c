/** Makes the endpoints, egress and published ports of workloads match their descriptions, and reports what is missing. */
import { sleep, waitAtMost } from "../../base/clock.ts"
import { asOvlError, OvlError } from "../../base/errors.ts"
import type { Kernel } from "../../kernel/kernel.ts"
import { requireFeature } from "../../model/features.ts"
import type { Labels } from "../../model/labels.ts"
import { notFound } from "../../model/lookup.ts"
import { foldName } from "../../model/names.ts"
import { withMembership } from "../../model/services/from-labels.ts"
import type { Problem } from "../../model/node.ts"
import { isWayOut, routerRoutes } from "../../model/routes.ts"
import { tenantOf } from "../../model/tenant.ts"
import { subnetsOf } from "../../overlay/desired-network.ts"
import type { AgentContext } from "../components.ts"
import type { EndpointManager } from "../endpoints/endpoint-manager.ts"
import type { RestoredEndpoints } from "../endpoints/restored-endpoints.ts"
import { problemOf } from "../endpoints/secure-successor.ts"
import type { TakenEndpoints } from "../endpoints/taken-endpoints.ts"
import {
  defaultRouteOrder,
  hasLostTenant,
  lostSecureSubnets,
  movedTo,
  refusalOf,
  refusedNetworks,
  requestedOn,
} from "./network-references.ts"
import { type NetworkReference, saveRecord, type WorkloadRecord } from "./record.ts"
import { lostPorts } from "./workload-view.ts"

/** Time that a workload without endpoints waits for the first catalog, before the missing server is its reason. */
const FIRST_CATALOG_WAIT_MS = 3_000
/** Pause before a failed repair is tried again. */
const REPAIR_RETRY_MS = 5_000
const CATCH_UP_RETRY_MS = 250

export interface WorkloadNetworksOptions
  extends Pick<AgentContext, "nodeId" | "catalog" | "cluster" | "clock" | "runDir"> {
  endpoints: EndpointManager
  restoredEndpoints: RestoredEndpoints
  taken: Pick<TakenEndpoints, "has" | "forget">
  /** Resolves when the catalog has caught up with the cluster. Until then it may name networks that are gone. */
  synced: Promise<void>
  /** False if no leader answers. */
  catchUp: () => Promise<boolean>
  kernel: Pick<Kernel, "tunnel">
}

export interface WorkloadHooks {
  /** True while the workload runs and is neither starting nor ending. */
  isUp: (record: WorkloadRecord) => boolean
  /** Saves a changed description. */
  save: (record: WorkloadRecord) => void
  refreshEtcFiles: (record: WorkloadRecord) => void
}

export class WorkloadNetworks {
  readonly #o: WorkloadNetworksOptions
  readonly #hooks: WorkloadHooks
  readonly #failures = new WeakMap<WorkloadRecord, string>()
  readonly #repairs = new WeakMap<WorkloadRecord, Promise<void>>()
  readonly #retries = new Map<WorkloadRecord, () => void>()
  #isSynced = false
  /** The catalog has caught up with the leader, not only with a server that has just started. */
  #isCurrent = false
  #catchingUp: Promise<void> | null = null
  #isClosed = false

  constructor(options: WorkloadNetworksOptions, hooks: WorkloadHooks) {
    this.#o = options
    this.#hooks = hooks
    void options.synced.then(() => {
      this.#isSynced = true
    })
  }

  close(): void {
    this.#isClosed = true
    for (const cancel of this.#retries.values()) cancel()
  }

  /**
   * Gives the workload its endpoints before its command starts. Endpoints that it still has suffice, so that it needs no
   * server; `repair` adds the others. Errors: network_not_found, network_not_secure if no other network remains,
   * no_server, and those of creating endpoints.
   */
  async join(record: WorkloadRecord, { restored }: { restored: boolean }): Promise<void> {
    const { catalog, restoredEndpoints } = this.#o
    if (restored) {
      this.#setAwaited(record, record.networks)
      this.repairWhenCurrent(record)
      this.#contain(record)
      if (restoredEndpoints.of(record).length === 0) await this.#awaitCatalog()
      restoredEndpoints.rebind([record], false)
      if (restoredEndpoints.of(record).length > 0) return void restoredEndpoints.record(record)
    }
    const refused = refusedNetworks(record, catalog)
    if (refused[0] && refused.length === record.networks.length) throw refusalOf(record, refused[0])
    await this.#create(record, this.#missing(record))
  }

  /** Call when the workload has got a further network, or a subnet was contained. */
  admitSubnets({ netns, networks }: WorkloadRecord): void {
    const subnets = networks.flatMap(({ id }) => subnetsOf(this.#o.catalog, id))
    this.#o.kernel.tunnel.admitSubnets(netns, subnets, "wider")
  }

  /** For a workload that may wait for a network. */
  repairWhenCurrent(record: WorkloadRecord): void {
    this.#catchingUp ??= this.catchUp().then((isCurrent) => {
      this.#isCurrent = isCurrent
    })
    if (!this.#isCurrent) void this.#catchingUp.then(() => this.repair(record))
  }

  /** Call after `join`, and when networks have changed. Never rejects: a failure is reported and tried again. */
  repair(record: WorkloadRecord): Promise<void> {
    const next = (this.#repairs.get(record) ?? Promise.resolve()).then(() => this.#tryRepair(record))
    this.#repairs.set(record, next)
    return next
  }

  problems(record: WorkloadRecord): Problem[] {
    const refusals = refusedNetworks(record, this.#o.catalog).map((network) => problemOf(refusalOf(record, network)))
    const failure = this.#failures.get(record)
    if (failure === undefined) return refusals
    const message = `workload ${record.name} ${failure}`
    const hint = `connect it to a network: \`ovl network connect NETWORK ${record.name}\`, or remove the cause`
    return [...refusals, { code: "workload_incomplete", level: "warning", message, hint }]
  }

  async #tryRepair(record: WorkloadRecord): Promise<void> {
    this.#retries.get(record)?.()
    this.#retries.delete(record)
    if (!this.#isSynced || this.#isClosed || !this.#hooks.isUp(record)) return
    const { endpoints, catalog, clock } = this.#o
    const failures: string[] = []
    const attempt = (what: string, step: Promise<void>) =>
      step.catch((error) => void failures.push(`${what}: ${asOvlError(error).message}`))
    if (record.awaited?.length) await attempt("waits for a network", this.#joinMissing(record))
    if (record.labels) await attempt("lacks its labels", this.#restoreLabels(record, record.labels))
    const { egressIfname, ports } = record
    const lacks = ports.length > 0 ? "has lost its published ports" : "has lost its egress"
    await attempt(
      lacks,
      endpoints.mover.restore(record, { ifname: egressIfname ?? null, ports, order: defaultRouteOrder(record) }),
    )
    if (failures.length > 0 && !this.#isClosed)
      this.#retries.set(
        record,
        clock.after(REPAIR_RETRY_MS, () => void this.repair(record)),
      )
    else if (lostPorts(record, catalog)) failures.push(`${lacks}: none of its networks has egress`)
    if (failures.length > 0) this.#failures.set(record, failures.join("; "))
    else this.#failures.delete(record)
  }

  /** Endpoints that were created beside an older node have none. */
  async #restoreLabels(record: WorkloadRecord, labels: Labels): Promise<void> {
    const { catalog, cluster, restoredEndpoints } = this.#o
    const bare = restoredEndpoints.of(record).filter((each) => !each.labels)
    if (bare.length === 0) return
    requireFeature(catalog, "services", "--label")
    const labelsOn = (networkId: string) => withMembership(labels, catalog.networks.get(networkId), record.name)
    await cluster.updateEndpoints(
      bare.map(({ id, networkId }) => ({ id, labelsAndHealth: { labels: labelsOn(networkId) } })),
    )
  }

  /** One network at a time, so that a removed one does not hold up the others. */
  async #joinMissing(record: WorkloadRecord): Promise<void> {
    this.#o.restoredEndpoints.rebind([record], false)
    this.#contain(record)
    await this.#o.restoredEndpoints.settled()
    const isAwaited = ({ name }: NetworkReference) => record.awaited?.includes(foldName(name))
    const missing = this.#missing(record).filter(isAwaited)
    const errors: unknown[] = []
    for (const reference of missing) await this.#create(record, [reference]).catch((error) => errors.push(error))
    // Also without a new endpoint: the cached catalog may have lacked one.
    this.#hooks.refreshEtcFiles(record)
    const left = [...this.#missing(record), ...refusedNetworks(record, this.#o.catalog)].filter(isAwaited)
    if (this.#isCurrent && this.#hooks.isUp(record)) this.#setAwaited(record, left)
    if (errors.length > 0) throw errors[0]
  }

  #setAwaited(record: WorkloadRecord, networks: readonly NetworkReference[]): void {
    const names = networks.map(({ name }) => foldName(name))
    if (Bun.deepEquals(names, record.awaited)) return
    record.awaited = names
    saveRecord(this.#o.runDir, record)
  }

  /** The networks without an endpoint, except secure ones whose name a plain network has, and those of a takeover. */
  #missing(record: WorkloadRecord): NetworkReference[] {
    const joined = new Set(this.#o.restoredEndpoints.of(record).map(({ networkId }) => networkId))
    const refused = refusedNetworks(record, this.#o.catalog)
    const wasTaken = ({ id }: NetworkReference) => hasComeBack(record) && this.#o.taken.has(record.name, id)
    return record.networks.filter((each) => !joined.has(each.id) && !refused.includes(each) && !wasTaken(each))
  }

  /** A network that was removed is looked up by name, because it may have been created again with another id. */
  async #create(record: WorkloadRecord, references: readonly NetworkReference[]): Promise<void> {
    const { catalog, endpoints } = this.#o
    if (hasLostTenant(record, this.#o)) throw notFound("tenant", tenantOf(record))
    this.#contain(record)
    // The catalog or the description may have changed while an earlier network was joined.
    const missing = this.#missing(record).filter((each) => references.includes(each))
    const interfaces = missing.map((each) => ({
      network: catalog.networks.get(each.id) ?? endpoints.resolveNetworks([each.name], tenantOf(record))[0]!,
      ifname: each.ifname,
      egress: each.egress,
      ...requestedOn(record, each),
    }))
    if (missing.some(({ id }) => !catalog.networks.has(id))) {
      record.networks = record.networks.map((each) => {
        const network = interfaces[missing.indexOf(each)]?.network
        return network && network.id !== each.id ? movedTo(each, network) : each
      })
      this.#hooks.save(record)
      this.admitSubnets(record)
    }
    // A workload that comes back starts without its ports if its networks have no egress now; `repair` reports them.
    const wayOut = interfaces.find(isWayOut)
    const hasNoEgress = hasComeBack(record) && (!wayOut || routerRoutes(wayOut).length > 0)
    const ports = hasNoEgress ? [] : record.ports
    const mayTakeOver = !hasComeBack(record)
    const ifnames = record.networks.map(({ ifname }) => ifname)
    const create = (wanted: typeof interfaces) =>
      endpoints.createForWorkload({ ...record, workload: record.name, interfaces: wanted, ifnames, ports, mayTakeOver })
    if (!missing.some(({ last }) => last)) return create(interfaces)
    const asBefore = interfaces.map((each) => {
      const last = missing.find(({ id }) => id === each.network.id)?.last
      return { ...each, ip: each.ip ?? last?.ip ?? null, ip6: each.ip6 ?? last?.ip6 ?? null }
    })
    await create(asBefore).catch((error) => {
      // Another endpoint may have an address, or the MAC that follows from it.
      if (asOvlError(error).kind === "unavailable") throw error
      return create(interfaces)
    })
  }

  #contain(record: WorkloadRecord): void {
    const lost = lostSecureSubnets(record, this.#o.catalog)
    if (lost.length === 0) return
    this.#o.kernel.tunnel.containSubnets(record.netns, lost, true)
    this.admitSubnets(record)
  }

  /** Waits until the catalog has caught up with the leader. False if the daemon stops first. */
  async catchUp(): Promise<boolean> {
    const { synced, catchUp, clock } = this.#o
    await synced
    while (!this.#isClosed && !(await catchUp())) await sleep(clock, CATCH_UP_RETRY_MS)
    return !this.#isClosed
  }

  async #awaitCatalog(): Promise<void> {
    await waitAtMost(this.#o.clock, FIRST_CATALOG_WAIT_MS, this.#o.synced)
    if (!this.#isSynced) throw new OvlError("no_server", "no server of the cluster answers")
  }
}

/** False during the first start, which a user has asked for. */
function hasComeBack({ awaited }: WorkloadRecord): boolean {
  return awaited !== undefined
}
