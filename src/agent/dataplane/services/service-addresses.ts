/** Keeps the translation of service addresses in the namespaces of this node's networks. */
import { SerialJob, type Steps } from "../../../base/steps.ts"
import { BALANCER_TABLE, type BalancerState, type VirtualAddress } from "../../../model/services/tables.ts"
import type { NamespacePath } from "../../../model/kernel/dataplane.ts"
import type { EndpointRecord } from "../../../model/endpoint.ts"
import type { KernelRow } from "../../../model/kernel/kernel-view.ts"
import { renderPlan } from "../../../model/kernel/operation.ts"
import type { ServiceChange } from "../../../model/services/tracker.ts"
import { networkBase } from "../../../overlay/desired-network.ts"
import {
  changingObjects,
  type ComparedObject,
  compareObjects,
  desiredObjects,
  familiesOf,
  observedObjects,
  type ServiceNetwork,
} from "../../../overlay/desired-services.ts"
import { hasServices, needsBridgeFilter } from "../../../overlay/service-networks.ts"
import type { AgentContext } from "../../components.ts"
import type { ProgrammedState } from "../programmed-state.ts"
import type { RepairTracker } from "../repair-tracker.ts"
import type { Shortcuts } from "../shortcuts.ts"
import { tableRow } from "../table-rows.ts"
import { mayStrandConnections, NetworkServices } from "./network-services.ts"
import { SlicedTable } from "./sliced-table.ts"

const CONNECTIONS_STEP = "tracked connections of services"
const TABLE_PLAN = `nft -f: table ${BALANCER_TABLE}\n`
const UNFINISHED = "the part that is still being compared or written"

export interface ServiceAddressesOptions
  extends Pick<AgentContext, "nodeId" | "catalog" | "serviceTracker" | "kernel"> {
  programmed: ProgrammedState
  repairs: RepairTracker
  shortcuts: Pick<Shortcuts, "addServices">
  /** True while the catalog may be older than the kernel's state. */
  isAdditiveOnly: () => boolean
  /** Called after a failure that a reconcile may repair. */
  onFailed: () => void
}

interface Balanced {
  network: ServiceNetwork
  services: NetworkServices
  sliced: SlicedTable
  /** True while the table and the tracked connections have followed every change of `services`. */
  isCurrent: boolean
}

export class ServiceAddresses {
  readonly #o: ServiceAddressesOptions
  /** The networks whose services are in the kernel, by id. */
  readonly #networks = new Map<string, Balanced>()
  readonly #job = new SerialJob(() => this.#deleteStaleConnections())
  /** Those that may have stale connections, by id. */
  readonly #toSweep = new Map<string, ServiceNetwork>()

  constructor(options: ServiceAddressesOptions) {
    this.#o = options
  }

