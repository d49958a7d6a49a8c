/** What is registered on this node, as Consul's agent has it. Runs the checks, and stores each change of a status. */
import { waitAtMost } from "../../base/clock.ts"
import { OvlError } from "../../base/errors.ts"
import { gauge, type Measure } from "../../base/measures.ts"
import type { ChangeBatch } from "../../model/catalog.ts"
import { requireFeature } from "../../model/features.ts"
import type { Problem } from "../../model/node.ts"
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
import { DEFAULT_TENANT, mayServe } from "../../model/tenant.ts"
import type { AgentContext, Component } from "../components.ts"
import { EntriesWriter, type EntriesWriterOptions } from "./entries-writer.ts"
import { RunningCheck, type RunningCheckOptions } from "./running-check.ts"

/** An update of a TTL check waits so long for the commit of its new status. It succeeds without one too. */
const STATUS_COMMIT_WAIT_MS = 2_000

export interface LocalRegistryOptions
  extends Pick<AgentContext, "catalog">,
    Omit<EntriesWriterOptions, "addPending" | "onChange">,
    Pick<RunningCheckOptions, "checker"> {
  probe?: RunningCheckOptions["probe"]
  /** False if the node is known to have had none when its daemon stopped. Reads then need no server. */
  mayHaveEntries: boolean
  /** Called when `hasEntries` may have changed. */
  onStored?(): void
}

/** The node's entries, with the latest status and output of each check. */
export interface Registered extends Pick<EntriesReader, "instance"> {
  instances(): ServiceDefinition[]
  /** Without `serviceId`: all. With "": those of the node itself. */
  checks(serviceId?: string): CheckFields[]
}

/** Loaded with the first probe: it needs TLS and streams. */
const probe: RunningCheckOptions["probe"] = async (target, signal) =>
  (await import("../checks/registered-probes.ts")).probeRegistered(target, signal)

/** Errors of all methods: those of the cluster, while the stored entries have not been read or a change is stored. */
export class LocalRegistry implements Component {
  readonly #o: LocalRegistryOptions
  readonly #writer: EntriesWriter
  readonly #checkOptions: RunningCheckOptions
  readonly #running = new Map<string, RunningCheck>()
  /** Checks whose status may not be the stored one, or that are overdue. */
  readonly #pending = new Set<string>()

  constructor(options: LocalRegistryOptions) {
    this.#o = options
    this.#writer = new EntriesWriter({
      ...options,
      addPending: (draft) => this.#addPending(draft),
      onChange: (change) => this.#follow(change),
    })
    const onChange = (id: string) => {
      this.#pending.add(id)
      this.#writer.wake()
    }
    this.#checkOptions = { probe, ...options, onChange }
  }

  /** Undefined until the stored entries are read. */
  get hasEntries(): boolean | undefined {
    return this.#writer.isLoaded ? !this.#writer.entries.isEmpty : undefined
  }

  get counts(): Counts & { ttls: number } {
    const { counts, checks } = this.#writer.entries
    return { ...counts, ttls: checks.values().reduce((sum, spec) => sum + Number(spec?.check.Type === "ttl"), 0) }
  }

  async read(): Promise<Registered> {
    const entries = this.#o.mayHaveEntries ? await this.#loaded() : this.#writer.entries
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

  /** A check that exists keeps its status. With `replacesChecks`, the other checks of the instance are removed. */
  async register(service: ServiceDefinition | null, checks: CheckSpec[], replacesChecks = false): Promise<void> {
    requireFeature(this.#o.catalog, "registry", "the service registry")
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

  /** Errors: `registration_not_found`; `registration_invalid` for a check without a TTL. */
  async update(id: string, status: CheckStatus, output: string): Promise<void> {
    const spec = (await this.#loaded()).check(id)
    if (!spec) throw notRegistered("check", id)
    if (spec.run.ttlMs === undefined)
      throw new OvlError("registration_invalid", `check ${JSON.stringify(id)} is not a TTL check`)
    this.#running.get(id)!.renew(status, output)
    if (!this.#pending.has(id) || this.#writer.failure) return
    const stored = this.#writer.write((draft) => this.#addStatus(draft, id)).catch(() => {})
    await waitAtMost(this.#o.clock, STATUS_COMMIT_WAIT_MS, stored)
  }

  catalogSynced(): void {
    this.#writer.wake()
  }

  applyBatch({ snapshot }: ChangeBatch): void {
    if (!snapshot || !this.#writer.isLoaded) return
    // The registry belongs to that tenant: narrowing has removed this node's entries.
    if (mayServe(this.#o.catalog.nodes.get(this.#o.nodeId) ?? {}, DEFAULT_TENANT)) this.#writer.verify()
    else this.#writer.reload()
  }

  problems(): Problem[] {
    const { failure } = this.#writer
    if (!failure || this.#pending.size === 0) return []
    const message = `the status of ${this.#pending.size} registered checks is not stored: ${failure.message}`
    return [{ code: "check_status_unstored", level: "warning", message, hint: failure.hint || "ovl keeps trying" }]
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
    const [spec, running] = [draft.check(id), this.#running.get(id)]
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
        if (before?.isOverdue) this.#o.log.info("check was critical for too long, deregistered", { check: id })
        before?.close()
        this.#running.delete(id)
      }
      // Its status may have changed during the call.
      this.#pending.delete(id)
      if (spec && !this.#isStored(id)) this.#checkOptions.onChange(id)
    }
    this.#o.onStored?.()
  }
}
