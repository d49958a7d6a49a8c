/** Implements the calls that change objects with a history, and the calls that read the history. */
import type { Author } from "../../model/history/change.ts"
import { applyFile } from "../apply/apply.ts"
import type { Cluster } from "../cluster.ts"
import type { ClusterContext } from "../context.ts"
import { removePart } from "../network-parts.ts"
import { createNetwork, restoreNetwork } from "../networks/creation.ts"
import { removeNetwork } from "../networks/removal.ts"
import { updateNetwork } from "../networks/update.ts"
import { addRoute } from "../routing/routes.ts"
import { addRule } from "../rules/rules.ts"
import { createService, removeService, updateService } from "../services/services.ts"
import { removeTenant } from "../tenants/removal.ts"
import type { GapDetector } from "./gaps.ts"
import { listHistory, undoOfCall } from "./listing.ts"
import { RECORDED_CALLS, type RecordedCall } from "./methods.ts"
import { exportAt } from "./past-file.ts"
import type { ChangingCall, HistoryRecorder } from "./recorder.ts"
import { addName } from "../dns/names.ts"

/**
 * The implementation of a call whose changes are recorded in the history. `undo` returns the command that undoes what
 * the call has committed so far.
 */
type Change<P, A> = (context: ClusterContext, params: Omit<P, "author">, undo: () => string | undefined) => Promise<A>

export function historyCalls(
  context: ClusterContext,
  recorder: HistoryRecorder,
  gaps: GapDetector,
): Pick<Cluster, RecordedCall | "listHistory" | "exportAt"> {
  function recorded<P extends { author?: Author | undefined }, A>(name: RecordedCall, change: Change<P, A>) {
    return (given: P) => {
      const { author = null, ...params } = given
      const call: ChangingCall = {
        command: "undo" in params ? "undo" : RECORDED_CALLS[name],
        author,
        changes: new Map(),
      }
      const transactions = context.transactions.committingBy((transaction) => recorder.commit(transaction, call))
      return change({ ...context, transactions }, params, () => undoOfCall(context, call))
    }
  }
  return {
    createNetwork: recorded("createNetwork", createNetwork),
    restoreNetwork: recorded("restoreNetwork", restoreNetwork),
    updateNetwork: recorded("updateNetwork", updateNetwork),
    removeNetwork: recorded("removeNetwork", async (own, request, undo) => {
      const answer = await removeNetwork(own, request)
      return { ...answer, undo: undo() }
    }),
    createService: recorded("createService", createService),
    updateService: recorded("updateService", updateService),
    removeService: recorded("removeService", removeService),
    addRule: recorded("addRule", addRule),
    removeRule: recorded("removeRule", (own, { id }) => removePart(own, "rules", id)),
    addRoute: recorded("addRoute", addRoute),
    removeRoute: recorded("removeRoute", (own, { id }) => removePart(own, "routes", id)),
    addName: recorded("addName", addName),
    removeName: recorded("removeName", (own, { id }) => removePart(own, "names", id)),
    applyFile: recorded("applyFile", applyFile),
    removeTenant: recorded("removeTenant", removeTenant),
    listHistory: (params) => listHistory(context, gaps, params),
    exportAt: (params) => exportAt(context, gaps, params),
  }
}
