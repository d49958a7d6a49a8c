/**
 * Erases what a narrowed node has of other tenants, and tries again until that has succeeded. The networks of container
 * runtimes end with their records anyway.
 */
import { messageOf } from "../../base/errors.ts"
import { Job, type JobResult } from "../../base/job.ts"
import type { ChangeBatch } from "../../model/catalog.ts"
import type { Problem } from "../../model/node.ts"
import type { AgentContext, Component } from "../components.ts"

const RETRY_MS = 10_000

export interface ForeignRecordsOptions extends Pick<AgentContext, "nodeId" | "catalog" | "events" | "clock" | "log"> {
  /** Until then the catalog may lack networks of the node's own tenants. */
  synced: Promise<void>
  /** Each removes from one place what the catalog no longer has, or throws. */
  erasers: readonly (() => void | Promise<void>)[]
}

export class ForeignRecords implements Component {
  readonly #o: ForeignRecordsOptions
  readonly #erasing: Job
  /** At the last snapshot. Undefined at the start too, since the last daemon may not have finished. */
  #tenants: string[] | undefined
  #failure: string | null = null

  constructor(options: ForeignRecordsOptions) {
    this.#o = options
    this.#erasing = new Job(options.clock, RETRY_MS, () => this.#erase())
  }

  /** Resolves with the reason if something is left, else with null. */
  async erase(): Promise<string | null> {
    await this.#erasing.run()
    return this.#erasing.isClosed ? "its daemon is stopping" : this.#failure
  }

  /** A change of the access comes as a snapshot. */
  applyBatch({ snapshot }: ChangeBatch): void {
    if (!snapshot) return
    const [before, tenants] = [this.#tenants, this.#ownTenants()]
    this.#tenants = tenants
    if (tenants && !before?.every((each) => tenants.includes(each))) void this.erase()
  }

  problems(): Problem[] {
    if (this.#failure === null) return []
    const message = `this node may still have records or workloads of other tenants: ${this.#failure}`
    const hint = "repair the disk of the data directory; the daemon tries again by itself"
    return [{ code: "records_not_erased", level: "warning", message, hint }]
  }

  close(): void {
    this.#erasing.close()
  }

  #ownTenants(): string[] | undefined {
    return this.#o.catalog.nodes.get(this.#o.nodeId)?.tenants
  }

  async #erase(): Promise<JobResult> {
    const { synced, erasers, events, log } = this.#o
    await synced
    if (this.#erasing.isClosed) return "done"
    const results = this.#ownTenants() ? await Promise.allSettled(erasers.map(async (erase) => erase())) : []
    const tenants = this.#ownTenants()
    // A repair names the kernel objects of any tenant.
    if (tenants) events.forget(({ type, tenant }) => (tenant ? !tenants.includes(tenant) : type === "repaired"))
    const failed = results.find((each) => each.status === "rejected")
    const why = failed ? messageOf(failed.reason) : null
    if (why !== null && this.#failure === null) log.error("cannot erase the records of other tenants", { why })
    this.#failure = why
    return why === null ? "done" : "again"
  }
}
