/** What is registered on this node, as Consul's agent has it. Runs the checks, and stores each change of a status. */
import { waitAtMost } from "../../base/clock.ts"
import { OvlError } from "../../base/errors.ts"
import { gauge, type Measure } from "../../base/measures.ts"
import type { ChangeBatch } from "../../model/cluster-state.ts"
import {
  type Counts,
  type Entries,
  type EntriesChange,
  type EntriesReader,
  notRegistered,
} from "../../cluster/registry/entries.ts"
import {
  CHECK_STATUSES,
  type CheckFields,
  type CheckSpec,
  type CheckStatus,
  type ServiceDefinition,
} from "../../model/registry/records.ts"
import { DEFAULT_TENANT, mayServe } from "../../model/tenants/tenant.ts"
import type { AgentContext, Component } from "../components.ts"
import { EntriesWriter, type EntriesWriterOptions } from "./entries-writer.ts"
import type { LocalDrops } from "../observations/local-drops.ts"
import { RunningCheck, type RunningCheckOptions } from "./running-check.ts"
import { newProblem, type Problem } from "../../model/problem.ts"

/** An update of a TTL check waits at most this long for its new status to be committed, and succeeds in any case. */
const STATUS_COMMIT_WAIT_MS = 2_000

export interface LocalRegistryOptions
  extends Pick<AgentContext, "clusterState">,
    Omit<EntriesWriterOptions, "addPending" | "onChange">,
    Pick<RunningCheckOptions, "checker"> {
  probe?: RunningCheckOptions["probe"]
  drops?: LocalDrops
  /** False if the node is known to have had no registrations when its daemon stopped. Reads then need no server. */
  mayHaveEntries: boolean
  /** Called when `hasEntries` may have changed. */
  onStored(): void
}

/** The node's entries, with the latest status and output of each check. */
export interface Registered extends Pick<EntriesReader, "instance"> {
  instances(): ServiceDefinition[]
  /**
   * Returns the checks of one instance, all checks if `serviceId` is left out, or the node's own checks if it is "".
   */
  checks(serviceId?: string): CheckFields[]
}

/** Returns the function that runs a probe. Its module is loaded on first use, because it imports TLS and streams. */
function probeWith(drops: LocalDrops | undefined): RunningCheckOptions["probe"] {
  return async (target, signal) =>
    (await import("../checks/registered-probes.ts")).probeRegistered(target, signal, drops)
}

/**
 * The services and checks registered on this node. Any method can throw the cluster's errors, while it reads the stored
 * entries for the first time or stores a change.
 */
export class LocalRegistry implements Component {
  readonly #writer: EntriesWriter
  readonly #checkOptions: RunningCheckOptions
  readonly #running = new Map<string, RunningCheck>()
  /**
   * The ids of the checks whose status may differ from the stored status, or whose instance is due for deregistration.
   */
  readonly #pending = new Set<string>()

