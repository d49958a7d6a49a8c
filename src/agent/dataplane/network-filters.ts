/** Keeps the gate, the rules and the other tables of closed and recording networks in their namespaces on this node. */
import { OvlError, tryOr } from "../../base/errors.ts"
import type { Change, ChangeBatch } from "../../model/catalog.ts"
import { BRIDGE_NAME, hiddenNamespace, type NamespacePath } from "../../model/kernel/dataplane.ts"
import type { EndpointRecord } from "../../model/endpoint.ts"
import {
  FIXED_TABLE_NAMES,
  type FixedTable,
  fixedTablesOf,
  RULES_TABLE,
  type RulesState,
} from "../../model/rules/tables.ts"
import type { KernelRow } from "../../model/kernel/kernel-view.ts"
import { recordsFlows } from "../../model/network.ts"
import { NetworkRules } from "../../overlay/network-rules.ts"
import { addNamespace, removeNetwork } from "../../overlay/operations.ts"
import type { AgentContext } from "../components.ts"
import type { ProgrammedState } from "./programmed-state.ts"
import { ReleasedAddresses } from "./released-addresses.ts"
import type { RepairTracker } from "./repair-tracker.ts"
import type { Shortcuts } from "./shortcuts.ts"
import { tableRow } from "./table-rows.ts"

const FIXED_TABLES = Object.keys(FIXED_TABLE_NAMES) as FixedTable[]

export interface NetworkFiltersOptions extends Pick<AgentContext, "catalog" | "kernel"> {
  programmed: ProgrammedState
  repairs: RepairTracker
  shortcuts: Pick<Shortcuts, "duringRulesWrite">
  /** True while the catalog may be older than the kernel's state. */
  isAdditiveOnly: () => boolean
  /** Called after a failure that a reconcile may repair. */
  onFailed: () => void
}

/** The tables of a namespace, which are as the catalog wants them. */
interface Written {
  tables: readonly FixedTable[]
  /** Null for an open network. */
  rules: NetworkRules | null
}

export class NetworkFilters {
  readonly #o: NetworkFiltersOptions
  /** By the id of the network. One that is left out has not been compared, or its repair has failed. */
  readonly #written = new Map<string, Written>()
  /** Ids of the networks whose tables differ from the catalog on the disk, and stay until a server has answered. */
  readonly #undecided = new Set<string>()
  readonly released: ReleasedAddresses

  constructor(options: NetworkFiltersOptions) {
    this.#o = options
    const { catalog, kernel, programmed, repairs, isAdditiveOnly, onFailed } = options
    this.released = new ReleasedAddresses({ catalog, kernel, programmed, repairs, isAdditiveOnly, onFailed })
  }

  /** False while the kernel may lack a change that is in the catalog, although nothing has failed. */
  get isCurrent(): boolean {
    return this.#undecided.size === 0
  }

  /**
   * Writes what the batch has changed. Returns the namespaces that need a reconcile instead: those of networks that have
   * been closed or opened, or have begun or ended to record. Never throws.
   */
  applyBatch(batch: ChangeBatch): NamespacePath[] {
    const { programmed, catalog } = this.#o
    for (const id of this.#undecided) if (!programmed.networks.has(id)) this.#undecided.delete(id)
    for (const [id, { rules }] of this.#written) {
      if (!programmed.networks.has(id)) this.#written.delete(id)
      else if (rules && catalog.networks.has(id)) this.#change(id, rules, batch)
    }
    const isNetwork = ({ type, id }: Change) => type === "network" && programmed.networks.has(id)
    const ids = batch.snapshot ? [...programmed.networks.keys()] : batch.changes.filter(isNetwork).map(({ id }) => id)
    const hadNone = (id: string) => !this.#written.has(id) && !recordsFlows(catalog.networks.get(id)!)
    return ids.filter((id) => catalog.networks.has(id) && !this.#isWritten(id) && !hadNone(id)).map(hiddenNamespace)
  }

  #change(id: string, rules: NetworkRules, batch: ChangeBatch): void {
    const { change, released } = rules.apply(batch)
    try {
      const write = () => change && this.#o.kernel.filter.change(hiddenNamespace(id), change)
      if (change) this.#o.shortcuts.duringRulesWrite(id, rules.groups, change.isNarrower, write)
    } catch {
      // Another program may have changed the table. Any other cause fails the repair too, and is reported there.
      this.#written.delete(id)
      this.check(id)
    }
    this.released.add(id, released)
  }

  #isWritten(id: string): boolean {
    const network = this.#o.catalog.networks.get(id)!
    return this.#written.get(id)?.tables.join() === fixedTablesOf(network).join()
  }

