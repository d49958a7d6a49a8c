/**
 * Keeps the gate, the rules and the other tables of closed and recording networks in their namespaces on this node. Many rules
 * are compared and written in slices. The network's tables follow no batch meanwhile, and catch up afterwards.
 */
import { sleep } from "../../base/clock.ts"
import { OvlError, tryOr } from "../../base/errors.ts"
import { atOnce, runBlocking, slowCall, type Steps } from "../../base/steps.ts"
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
import { hasParsedPorts, parsedPorts } from "../../model/rules/resolve.ts"
import type { RuleRecord } from "../../model/rules/rule.ts"
import type { KernelRow } from "../../model/kernel/kernel-view.ts"
import { recordsFlows } from "../../model/network.ts"
import { NetworkRules } from "../../overlay/network-rules.ts"
import { addNamespace, removeNetwork } from "../../overlay/operations.ts"
import type { AgentContext } from "../components.ts"
import { type Failure, NetworkJobs } from "./network-jobs.ts"
import type { ProgrammedState } from "./programmed-state.ts"
import { ReleasedAddresses } from "./released-addresses.ts"
import type { RepairTracker } from "./repair-tracker.ts"
import type { Shortcuts } from "./shortcuts.ts"
import { tableRow } from "./table-rows.ts"

const FIXED_TABLES = Object.keys(FIXED_TABLE_NAMES) as FixedTable[]
/** Of rules, each of which counts as one more. */
const PORTS_PER_SLICE = 2_048
const EVERYTHING = { snapshot: true, changes: [] }

export interface NetworkFiltersOptions extends Pick<AgentContext, "catalog" | "kernel" | "clock"> {
  programmed: ProgrammedState
  repairs: RepairTracker
  shortcuts: Pick<Shortcuts, "duringRulesWrite" | "check">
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

/** As they were when a repair began. */
interface Cause {
  /** The tables have been right before. */
  isDrift: boolean
  /** The catalog may be older than the kernel's state. */
  mayBeOlder: boolean
  /** Null for an open network. */
  rules: NetworkRules | null
}

export class NetworkFilters {
  readonly #o: NetworkFiltersOptions
  /** By the id of the network. One that is left out has not been compared, or its repair has failed. */
  readonly #written = new Map<string, Written>()
  /** Ids of the networks whose tables differ from the catalog on the disk, and stay until a server has answered. */
  readonly #undecided = new Set<string>()
  readonly #jobs = new NetworkJobs({
    purposeOf: (id) => fixedTablesOf(this.#o.catalog.networks.get(id) ?? {}).join(),
    onEnd: (id, failure) => this.#jobEnded(id, failure),
  })
  /** By the id of the network: of its last job in the background. It stays a problem while the next one runs. */
  readonly #failures = new Map<string, Failure>()
  /** Ids of the networks whose check came during a job, and follows it. */
  readonly #postponed = new Set<string>()
  /** Ids of the networks whose job writes a table that was wrong, or compares one for the first time. */
  readonly #repairing = new Set<string>()
  /** Ids of the networks that have got their namespace from `prepare`, and are not programmed yet. */
  readonly #prepared = new Set<string>()
  readonly released: ReleasedAddresses

  constructor(options: NetworkFiltersOptions) {
    this.#o = options
    const { catalog, kernel, programmed, repairs, isAdditiveOnly, onFailed } = options
    this.released = new ReleasedAddresses({ catalog, kernel, programmed, repairs, isAdditiveOnly, onFailed })
  }

  /** False while the kernel may lack a change that is in the catalog, although nothing has failed. */
  get isCurrent(): boolean {
    return this.#undecided.size === 0 && this.#jobs.isIdle
  }

