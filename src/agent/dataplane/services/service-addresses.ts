/** Keeps the translation of service addresses in the namespaces of this node's networks. */
import { keepOnly } from "../../../base/collections.ts"
import { type Steps, waitFor } from "../../../base/steps.ts"
import type { KernelRow } from "../../../model/kernel/kernel-view.ts"
import { renderPlan } from "../../../model/kernel/operation.ts"
import {
  SERVICES_TABLE,
  type ServicesState,
  fitsOneSlice,
  type VirtualAddress,
} from "../../../model/services/tables.ts"
import type { ServiceChange } from "../../../model/services/tracker.ts"
import { networkBase } from "../../../overlay/desired-network.ts"
import {
  type ComparedObject,
  changingObjects,
  compareObjects,
  desiredObjects,
  familiesOf,
  observedObjects,
  type ServiceNetwork,
} from "../../../overlay/desired-services.ts"
import { hasServices, needsBridgeFilter } from "../../../overlay/service-networks.ts"
import type { Jobs } from "../jobs.ts"
import type { Attach, Part, PartContext, Update } from "../part.ts"
import type { FastPaths } from "../fast-paths.ts"
import { tableRow } from "../table-rows.ts"
import { mayStrandConnections, NetworkServices } from "./network-services.ts"
import { EMPTY_TABLE, TableBacklog } from "./table-backlog.ts"
import { enforcesRules } from "../../../model/networks/closed-to.ts"

const PART = "services"
const TABLE_PLAN = `nft -f: table ${SERVICES_TABLE}\n`
const UNFINISHED = "the part that is still being compared or written"
const NO_ADDRESSES = new Map<string, never>()

export interface ServiceAddressesOptions extends PartContext {
  fastPaths: Pick<FastPaths, "addServices">
}

/** A network whose services are in the kernel, or will be when its backlog is written. */
interface Served {
  network: ServiceNetwork
  services: NetworkServices
  backlog: TableBacklog
  /** True while the table and the tracked connections have followed every change of `services`. */
  isCurrent: boolean
  /** True if stale connections have to be deleted when the backlog is written. */
  isSweepDue?: boolean
}

export class ServiceAddresses implements Part {
  /** The served networks by id. A failure drops a network from here, so that the next attempt compares everything. */
  readonly #networks = new Map<string, Served>()
  /** The networks that may have stale connections, by id. */
  readonly #toSweep = new Map<string, ServiceNetwork>()
  readonly #writes: Jobs
  readonly #sweeps: Jobs
  /** This job lasts while `ServiceTracker` has left the members of some services for later batches. */
  readonly #members: Jobs
  #endMembersJob = (): void => {}