  /**
   * Runs `attach` when the endpoints' networks have their tables, for which it creates their namespaces. Errors:
   * bridge_filter_missing, rules_refused.
   */
  beforeAttach(endpoints: readonly EndpointRecord[], attach: () => void): void {
    const { catalog, kernel, programmed, repairs } = this.#o
    const created: NamespacePath[] = []
    try {
      for (const id of new Set(endpoints.map(({ networkId }) => networkId))) {
        if (!programmed.networks.has(id)) this.#written.delete(id)
        if (!recordsFlows(catalog.networks.get(id) ?? {}) || this.#isWritten(id)) continue
        if (kernel.identify(hiddenNamespace(id)) === null) created.push(hiddenNamespace(id))
        repairs.unreported(() => this.#repair(id))
        if (this.#undecided.has(id)) throw undecided(catalog.nameOf("networks", id))
      }
      attach()
    } catch (error) {
      // The next reconcile removes what stays.
      for (const ns of created) tryOr(undefined, () => kernel.apply(removeNetwork(ns, []), "best-effort"))
      throw error
    }
  }

  /**
   * Compares and repairs the tables of a network, before its ports. Returns false if the network is closed and lacks its
   * gate: it must get no port then. A failure is kept in `repairs`.
   */
  check(id: string): boolean {
    const { catalog, kernel, repairs, onFailed } = this.#o
    const network = catalog.networks.get(id)
    if (!network || (!recordsFlows(network) && this.#isWritten(id))) return true
    const hadProblems = repairs.problems.length > 0
    repairs.attempt(`rules of network ${id.slice(0, 10)}`, () => this.#repair(id))
    if (!hadProblems && repairs.problems.length > 0) onFailed()
    return (
      !network.closed || tryOr(null, () => kernel.filter.fixedDifference(hiddenNamespace(id), "gate"))?.length === 0
    )
  }

  /** The rules that the kernel has; null for an open network, and while that is unknown. */
  writtenRules(id: string): RulesState["groups"] | null {
    return this.#written.get(id)?.rules?.groups ?? null
  }

  /** For `network inspect --kernel`. */
  rows(id: string): KernelRow[] {
    const network = this.#o.catalog.networks.get(id)
    const rules = network?.closed ? [this.#rulesRow(id, this.#rulesOf(id))] : []
    return [...(network ? fixedTablesOf(network) : []).map((table) => this.#fixedRow(id, table)), ...rules]
  }

  #repair(id: string): void {
    const { catalog, kernel, repairs } = this.#o
    const [network, netns] = [catalog.networks.get(id)!, hiddenNamespace(id)]
    const wanted = { tables: fixedTablesOf(network), rules: network.closed ? this.#rulesOf(id) : null }
    const wasWritten = this.#isWritten(id)
    this.#undecided.delete(id)
    const exists = kernel.identify(netns) !== null
    if (!exists && recordsFlows(network)) repairs.apply(addNamespace({ netns, networkId: id }), { network: null })
    try {
      if (exists || recordsFlows(network)) this.#repairTables(id, wanted, wasWritten && exists)
    } catch (error) {
      this.#written.delete(id)
      throw error
    }
    if (this.#undecided.has(id)) this.#written.delete(id)
    else this.#written.set(id, wanted)
    if (wanted.rules && exists && !wasWritten) this.released.addUnused(id)
  }

  /** The gate comes after the rules and goes before them, so that no allowed packet is lost. It also comes if they fail. */
  #repairTables(id: string, { tables, rules }: Written, isDrift: boolean): void {
    const { kernel, shortcuts } = this.#o
    const netns = hiddenNamespace(id)
    // The shortcut may have learned from a table that was wrong.
    const repair = (table: string, row: KernelRow, write: () => void) =>
      this.#repairTable(id, table, row, isDrift, () =>
        rules ? shortcuts.duringRulesWrite(id, rules.groups, true, write) : write(),
      )
    try {
      if (tables.length > 0) kernel.balancer.requireBridgeFilter()
      if (rules) repair(RULES_TABLE, this.#rulesRow(id, rules), () => kernel.filter.write(netns, rules.state))
      if (rules && !isDrift) this.#filterBridge(netns)
    } finally {
      for (const table of FIXED_TABLES) {
        const [found, isWanted] = [this.#fixedRow(id, table), tables.includes(table)]
        const write = () => kernel.filter.writeFixed(netns, table, isWanted)
        repair(FIXED_TABLE_NAMES[table], isWanted ? found : unwanted(found), write)
      }
    }
    if (rules) return
    const found = tableRow(RULES_TABLE, kernel.filter.difference(netns, NO_RULES, false))
    repair(RULES_TABLE, unwanted(found), () => kernel.filter.write(netns, null))
  }

  #repairTable(id: string, table: string, row: KernelRow, isDrift: boolean, write: () => void): void {
    if (row.state === "ok") return
    // An older catalog would bring back removed rules, or open the network.
    if (row.state !== "missing" && !isDrift && this.#o.isAdditiveOnly()) return void this.#undecided.add(id)
    write()
    const object = `nf_tables table ${table} in ${hiddenNamespace(id)}`
    const findings = [{ object, expected: row.expected ?? "nothing", found: row.found ?? "nothing" }]
    if (isDrift) this.#o.repairs.record({ findings, plan: `nft -f: ${object}\n` })
  }

  /** The network's own plan would do this only after the gate. */
  #filterBridge(ns: NamespacePath): void {
    const { kernel } = this.#o
    const bridge = kernel.observeNetwork(ns, "without-ports")?.bridge
    if (bridge?.kind === "bridge" && !bridge.filtered)
      kernel.apply([{ op: "link-set", ns, name: BRIDGE_NAME, isFiltered: true }], "best-effort")
  }

  #rulesOf(id: string): NetworkRules {
    return this.#written.get(id)?.rules ?? new NetworkRules(this.#o.catalog, id)
  }

  #rulesRow(id: string, rules: NetworkRules): KernelRow {
    const isKnown = this.#written.get(id)?.rules === rules
    const difference = this.#o.kernel.filter.difference(hiddenNamespace(id), () => rules.state, isKnown)
    return tableRow(RULES_TABLE, difference, `${rules.size} rule${rules.size === 1 ? "" : "s"}`)
  }

  #fixedRow(id: string, table: FixedTable): KernelRow {
    return tableRow(FIXED_TABLE_NAMES[table], this.#o.kernel.filter.fixedDifference(hiddenNamespace(id), table))
  }
}

const NO_RULES = () => ({ families: [], groups: [], selectors: [], addresses: [] })

/** The row of a table that must not exist. */
function unwanted(row: KernelRow): KernelRow {
  return { ...row, state: row.state === "missing" ? "ok" : "foreign", expected: null }
}

function undecided(network: string): OvlError {
  const message = `network ${network}: the kernel's rules differ from the catalog on the disk, and no server has answered`
  return new OvlError("rules_refused", message, { kind: "unavailable", hint: "check `ovl status`" })
}