  /** The steps, as `repairs` names them, whose repair goes on in the background. */
  get unfinished(): string[] {
    return Array.from(this.#repairing, stepOf)
  }

  /** Resolves when the tables have all changes so far; null if they have. Never rejects. */
  get pending(): Promise<unknown> | null {
    return this.#jobs.isIdle ? null : this.#jobs.ended()
  }

  /** As `pending`, for some networks. Errors: those of `beforeAttach`. */
  async awaitTables(ids: readonly string[]): Promise<void> {
    const failure = await this.#jobs.ended(ids)
    if (failure) throw failure.error
    for (const id of ids) if (this.#undecided.has(id)) throw undecided(this.#o.catalog.nameOf("networks", id))
  }

  /**
   * Call before a reconcile creates networks, as after a reboot. Returns false while `pendingPreparation` is not null: the
   * gate would drop the allowed packets of a port.
   */
  prepare(ids: Iterable<string>): boolean {
    const { catalog, kernel, programmed } = this.#o
    for (const id of ids) {
      if (!catalog.networks.get(id)?.closed || programmed.networks.has(id)) continue
      if (tryOr(true, () => kernel.identify(hiddenNamespace(id)) !== null)) continue
      this.#prepared.add(id)
      this.check(id)
    }
    if (this.pendingPreparation) return false
    this.#prepared.clear()
    return true
  }

  /** Resolves when the first writes that `prepare` has begun have ended; null if they have. Never rejects. */
  get pendingPreparation(): Promise<unknown> | null {
    const ids = [...this.#prepared].filter((id) => this.#repairing.has(id))
    return ids.length > 0 ? this.#jobs.ended(ids) : null
  }

  #isLocal(id: string): boolean {
    return this.#o.programmed.networks.has(id) || this.#prepared.has(id)
  }

  close(): void {
    this.#jobs.close()
  }

  /**
   * Writes what the batch has changed. Returns the namespaces that need a reconcile instead: those of networks that have
   * been closed or opened, or have begun or ended to record. Never throws.
   */
  applyBatch(batch: ChangeBatch): NamespacePath[] {
    const { programmed, catalog } = this.#o
    for (const id of this.#undecided) if (!programmed.networks.has(id)) this.#undecided.delete(id)
    // Rules that go with an opening would end connections before the gate is removed.
    const isOpened = (id: string) => catalog.networks.has(id) && !catalog.networks.get(id)!.closed
    const opened = this.#written.keys().filter((id) => this.writtenRules(id) !== null && isOpened(id))
    const abandoned = [...this.#jobs.cancelOutdated(), ...opened]
    for (const id of abandoned) this.#written.delete(id)
    for (const [id, { rules }] of this.#written) {
      if (!this.#isLocal(id)) this.#written.delete(id)
      else if (rules && catalog.networks.has(id) && !this.#jobs.has(id)) this.#change(id, rules, batch)
    }
    const isNetwork = ({ type, id }: Change) => type === "network" && programmed.networks.has(id)
    const ids = batch.snapshot ? [...programmed.networks.keys()] : batch.changes.filter(isNetwork).map(({ id }) => id)
    const hadNone = (id: string) =>
      !this.#written.has(id) && !abandoned.includes(id) && !recordsFlows(catalog.networks.get(id)!)
    return ids.filter((id) => catalog.networks.has(id) && !this.#isWritten(id) && !hadNone(id)).map(hiddenNamespace)
  }

  #change(id: string, rules: NetworkRules, batch: Pick<ChangeBatch, "snapshot" | "changes">): void {
    this.#jobs.start(id, this.#writeChange(id, rules, batch))
    if (!this.#written.has(id)) this.check(id)
  }

  *#writeChange(id: string, rules: NetworkRules, batch: Pick<ChangeBatch, "snapshot" | "changes">): Steps<void> {
    const added = batch.changes.flatMap(({ type, value }) => (type === "rule" && value?.networkId === id ? value : []))
    const hasPaused = yield* this.#parseInSlices(batch.snapshot ? [...this.#o.catalog.rulesOf(id)] : added)
    const { change, released } = rules.apply(hasPaused ? EVERYTHING : batch)
    // The next owner of an address must pass the bridge once, whose record of flows outlasts the daemon.
    const mustForget = released.length > 0 || change?.isNarrower === true
    try {
      const write = () => (change ? this.#o.kernel.filter.change(hiddenNamespace(id), change) : atOnce(() => {}))
      if (change || mustForget) yield* this.#o.shortcuts.duringRulesWrite(id, rules.groups, mustForget, write)
    } catch {
      // Another program may have changed the table. Any other cause fails the repair too, and is reported there.
      this.#written.delete(id)
    }
    this.released.add(id, released)
  }

  /** Catches up with the batches and the checks that came during the job. */
  #jobEnded(id: string, failure: Failure | null): void {
    const { catalog, repairs, onFailed, isAdditiveOnly } = this.#o
    const isCheckDue = this.#postponed.delete(id)
    this.#failures.delete(id)
    if (!this.#isLocal(id) || !catalog.networks.has(id)) return void this.#written.delete(id)
    if (failure) {
      this.#failures.set(id, failure)
      this.#written.delete(id)
      repairs.failed(stepOf(id), failure.error)
      return onFailed()
    }
    repairs.succeeded(stepOf(id))
    if (this.#undecided.has(id) && isAdditiveOnly()) return
    const rules = this.#written.get(id)?.rules
    if (rules) this.#change(id, rules, EVERYTHING)
    // Endpoints may have come and gone unseen.
    if (rules) this.released.addUnused(id)
    if (isCheckDue || !this.#isWritten(id)) this.check(id)
    // It has waited for the rules. The scrub tries again.
    if (!this.#jobs.has(id)) tryOr(undefined, () => this.#o.shortcuts.check(id))
  }

  #isWritten(id: string): boolean {
    const network = this.#o.catalog.networks.get(id)!
    return this.#written.get(id)?.tables.join() === fixedTablesOf(network).join()
  }

  /**
   * Runs `attach` when the endpoints' networks have their tables, for which it creates their namespaces. A network with many
   * rules has only its gate then: call `awaitTables`. Errors: bridge_filter_missing, rules_refused.
   */
  beforeAttach(endpoints: readonly EndpointRecord[], attach: () => void): void {
    const { catalog, kernel, programmed, repairs } = this.#o
    const created: NamespacePath[] = []
    try {
      for (const id of new Set(endpoints.map(({ networkId }) => networkId))) {
        if (!programmed.networks.has(id)) this.#written.delete(id)
        if (!recordsFlows(catalog.networks.get(id) ?? {}) || this.#isWritten(id)) continue
        if (kernel.identify(hiddenNamespace(id)) === null) created.push(hiddenNamespace(id))
        const wasUndecided = this.#undecided.has(id)
        repairs.unreported(() => this.#repair(id))
        const isUndecided = this.#undecided.has(id) || (wasUndecided && this.#jobs.has(id))
        if (isUndecided) throw undecided(catalog.nameOf("networks", id))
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
   * gate: it must get no port then. One that is being closed counts as open. A failure is kept in `repairs`.
   */
  check(id: string): boolean {
    const { catalog, kernel, repairs, onFailed } = this.#o
    const network = catalog.networks.get(id)
    if (!network || (!recordsFlows(network) && this.#isWritten(id))) return true
    const hadProblems = repairs.problems.length > 0
    repairs.attempt(stepOf(id), () => {
      this.#repair(id)
      if (this.#failures.has(id)) throw this.#failures.get(id)!.error
    })
    if (!hadProblems && repairs.problems.length > 0) onFailed()
    const hasGate = () => kernel.filter.fixedDifference(hiddenNamespace(id), "gate")?.length === 0
    return !network.closed || tryOr(false, () => hasGate() || this.#isClosing(id))
  }

  /** Call before `rows`, which then reads no rules if they are right. */
  async compare(id: string): Promise<void> {
    await this.#jobs.ended([id])
    const rules = this.#written.get(id)?.rules
    if (rules && !this.#jobs.has(id)) tryOr(undefined, () => this.#jobs.start(id, this.#rulesRow(id, rules)))
    await this.#jobs.ended([id])
  }

  /** The rules that the kernel has; null for an open network, and while that is unknown. */
  writtenRules(id: string): RulesState["groups"] | null {
    return this.#written.get(id)?.rules?.groups ?? null
  }

  /** For `network inspect --kernel`. */
  rows(id: string): KernelRow[] {
    const network = this.#o.catalog.networks.get(id)
    const rules = network?.closed ? [runBlocking(this.#rulesRow(id, this.#rulesOf(id)))] : []
    return [...(network ? fixedTablesOf(network) : []).map((table) => this.#fixedRow(id, table)), ...rules]
  }

  #repair(id: string): void {
    const { catalog, kernel } = this.#o
    const netns = hiddenNamespace(id)
    if (kernel.identify(netns) === null) this.#jobs.cancel(id)
    try {
      if (this.#jobs.has(id)) this.#postponed.add(id)
      else this.#jobs.start(id, this.#repairJob(id))
    } finally {
      if (!this.#jobs.has(id)) this.#failures.delete(id)
    }
    if (!this.#jobs.has(id) || !catalog.networks.get(id)!.closed || this.#isClosing(id)) return
    // The gate does not wait for the rules: it is back at once, and a new bridge can have its ports.
    runBlocking(
      this.#repairFixed(id, "gate", true, {
        isDrift: this.#isWritten(id),
        mayBeOlder: false,
        rules: this.#written.get(id)?.rules ?? null,
      }),
    )
  }

  /** True while the rules of a network that is open in this kernel are being written. */
  #isClosing(id: string): boolean {
    if (!this.#jobs.has(id) || this.#isWritten(id)) return false
    return Boolean(this.#o.kernel.observeNetwork(hiddenNamespace(id), "without-ports")?.bridge)
  }

  *#repairJob(id: string): Steps<void> {
    if (!this.#isWritten(id)) this.#repairing.add(id)
    try {
      yield* this.#repairNetwork(id)
    } finally {
      this.#repairing.delete(id)
    }
  }

  *#repairNetwork(id: string): Steps<void> {
    const { catalog, kernel, repairs, isAdditiveOnly } = this.#o
    const netns = hiddenNamespace(id)
    const network = catalog.networks.get(id)!
    const wasWritten = this.#isWritten(id)
    const known = this.#written.get(id)?.rules
    if (!wasWritten) this.#written.delete(id)
    this.#undecided.delete(id)
    const exists = kernel.identify(netns) !== null
    if (!exists && recordsFlows(network)) repairs.apply(addNamespace({ netns, networkId: id }), { network: null })
    const mayBeOlder = isAdditiveOnly()
    const rules = network.closed ? (known ?? (yield* this.#resolveRules(id))) : null
    const wanted = { tables: fixedTablesOf(network), rules }
    try {
      if (exists || recordsFlows(network))
        yield* this.#repairTables(id, wanted, { isDrift: wasWritten && exists, mayBeOlder, rules })
    } catch (error) {
      this.#written.delete(id)
      throw error
    }
    if (this.#undecided.has(id)) this.#written.delete(id)
    else this.#written.set(id, wanted)
    if (wanted.rules && exists && !wasWritten) this.released.addUnused(id)
  }

  *#resolveRules(id: string): Steps<NetworkRules> {
    yield* this.#parseInSlices([...this.#o.catalog.rulesOf(id)])
    return new NetworkRules(this.#o.catalog, id)
  }

  /** Returns true if it has paused, so that the catalog may have changed. */
  *#parseInSlices(records: readonly RuleRecord[]): Steps<boolean> {
    let [ports, hasPaused] = [0, false]
    for (const record of records) {
      if (hasParsedPorts(record)) continue
      ports += parsedPorts(record).length + 1
      if (ports < PORTS_PER_SLICE) continue
      yield* slowCall({ blocking() {}, background: () => sleep(this.#o.clock, 0) })
      ;[ports, hasPaused] = [0, true]
    }
    return hasPaused
  }

  /** The gate comes after the rules and goes before them, so that no allowed packet is lost. It also comes if they fail. */
  *#repairTables(id: string, { tables, rules }: Written, cause: Cause): Steps<void> {
    const { kernel } = this.#o
    const netns = hiddenNamespace(id)
    let failure: Failure | null = null
    try {
      if (tables.length > 0) kernel.balancer.requireBridgeFilter()
      if (rules) {
        const row = yield* this.#rulesRow(id, rules)
        if (row.state !== "ok") this.#repairing.add(id)
        yield* this.#repairTable(id, RULES_TABLE, row, cause, () => kernel.filter.write(netns, rules.state))
        if (!cause.isDrift) this.#filterBridge(netns)
      }
    } catch (error) {
      // Not `finally`, which would also run when the job is cancelled.
      failure = { error }
    }
    for (const table of FIXED_TABLES) yield* this.#repairFixed(id, table, tables.includes(table), cause)
    if (failure) throw failure.error
    if (rules) return
    const found = tableRow(RULES_TABLE, yield* kernel.filter.difference(netns, NO_RULES, false))
    yield* this.#repairTable(id, RULES_TABLE, unwanted(found), cause, () => kernel.filter.write(netns, null))
  }

  #repairFixed(id: string, table: FixedTable, isWanted: boolean, cause: Cause): Steps<void> {
    const found = this.#fixedRow(id, table)
    const write = () => atOnce(() => this.#o.kernel.filter.writeFixed(hiddenNamespace(id), table, isWanted))
    return this.#repairTable(id, FIXED_TABLE_NAMES[table], isWanted ? found : unwanted(found), cause, write)
  }

  *#repairTable(id: string, table: string, row: KernelRow, cause: Cause, write: () => Steps<void>): Steps<void> {
    if (row.state === "ok") return
    // An older catalog would bring back removed rules, or open the network.
    if (row.state !== "missing" && !cause.isDrift && cause.mayBeOlder) return void this.#undecided.add(id)
    // The shortcut may have learned from a table that was wrong.
    yield* cause.rules ? this.#o.shortcuts.duringRulesWrite(id, cause.rules.groups, true, write) : write()
    const object = `nf_tables table ${table} in ${hiddenNamespace(id)}`
    const findings = [{ object, expected: row.expected ?? "nothing", found: row.found ?? "nothing" }]
    if (cause.isDrift) this.#o.repairs.record({ findings, plan: `nft -f: ${object}\n` })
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

  *#rulesRow(id: string, rules: NetworkRules): Steps<KernelRow> {
    const isKnown = this.#written.get(id)?.rules === rules
    const difference = yield* this.#o.kernel.filter.difference(hiddenNamespace(id), () => rules.state, isKnown)
    return tableRow(RULES_TABLE, difference, `${rules.size} rule${rules.size === 1 ? "" : "s"}`)
  }

  #fixedRow(id: string, table: FixedTable): KernelRow {
    return tableRow(FIXED_TABLE_NAMES[table], this.#o.kernel.filter.fixedDifference(hiddenNamespace(id), table))
  }
}

const NO_RULES = () => ({ families: [], groups: [], addresses: [] })

function stepOf(id: string): string {
  return `rules of network ${id.slice(0, 10)}`
}

/** The row of a table that must not exist. */
function unwanted(row: KernelRow): KernelRow {
  return { ...row, state: row.state === "missing" ? "ok" : "foreign", expected: null }
}

function undecided(network: string): OvlError {
  const message = `network ${network}: the kernel's rules differ from the saved copy of the cluster state, and no server has answered`
  return new OvlError("rules_refused", message, { kind: "unavailable", hint: "check `ovl status`" })
}