  constructor(private readonly deps: LocalRegistryOptions) {
    this.#writer = new EntriesWriter({
      ...deps,
      addPending: (draft) => this.#addPending(draft),
      onChange: (change) => this.#follow(change),
    })
    const onChange = (id: string) => {
      this.#pending.add(id)
      this.#writer.wake()
    }
    this.#checkOptions = { probe: probeWith(deps.drops), ...deps, onChange }
  }

  /** Whether anything is registered on this node. Undefined until the stored entries are read. */
  get hasEntries(): boolean | undefined {
    return this.#writer.isLoaded ? !this.#writer.entries.isEmpty : undefined
  }

  get counts(): Counts & { ttls: number } {
    const { counts, checks } = this.#writer.entries
    return { ...counts, ttls: checks.values().reduce((sum, spec) => sum + Number(spec?.check.Type === "ttl"), 0) }
  }

  async read(): Promise<Registered> {
    const entries = this.deps.mayHaveEntries ? await this.#loaded() : this.#writer.entries
    const latest = (id: string): CheckFields => {
      const { status, output } = this.#running.get(id)!
      return { ...entries.check(id)!.check, Status: status, Output: output }
    }
    return {
      instance: (id) => entries.instance(id),
      instances: () => [...entries.instances.values()].filter((service) => service !== null),
      checks: (id) => (id === undefined ? [...entries.checks.keys()] : entries.checkIdsOf(id)).map(latest),
    }
  }

  /**
   * Registers an instance and checks. A check that exists keeps its status. If `replacesChecks` is set, the instance's
   * other checks are removed.
   */
  async register(service: ServiceDefinition | null, checks: CheckSpec[], replacesChecks = false): Promise<void> {
    const ids = checks.map(({ check }) => check.CheckID)
    await this.#writer.write((draft) => {
      if (service) draft.putInstance(service)
      if (service && replacesChecks)
        for (const id of draft.checkIdsOf(service.ID)) if (!ids.includes(id)) draft.removeCheck(id)
      for (const { check, run } of checks) {
        const { Status, Output } = draft.check(check.CheckID)?.check ?? check
        draft.putCheck({ check: { ...check, Status, Output }, run })
      }
    })
    for (const id of ids) this.#running.get(id)?.renew()
  }

  deregisterService(id: string): Promise<void> {
    return this.#writer.write((draft) => draft.removeInstance(id))
  }

  deregisterCheck(id: string): Promise<void> {
    return this.#writer.write((draft) => draft.removeCheck(id))
  }

  /**
   * Sets the status of a TTL check and restarts its TTL. Errors: `registration_not_found`; `registration_invalid` for a
   * check without a TTL.
   */
  async update(id: string, status: CheckStatus, output: string): Promise<void> {
    const spec = (await this.#loaded()).check(id)
    if (!spec) throw notRegistered("check", id)
    if (spec.run.ttlMs === undefined)
      throw new OvlError("registration_invalid", `check ${JSON.stringify(id)} is not a TTL check`)
    this.#running.get(id)!.renew(status, output)
    if (!this.#pending.has(id) || this.#writer.failure) return
    const stored = this.#writer.write((draft) => this.#addStatus(draft, id)).catch(() => {})
    await waitAtMost(this.deps.clock, STATUS_COMMIT_WAIT_MS, stored)
  }

  clusterStateSynced(): void {
    this.#writer.wake()
  }

  applyBatch({ snapshot }: ChangeBatch): void {
    if (!snapshot || !this.#writer.isLoaded) return
    // The registry belongs to the default tenant. If this node was limited to other tenants, its stored entries were
    // removed and must not be written back.
    if (mayServe(this.deps.clusterState.nodes.get(this.deps.nodeId) ?? {}, DEFAULT_TENANT)) this.#writer.verify()
    else this.#writer.reload()
  }

  problems(): Problem[] {
    const { failure } = this.#writer
    if (!failure || this.#pending.size === 0) return []
    const message = `the status of ${this.#pending.size} registered checks is not stored: ${failure.message}`
    return [newProblem("check_status_unstored", { message, hint: failure.hint || "ovl keeps trying" })]
  }

  measures(): Measure[] {
    const counts = { passing: 0, warning: 0, critical: 0 }
    for (const { status } of this.#running.values()) counts[status]++
    const values = CHECK_STATUSES.map((status) => [{ status }, counts[status]] as const)
    return [
      gauge("ovl_registry_instances", "Service instances that are registered on this node.", this.counts.instances),
      { name: "ovl_registry_checks", type: "gauge", help: "Checks that are registered on this node.", values },
      gauge("ovl_registry_unstored_checks", "Registered checks whose status is not stored yet.", this.#pending.size),
    ]
  }

  close(): void {
    this.#writer.close()
    for (const check of this.#running.values()) check.close()
  }

  async #loaded(): Promise<Entries> {
    const writer = this.#writer
    try {
      if (!writer.isReadable) await writer.write(() => {})
    } catch (error) {
      if (!writer.isReadable) throw error
    }
    return writer.entries
  }

  #addPending(draft: Entries): void {
    for (const id of this.#pending) {
      if (draft.isFull) return
      if (this.#isStored(id)) this.#pending.delete(id)
      else this.#addStatus(draft, id)
    }
  }

  #isStored(id: string): boolean {
    const { check } = this.#writer.entries.check(id)!
    const { status, isOverdue } = this.#running.get(id)!
    return check.Status === status && !(isOverdue && check.ServiceID !== "")
  }

  #addStatus(draft: Entries, id: string): void {
    const spec = draft.check(id)
    const running = this.#running.get(id)
    if (!spec || !running) return
    const { check, run } = spec
    if (running.isOverdue && check.ServiceID !== "") draft.removeInstance(check.ServiceID)
    else if (check.Status !== running.status)
      draft.putCheck({ check: { ...check, Status: running.status, Output: running.output }, run })
  }

  #follow({ checks }: EntriesChange): void {
    for (const [id, spec] of checks) {
      const before = this.#running.get(id)
      if (spec) {
        if (!before) this.#running.set(id, new RunningCheck(spec, this.#checkOptions))
        this.#running.get(id)!.configure(spec)
      } else {
        if (before?.isOverdue) this.deps.log.info("check was critical for too long, deregistered", { check: id })
        before?.close()
        this.#running.delete(id)
      }
      // Compare the check with the store again: its status may have changed during the write.
      this.#pending.delete(id)
      if (spec && !this.#isStored(id)) this.#checkOptions.onChange(id)
    }
    this.deps.onStored()
  }
}