  /** Resolves when the tables and open connections follow the changes so far; null if they do. Never rejects. */
  get pending(): Promise<void> | null {
    const writes = [...this.#networks.values()].flatMap(({ sliced }) => sliced.pending ?? [])
    return writes.length > 0 ? Promise.all(writes).then(() => this.#job.pending ?? undefined) : this.#job.pending
  }

  /** The steps, as `repairs` names them, whose repair goes on in the background. */
  get unfinished(): string[] {
    return [...this.#networks].flatMap(([id, { sliced }]) => (sliced.pending && sliced.isRepairing ? stepOf(id) : []))
  }

  /** The running end of stale connections. If it is cut short, a client whose entry is gone may wait for ever. */
  get pendingConnections(): Promise<void> | null {
    return this.#job.pending
  }

  /** The write or repair of the network's table that is under way. */
  pendingOn(id: string): SlicedTable["pending"] {
    return this.#networks.get(id)?.sliced.pending ?? null
  }

  /** Await it after an attach: a large table is written in the background. Errors: service_rules_refused. */
  async awaitTables(endpoints: readonly EndpointRecord[]): Promise<void> {
    const writes = endpoints.flatMap(({ networkId }) => this.pendingOn(networkId) ?? [])
    for (const { error } of await Promise.all(writes)) if (error) throw error
  }

  /** Call before an attach creates anything, and the result after it. Errors: bridge_filter_missing, service_rules_refused. */
  prepareAttach(endpoints: readonly EndpointRecord[]): () => void {
    const { catalog, kernel, programmed } = this.#o
    const ids = [...new Set(endpoints.map(({ networkId }) => networkId))]
    if (ids.some((id) => needsBridgeFilter(catalog, id))) kernel.balancer.requireBridgeFilter()
    const created = ids.filter((id) => !programmed.networks.has(id))
    for (const id of created) this.#networks.delete(id)
    return () => {
      for (const id of created) {
        if (hasServices(catalog, id)) this.#repair(id, true)
        else if (catalog.networks.get(id)?.closed) this.clear(id, true)
      }
    }
  }

  /**
   * Writes what the current batch has changed. Returns the namespaces that need a reconcile instead: those of networks
   * with their first service, or without their last. `isFinding`: the health of members has changed without the catalog,
   * which is newer than the kernel's state also if the catalog is not. Never throws.
   */
  applyChanges(isFinding = false): NamespacePath[] {
    const { catalog, serviceTracker, programmed } = this.#o
    this.#forgetRemoved()
    const byNetwork = Map.groupBy(serviceTracker.changes, ({ before, after }) => (before ?? after)!.service.networkId)
    return [...byNetwork].flatMap(([id, changes]) => {
      const balanced = this.#networks.get(id)
      if (!balanced || !hasServices(catalog, id)) return programmed.networks.get(id)?.netns ?? []
      this.#change(balanced, changes, !isFinding && this.#o.isAdditiveOnly())
      return []
    })
  }

  #change(balanced: Balanced, changes: readonly ServiceChange[], isAdditiveOnly: boolean): void {
    const { kernel } = this.#o
    const { network, services } = balanced
    const { before, after } = services.apply(changes)
    this.#o.shortcuts.addServices(network.networkId, after.addresses)
    const rows = compareObjects(changingObjects(network, after), changingObjects(network, before))
    try {
      kernel.apply(operationsOf(rows.filter(({ row }) => row.state !== "foreign")), "best-effort")
      if (balanced.sliced.takes(before, after)) balanced.sliced.change(before, after)
      else kernel.balancer.change(network.netns, before, after)
      kernel.apply(operationsOf(rows.filter(({ row }) => row.state === "foreign")), "best-effort")
      if (mayStrandConnections(before, after)) this.#sweep(network, isAdditiveOnly)
    } catch {
      // Another program may have changed the table. Any other cause fails the repair too, and is reported there.
      balanced.isCurrent = false
      this.check(network.networkId, isAdditiveOnly)
    }
  }

  /** Compares and repairs the services of a network that is in the kernel. A failure is kept in `repairs`. */
  check(id: string, isAdditiveOnly = this.#o.isAdditiveOnly()): void {
    const { programmed, catalog, repairs, onFailed } = this.#o
    // Its reconcile has failed, which ends a write in slices: the next one must compare the table.
    if (!programmed.networks.has(id)) return void this.#networks.delete(id)
    if (!hasServices(catalog, id)) return
    const hadProblems = repairs.problems.length > 0
    repairs.attempt(stepOf(id), () => this.#repair(id, false, isAdditiveOnly))
    if (!hadProblems && repairs.problems.length > 0) onFailed()
  }

  /**
   * Removes the objects of a network that has no service. `isFiltered`: the bridge has the flags of br_netfilter, which
   * are set first and cleared last, so that no other network has to be read. A closed network gets its default routes.
   */
  clear(id: string, isFiltered: boolean): void {
    if (hasServices(this.#o.catalog, id) || this.#o.isAdditiveOnly()) return
    const wasKnown = this.#networks.delete(id)
    if (!wasKnown && !isFiltered) return
    const { kernel, catalog, nodeId } = this.#o
    const network = networkBase(catalog, nodeId, id)!
    const hasTable = kernel.balancer.exists(network.netns)
    // The error keeps the flags on the bridge, for the next attempt.
    if (hasTable) kernel.balancer.write(network.netns, null)
    kernel.apply(operationsOf(this.#compare(network, null)), "best-effort")
    this.#o.repairs.succeeded(stepOf(id))
    if (wasKnown) this.#o.shortcuts.addServices(id, [])
    if (wasKnown || hasTable || !needsBridgeFilter(catalog, id)) this.#sweep(network)
  }

  /** The addresses that the kernel translates after `pendingOn`, by VIP; null while that is unknown. */
  written(id: string): ReadonlyMap<string, VirtualAddress> | null {
    return this.#networks.get(id)?.services.addresses ?? (hasServices(this.#o.catalog, id) ? null : NO_ADDRESSES)
  }

  /** For `network inspect --kernel`. */
  rows(id: string): KernelRow[] {
    if (!hasServices(this.#o.catalog, id)) return []
    const { network, services, sliced, isCurrent } = this.#networks.get(id) ?? this.#desired(id)
    const { state } = services
    const { balancer } = this.#o.kernel
    const table = balancerRow(
      state,
      sliced.pending ? [UNFINISHED] : balancer.difference(network.netns, state, isCurrent),
    )
    return [table, ...this.#compare(network, state).map(({ row }) => row)]
  }

  #desired(id: string): Balanced {
    const { catalog, nodeId, serviceTracker } = this.#o
    const services = new NetworkServices(nodeId)
    services.apply(
      Array.from(catalog.servicesOf(id), ({ id }) => ({ before: undefined, after: serviceTracker.services.get(id) })),
    )
    const network = networkBase(catalog, nodeId, id)!
    return { network, services, sliced: this.#slicedTable(network, services), isCurrent: false }
  }

  #slicedTable(network: ServiceNetwork, services: NetworkServices): SlicedTable {
    const { kernel, programmed, repairs, onFailed } = this.#o
    const { networkId: id, netns } = network
    return new SlicedTable({
      driver: kernel.balancer,
      netns,
      state: () => services.state,
      isWanted: () => programmed.networks.has(id) && this.#networks.get(id)?.services === services,
      onRepaired: (difference, isFirst) => {
        const findings = [findingOf(network, balancerRow(services.state, difference))]
        if (!isFirst) repairs.record({ findings, plan: TABLE_PLAN })
        this.#sweep(network)
      },
      onFailed: (error) => {
        this.#networks.delete(id)
        repairs.failed(stepOf(id), error)
        onFailed()
      },
    })
  }

  #repair(id: string, isNewNamespace = false, isAdditiveOnly = this.#o.isAdditiveOnly()): void {
    const { kernel, repairs } = this.#o
    const known = this.#networks.get(id)
    const balanced = known ?? this.#desired(id)
    const { network, services } = balanced
    const { state } = services
    // Until this has succeeded, changes are left to the next attempt.
    this.#networks.delete(id)
    kernel.balancer.requireBridgeFilter()
    const isSliced = balanced.sliced.takes(state)
    if (isSliced) balanced.sliced.repair({ isKnown: balanced.isCurrent, isAdditiveOnly, isFirst: !known })
    const table = balancerRow(
      state,
      isSliced ? [] : kernel.balancer.difference(network.netns, state, balanced.isCurrent),
    )
    const isWritten = table.state === "missing" || (table.state === "differs" && !isAdditiveOnly)
    if (isWritten || !known) this.#o.shortcuts.addServices(id, state.addresses)
    // First, since it loads the module that has one of the sysctls.
    if (isWritten) kernel.balancer.write(network.netns, state)
    const wrong = this.#compare(network, state).filter(
      ({ row }) => row.state !== "ok" && !(isAdditiveOnly && row.state === "foreign"),
    )
    kernel.apply(operationsOf(wrong), "best-effort")
    this.#networks.set(id, balanced)
    const rows = [...(isWritten ? [table] : []), ...wrong.map(({ row }) => row)]
    const plan = `${isWritten ? TABLE_PLAN : ""}${renderPlan(operationsOf(wrong))}`
    if (known && rows.length > 0) repairs.record({ findings: rows.map((row) => findingOf(network, row)), plan })
    if (!isNewNamespace && (isWritten || !balanced.isCurrent)) this.#sweep(network, isAdditiveOnly)
    balanced.isCurrent = !isAdditiveOnly
  }

  #compare(network: ServiceNetwork, state: BalancerState | null): ComparedObject[] {
    const { balancer, diagnostics } = this.#o.kernel
    const values = new Map<string, string | null>()
    const read = (key: string) => values.getOrInsertComputed(key, () => diagnostics.sysctl(network.netns, key))
    const found = observedObjects(network, balancer.observe(network.netns), read)
    return compareObjects(desiredObjects(network, state, read), found)
  }

  #forgetRemoved(): void {
    for (const id of this.#networks.keys()) if (!this.#o.programmed.networks.has(id)) this.#networks.delete(id)
  }

  #sweep(network: ServiceNetwork, isAdditiveOnly = this.#o.isAdditiveOnly()): void {
    if (isAdditiveOnly) return
    const request = () => {
      this.#toSweep.set(network.networkId, network)
      void this.#job.request()
    }
    // The table would create the same entries again.
    const write = this.pendingOn(network.networkId)
    if (write) void write.then(request)
    else request()
  }

  *#deleteStaleConnections(): Steps<void> {
    const { kernel, catalog, programmed, repairs, onFailed } = this.#o
    for (const [id, network] of [...this.#toSweep]) {
      this.#toSweep.delete(id)
      const without = () => (needsBridgeFilter(catalog, id) ? NO_ADDRESSES : "untracked")
      const current = () => this.#networks.get(id)?.services.addresses ?? (hasServices(catalog, id) ? null : without())
      try {
        yield* kernel.balancer.deleteStaleConnections(network.netns, familiesOf(network), current)
        repairs.succeeded(CONNECTIONS_STEP)
      } catch (error) {
        if (!programmed.networks.has(id)) continue
        this.#networks.delete(id)
        repairs.failed(CONNECTIONS_STEP, error)
        onFailed()
      }
    }
  }
}

const NO_ADDRESSES = new Map<string, never>()

function stepOf(id: string): string {
  return `services of network ${id.slice(0, 10)}`
}

function operationsOf(objects: readonly ComparedObject[]) {
  return objects.flatMap(({ operations }) => operations)
}

/** `difference` is that of `BalancerDriver`. */
function balancerRow({ addresses: { length } }: BalancerState, difference: string[] | null): KernelRow {
  return tableRow(BALANCER_TABLE, difference, `${length} service address${length === 1 ? "" : "es"}`)
}

function findingOf({ netns }: ServiceNetwork, { object, device, expected, found }: KernelRow) {
  const what = object === "nft" ? `nf_tables table ${BALANCER_TABLE}` : `${object} of ${device}`
  return { object: `${what} in ${netns}`, expected: expected ?? "nothing", found: found ?? "nothing" }
}
