/**
 * After a node has been limited to fewer tenants, erases its data of the other tenants, and retries until that has
 * succeeded. The networks of container runtimes are not erased here, because they end with their records anyway.
 */
import { messageOf } from "../../base/errors.ts"
import { Job, type JobResult } from "../../base/job.ts"
import { dataDisk } from "../../linux/files/disk-thread.ts"
import type { ChangeBatch } from "../../model/cluster-state.ts"
import type { AgentContext, Component, Components } from "../components.ts"
import { newProblem, type Problem } from "../../model/problem.ts"

const RETRY_MS = 10_000

export interface ForeignRecordsOptions
  extends Pick<AgentContext, "nodeId" | "clusterState" | "events" | "clock" | "log"> {
  /**
   * Resolves at the first synchronisation. Until then the cluster state may lack networks of the node's own tenants.
   */
  synced: Promise<void>
  components: Pick<Components, "erasers">
}

export class ForeignRecords implements Component {
  readonly #erasing: Job
  /**
   * The tenants to which this node was limited at the last snapshot; undefined without a limit. It is also undefined at
   * the start, so that an erasure that the last daemon may not have finished is repeated.
   */
  #tenants: string[] | undefined
  #failure: string | null = null

  constructor(private readonly deps: ForeignRecordsOptions) {
    this.#erasing = new Job(() => this.#erase(), { retry: { clock: deps.clock, ms: RETRY_MS } })
  }

  /** Erases the data of other tenants. Resolves with the reason if something is left, else with null. */
  async erase(): Promise<string | null> {
    await this.#erasing.run()
    return this.#erasing.isClosed ? "its daemon is stopping" : this.#failure
  }

  /** Starts an erasure if this node has lost a tenant. A change of the node's access always arrives as a snapshot. */
  applyBatch({ snapshot }: ChangeBatch): void {
    if (!snapshot) return
    const before = this.#tenants
    const tenants = this.#ownTenants()
    this.#tenants = tenants
    if (tenants && !before?.every((each) => tenants.includes(each))) void this.erase()
  }

  problems(): Problem[] {
    if (this.#failure === null) return []
    const message = `this node may still have records or workloads of other tenants: ${this.#failure}`
    const hint = "repair the disk of the data directory; the daemon tries again by itself"
    return [newProblem("records_not_erased", { message, hint })]
  }

  close(): void {
    this.#erasing.close()
  }

  #ownTenants(): string[] | undefined {
    return this.deps.clusterState.nodes.get(this.deps.nodeId)?.tenants
  }

  async #erase(): Promise<JobResult> {
    const { synced, components, events, log } = this.deps
    await synced
    if (this.#erasing.isClosed) return "done"
    const results = this.#ownTenants() ? await Promise.allSettled(components.erasers().map(eraseOnDisk)) : []
    const tenants = this.#ownTenants()
    // Also forget the `repaired` events without a tenant, because they may name kernel objects of any tenant.
    if (tenants) events.forget(({ type, tenant }) => (tenant ? !tenants.includes(tenant) : type === "repaired"))
    const failed = results.find((each) => each.status === "rejected")
    const why = failed ? messageOf(failed.reason) : null
    if (why !== null && this.#failure === null) log.error("cannot erase the records of other tenants", { why })
    this.#failure = why
    return why === null ? "done" : "again"
  }
}

async function eraseOnDisk(erase: () => unknown): Promise<void> {
  await erase()
  await dataDisk.commit()
}
