/** Builds the warning and the error for a change that this node's disk has refused, and that a boot would undo. */
import { OvlError } from "../../base/errors.ts"
import { dataDirError } from "../host/identity.ts"
import type { ClusterStateCache } from "./cache.ts"
import { type Problem, problemFromError } from "../../model/problem.ts"

const HINT = "remove the cause; the daemon then saves the change"

export class UnsavedChanges {
  /** `cache` is null on a server that starts from its own store. */
  constructor(
    private readonly dataDir: string,
    private readonly cache: Pick<ClusterStateCache, "failure" | "keepsRemovedAccess"> | null,
  ) {}

  /** Returns a warning if the last write of the cluster state has failed. Call it after an attach that a boot repeats. */
  attachProblems(workload: string): Problem[] {
    if (!this.cache?.failure) return []
    return [
      problemFromError(
        this.#error(`the attach of ${workload} is not saved, so a boot without a server would lack it`),
        "warning",
      ),
    ]
  }

  /** Call it after a detach. Throws an error of the data directory if a boot would bring the endpoint back. */
  requireDetachSaved(workload: string): void {
    if (this.cache?.keepsRemovedAccess)
      throw this.#error(`${workload} is detached, but that is not saved, so a boot without a server would undo it`)
  }

  #error(what: string): OvlError {
    const { code, message } = dataDirError(this.dataDir, this.cache!.failure)
    return new OvlError(code === "disk_full" ? code : "data_read_only", `${what}: ${message}`, { hint: HINT })
  }
}
