/**
 * Erases what a narrowed node has of other tenants beside its catalog. Flows, reserved addresses and the networks of
 * container runtimes end with their networks anyway.
 */
import { messageOf } from "../../base/errors.ts"
import type { ChangeBatch } from "../../model/catalog.ts"
import type { TakenEndpoints } from "../endpoints/taken-endpoints.ts"
import type { AgentContext, Component } from "../components.ts"
import type { UnreportedEndpoints } from "./unreported-endpoints.ts"

export interface ForeignRecordsOptions extends Pick<AgentContext, "nodeId" | "catalog" | "events" | "log"> {
  unreported: Pick<UnreportedEndpoints, "save">
  taken: Pick<TakenEndpoints, "forgetRemovedNetworks">
  /** Resolves when this node's copy of the catalog is on disk. */
  saveCatalog: () => Promise<void>
  /** Resolves when the workloads of other tenants are removed. */
  workloadsRemoved: () => Promise<void>
}

export class ForeignRecords implements Component {
  /** The node acknowledges no revision until this has resolved. Never rejects. */
  erasing: Promise<void> | null = null
  readonly #o: ForeignRecordsOptions
  /** At the last snapshot. Undefined at the start too, since the last daemon may not have finished. */
  #tenants: string[] | undefined

  constructor(options: ForeignRecordsOptions) {
    this.#o = options
  }

  /** A change of the access comes as a snapshot. */
  applyBatch({ snapshot }: ChangeBatch): void {
    if (!snapshot) return
    const { catalog, nodeId, log } = this.#o
    const [before, tenants] = [this.#tenants, catalog.nodes.get(nodeId)?.tenants]
    this.#tenants = tenants
    if (!tenants || before?.every((each) => tenants.includes(each))) return
    const erasing = this.#erase(tenants)
      .catch((error) => log.error("cannot erase the records of other tenants", { why: messageOf(error) }))
      .finally(() => {
        if (this.erasing === erasing) this.erasing = null
      })
    this.erasing = erasing
  }

  async #erase(tenants: readonly string[]): Promise<void> {
    const { unreported, taken, events, saveCatalog, workloadsRemoved } = this.#o
    unreported.save()
    taken.forgetRemovedNetworks()
    await Promise.all([saveCatalog(), workloadsRemoved()])
    // A repair names the kernel objects of any tenant.
    events.forget(({ type, tenant }) => (tenant === undefined ? type === "repaired" : !tenants.includes(tenant)))
  }
}