  constructor(private readonly deps: ServiceAddressesOptions) {
    const { scheduler, serviceTracker } = deps
    this.#writes = scheduler.jobs({
      part: PART,
      stage: "tables",
      isDue: (id) => this.#networks.has(id),
      work: (id) => this.#writeBacklog(this.#networks.get(id)!),
    })
    this.#sweeps = scheduler.jobs({
      part: "tracked connections of services",
      stage: "connections",
      isDue: (id) => this.#toSweep.has(id),
      work: (id) => this.#deleteStaleConnections(this.#toSweep.get(id)!),
    })
    this.#members = scheduler.jobs({
      part: "members of services",
      stage: "passes",
      isDue: () => serviceTracker.isBehind,
      work: () => {
        const { promise, resolve } = Promise.withResolvers<void>()
        this.#endMembersJob = resolve
        return waitFor(promise)
      },
    })
  }

  /** Resolves when the network's table has all changes so far. It is null if the table has them now. */
  pendingWrite(id: string): Promise<unknown> | null {
    return this.#writes.pending(id)
  }

  /** Resolves when the large tables of these networks are written after an attach. Throws `service_rules_refused`. */
  awaitTables(ids: readonly string[]): Promise<void> {
    return this.#writes.requireSuccess(ids)
  }

  /** Returns the addresses that the kernel translates after `pendingWrite`, by VIP, or null while they are unknown. */
  written(id: string): ReadonlyMap<string, VirtualAddress> | null {
    return this.#networks.get(id)?.services.addresses ?? (hasServices(this.deps.clusterState, id) ? null : NO_ADDRESSES)
  }

  /** A network that gets its first service, or loses its last, gets a reconcile, since its links change too. */
  applyBatch({ isFinding, outdated }: Update): void {
    const { clusterState, serviceTracker, scheduler, programmed } = this.deps
    if (serviceTracker.isBehind) this.#members.request()
    else this.#endMembersJob()
    keepOnly(this.#networks, programmed.networks)
    const byNetwork = Map.groupBy(serviceTracker.changes, ({ before, after }) => (before ?? after)!.service.networkId)
    for (const [id, changes] of byNetwork) {
      const served = this.#networks.get(id)
      const netns = programmed.networks.get(id)?.netns
      // What this node has found out itself about a member's health is newer than the kernel's state, even if the
      // cluster state is not.
      if (served && hasServices(clusterState, id)) this.#change(served, changes, isFinding || scheduler.mayRemove)
      else if (netns) outdated.add(netns)
    }
  }

  /** Writes the services of the networks that the attach has created. Throws `service_rules_refused`. */
  attach({ newNetworks }: Attach): void {
    const { clusterState, scheduler } = this.deps
    for (const id of newNetworks) {
      this.#networks.delete(id)
      if (hasServices(clusterState, id)) this.#repair(id, scheduler.mayRemove, true)
      else if (enforcesRules(clusterState.networks.get(id) ?? {})) scheduler.removing(() => this.clear(id, true))
    }
  }

  reconcileNetwork(id: string): void {
    const { clusterState, scheduler, programmed } = this.deps
    // If the repair of the links has failed, a write in slices ends here, and the next reconcile has to compare the
    // table.
    if (!programmed.networks.has(id)) this.#networks.delete(id)
    else if (hasServices(clusterState, id)) this.#attemptRepair(id, scheduler.mayRemove)
  }

  /**
   * Removes the objects of services from a network that has no service, and gives a closed network its default routes.
   * `isFiltered` says that the bridge has the flags of br_netfilter. They are set first and cleared last, so a network
   * without them need not be read. Call this by `Scheduler.removing`.
   */
  clear(id: string, isFiltered: boolean): void {
    const { kernel, clusterState, nodeId, scheduler, fastPaths } = this.deps
    if (hasServices(clusterState, id)) return
    const wasKnown = this.#networks.delete(id)
    if (!wasKnown && !isFiltered) return
    const network = networkBase(clusterState, nodeId, id)!
    const hasTable = kernel.services.exists(network.netns)
    // An error here keeps the flags on the bridge, so the next reconcile tries again.
    if (hasTable) kernel.services.write(network.netns, null)
    kernel.apply(operationsOf(this.#compare(network, null)), "best-effort")
    scheduler.faults.succeeded({ part: PART, networkId: id })
    if (wasKnown) fastPaths.addServices(id, [])
    if (wasKnown || hasTable || !needsBridgeFilter(clusterState, id)) this.#sweep(network)
  }

  rows(id: string): KernelRow[] {
    const { clusterState, kernel } = this.deps
    if (!hasServices(clusterState, id)) return []
    const { network, services, isCurrent } = this.#networks.get(id) ?? this.#desired(id)
    const { state } = services
    const difference = this.pendingWrite(id)
      ? [UNFINISHED]
      : kernel.services.difference(network.netns, state, isCurrent)
    return [servicesRow(state, difference), ...this.#compare(network, state).map(({ row }) => row)]
  }

  /** A running deletion of connections has to end first: a client whose entry is gone might otherwise wait for ever. */
  close(): Promise<void> | undefined {
    this.#endMembersJob()
    return this.#sweeps.drain()
  }

  #desired(id: string): Served {
    const { clusterState, nodeId, serviceTracker, kernel } = this.deps
    const services = new NetworkServices(nodeId)
    services.apply(
      Array.from(clusterState.servicesOf(id), ({ id }) => ({
        before: undefined,
        after: serviceTracker.services.get(id),
      })),
    )
    const network = networkBase(clusterState, nodeId, id)!
    return { network, services, backlog: new TableBacklog(kernel.services, network.netns), isCurrent: false }
  }

  /** Returns true if these states are too large for one transaction, or have to wait for earlier writes. */
  #needsSlices(id: string, ...states: ServicesState[]): boolean {
    return this.#writes.isRunning(id) || !states.every(fitsOneSlice)
  }

  #change(served: Served, changes: readonly ServiceChange[], mayRemove: boolean): void {
    const { kernel, fastPaths } = this.deps
    const { network, services, backlog } = served
    const { networkId: id, netns } = network
    const { before, after } = services.apply(changes)
    fastPaths.addServices(id, after.addresses)
    const rows = compareObjects(changingObjects(network, after), changingObjects(network, before))
    try {
      kernel.apply(operationsOf(rows.filter(({ row }) => row.state !== "foreign")), "best-effort")
      if (this.#needsSlices(id, before, after)) {
        backlog.add(before, after)
        this.#writes.request(id)
      } else kernel.services.change(netns, before, after)
      kernel.apply(operationsOf(rows.filter(({ row }) => row.state === "foreign")), "best-effort")
      if (mayRemove && mayStrandConnections(before, after)) this.#sweep(network)
    } catch {
      // Another program may have changed the table, so a repair follows. Any other cause fails that repair too.
      served.isCurrent = false
      this.#attemptRepair(id, mayRemove)
    }
  }

  #attemptRepair(networkId: string, mayRemove: boolean): void {
    this.deps.scheduler.attempt({ part: PART, networkId }, () => this.#repair(networkId, mayRemove))
  }

  #repair(id: string, mayRemove: boolean, isNewNamespace = false): void {
    const { kernel, scheduler, fastPaths } = this.deps
    const known = this.#networks.get(id)
    const served = known ?? this.#desired(id)
    const { network, isCurrent } = served
    const { state } = served.services
    // The network returns to `#networks` only if the whole repair of its services succeeds.
    this.#networks.delete(id)
    kernel.services.requireBridgeFilter()
    const isSliced = this.#needsSlices(id, state)
    const hasBacklog = isSliced && this.#queueRepair(served, mayRemove, !known)
    const table = servicesRow(state, isSliced ? [] : kernel.services.difference(network.netns, state, isCurrent))
    const isWritten = table.state === "missing" || (table.state === "differs" && mayRemove)
    if (isWritten || !known) fastPaths.addServices(id, state.addresses)
    // The table comes first, since it loads the module that has one of the sysctls.
    if (isWritten) kernel.services.write(network.netns, state)
    const isWrong = ({ row }: ComparedObject) => row.state !== "ok" && (mayRemove || row.state !== "foreign")
    const wrong = this.#compare(network, state).filter(isWrong)
    kernel.apply(operationsOf(wrong), "best-effort")
    this.#networks.set(id, served)
    if (hasBacklog) {
      this.#writes.request(id)
      this.#writes.markRepair(id)
    }
    const rows = [...(isWritten ? [table] : []), ...wrong.map(({ row }) => row)]
    const plan = `${isWritten ? TABLE_PLAN : ""}${renderPlan(operationsOf(wrong))}`
    if (known && rows.length > 0) scheduler.report({ findings: rows.map((row) => findingOf(network, row)), plan })
    if (mayRemove && !isNewNamespace && (isWritten || !isCurrent)) this.#sweep(network)
    served.isCurrent = mayRemove
  }

  /** Adds the repair of a large table to its backlog, and returns false if none is needed. A missing table is created empty. */
  #queueRepair({ network: { netns }, backlog, isCurrent }: Served, mayRemove: boolean, isFirst: boolean): boolean {
    const { services: driver } = this.deps.kernel
    if (isCurrent && driver.isVerified(netns)) return false
    const isMissing = !driver.exists(netns)
    if (isMissing) driver.write(netns, EMPTY_TABLE)
    else if (!mayRemove) return false
    backlog.repair = { isFirst, ...backlog.repair, isMissing: isMissing || backlog.repair?.isMissing === true }
    return true
  }

  *#writeBacklog(served: Served): Steps<void> {
    const { network, backlog } = served
    const id = network.networkId
    const isWanted = () => this.deps.programmed.networks.has(id) && this.#networks.get(id) === served
    try {
      if (backlog.repair) this.#writes.markRepair(id)
      yield* backlog.writeChanges(isWanted)
      if (isWanted()) yield* this.#repairInSlices(served, isWanted)
    } catch (error) {
      if (!isWanted()) return
      this.#networks.delete(id)
      throw error
    }
    if (!served.isSweepDue || !backlog.isEmpty) return
    served.isSweepDue = false
    this.#requestSweep(network)
  }

  /**
   * Repairs a network's table of services in slices, if its backlog asks for a repair. The backlog must have no waiting
   * change, because the repair writes the whole table.
   */
  *#repairInSlices(served: Served, isWanted: () => boolean): Steps<void> {
    const { kernel, scheduler } = this.deps
    const { network, services, backlog } = served
    if (!backlog.repair) return
    const { isFirst, isMissing } = backlog.repair
    backlog.repair = null
    this.#writes.markRepair(network.networkId)
    const difference = yield* kernel.services.repairInSteps(network.netns, services.state, isMissing, isWanted)
    if (!isWanted() || difference?.length === 0) return
    const findings = [findingOf(network, servicesRow(services.state, difference))]
    if (!isFirst) scheduler.report({ findings, plan: TABLE_PLAN })
    served.isSweepDue ||= scheduler.mayRemove
  }

  #compare(network: ServiceNetwork, state: ServicesState | null): ComparedObject[] {
    const { kernel } = this.deps
    const values = new Map<string, string | null>()
    const read = (key: string) => values.getOrInsertComputed(key, () => kernel.diagnostics.sysctl(network.netns, key))
    const found = observedObjects(network, kernel.services.observe(network.netns), read)
    return compareObjects(desiredObjects(network, state, read), found)
  }

  /** Deletes the network's stale connections, but after its backlog, since the old table would create them again. */
  #sweep(network: ServiceNetwork): void {
    const served = this.#networks.get(network.networkId)
    if (served && this.#writes.isRunning(network.networkId)) {
      served.isSweepDue = true
      this.#writes.request(network.networkId)
    } else this.#requestSweep(network)
  }

  #requestSweep(network: ServiceNetwork): void {
    this.#toSweep.set(network.networkId, network)
    this.#sweeps.request(network.networkId)
  }

  *#deleteStaleConnections(network: ServiceNetwork): Steps<void> {
    const { kernel, clusterState, programmed } = this.deps
    const id = network.networkId
    this.#toSweep.delete(id)
    const current = () =>
      needsBridgeFilter(clusterState, id) || this.#networks.has(id) ? this.written(id) : "untracked"
    try {
      yield* kernel.services.deleteStaleConnections(network.netns, familiesOf(network), current)
    } catch (error) {
      if (!programmed.networks.has(id)) return
      this.#networks.delete(id)
      throw error
    }
  }
}

function operationsOf(objects: readonly ComparedObject[]) {
  return objects.flatMap(({ operations }) => operations)
}

/** Describes the table of services. `difference` lists its parts that differ, and is null if the table is missing. */
function servicesRow({ addresses: { length } }: ServicesState, difference: string[] | null): KernelRow {
  return tableRow(SERVICES_TABLE, difference, `${length} service address${length === 1 ? "" : "es"}`)
}

function findingOf({ netns }: ServiceNetwork, { object, device, expected, found }: KernelRow) {
  const what = object === "nft" ? `nf_tables table ${SERVICES_TABLE}` : `${object} of ${device}`
  return { object: `${what} in ${netns}`, expected: expected ?? "nothing", found: found ?? "nothing" }
}
