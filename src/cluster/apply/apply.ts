/** Applies a file of networks, rules, routes and services in one transaction. */
import { asOvlError, OvlError } from "../../base/errors.ts"
import { sortedBy } from "../../base/sort.ts"
import { forEachInSlices } from "../../linux/slices.ts"
import type { Catalog } from "../../model/catalog.ts"
import { checkNamed, checkSize, requireFeatures, type Unlisted } from "../../model/file/apply.ts"
import { FilePlan, type Step } from "../../model/file/plan.ts"
import * as keys from "../../model/keys.ts"
import { tenantOf } from "../../model/tenant.ts"
import { transactionCommand } from "../../store/state/commands.ts"
import type { Operation, Transaction } from "../../store/store.ts"
import type { ClusterContext } from "../context.ts"
import { Draft } from "../draft.ts"
import { removeReservations } from "../endpoints/reservations.ts"
import { changeCount } from "../record-limits.ts"
import { readVersioned } from "../records.ts"
import type { Answer, Params } from "../rpc/methods.ts"
import { type Decision, networkLock, NETWORKS_LOCK, NODES_LOCK, RULES_LOCK, SERVICES_LOCK } from "../transactions.ts"
import {
  changesOf,
  concernedBy,
  droppedWarnings,
  expectedLosses,
  openedWarnings,
  unlistedOf,
  unlistedWarning,
  warningsOf,
} from "./outcome.ts"
import { stagesOf } from "./stages.ts"

/**
 * Errors: those of `FilePlan`, and of creating, changing and
 * removing each object; apply_too_large, origin_missing, nodes_too_old.
 */
export async function applyFile(context: ClusterContext, request: Params<"applyFile">): Promise<Answer<"applyFile">> {
  const current = () => context.catalog().of(tenantOf(request))
  checkSize(request)
  checkNamed(request)
  // An answer without a commit must be about the newest state too.
  await context.store.barrier()
  // These spare attaches a conflict. The comparisons cover a network that is created meanwhile.
  const networks = Object.keys(request.networks ?? {}).flatMap((name) => current().findNetwork(name) ?? [])
  const locks = [
    NETWORKS_LOCK,
    NODES_LOCK,
    SERVICES_LOCK,
    RULES_LOCK,
    ...new Set(networks.map(({ id }) => networkLock(id))),
  ]
  const { result: steps, revision } = await context.transactions.run(locks, () => decide(context, current(), request))
  for (const { kind, action, found } of request.dryRun ? [] : steps)
    if (kind === "network" && (action === "remove" || action === "replace"))
      await removeReservations(context, keys.networkReservationsPrefix(found!.id))
  const answer: Answer<"applyFile"> = { changes: [], foreign: 0, revision, ...concernedBy(current(), steps) }
  const unlisted: Unlisted[] = []
  await forEachInSlices(steps, (step) => {
    if (step.action === "foreign") answer.foreign++
    if (step.action === "unlisted") unlisted.push(unlistedOf(step))
    answer.changes.push(...changesOf(request, step))
  })
  const sorted = sortedBy(unlisted, ({ network, kind, name }) => `${network} ${kind} ${name}`)
  const problems = [
    ...openedWarnings(request, steps),
    ...droppedWarnings(request, steps),
    ...unlistedWarning(request, steps, sorted),
    ...(await (request.dryRun ? expectedLosses(current(), request, steps) : warningsOf(current(), steps))),
  ]
  return { ...answer, ...(sorted.length > 0 && { unlisted: sorted }), problems }
}

/** In slices. Meanwhile the locks keep out other changes of this server, and the first comparisons those of another. */
async function decide(
  context: ClusterContext,
  catalog: Catalog,
  request: Params<"applyFile">,
): Promise<Decision<Step[]>> {
  const { store } = context
  requireFeatures(catalog, request)
  const draft = new Draft(store)
  const cursor = {
    key: keys.NETWORKS_CURSOR_KEY,
    modRevision: readVersioned(store, keys.NETWORKS_CURSOR_KEY).modRevision,
  }
  const counts = (["rules", "routes", "services"] as const).map((plural) => changeCount(store, plural, 0).compare)
  draft.add({ compare: [cursor, ...counts], operations: [] })
  const [steps, operations]: [Step[], Operation[]] = [[], []]
  await forEachInSlices(new FilePlan(catalog, request).steps(), (step) => steps.push(step))
  // One stage may build an index, or read all networks.
  await forEachInSlices(
    stagesOf(context, draft, steps, { tenant: catalog.tenant, origin: request.name }),
    (stage) => stage(),
    1,
  )
  await forEachInSlices(draft.operations(), (operation) => operations.push(operation))
  const transaction = { compare: draft.compare, operations }
  checkFits(transaction)
  return { ...transaction, ...(request.dryRun && { operations: [] }), result: steps }
}

/** A file within the limit may still remove too much. Errors: apply_too_large. */
function checkFits(transaction: Transaction): void {
  try {
    transactionCommand(transaction, 0)
  } catch (error) {
    const message = `the changes do not fit into one transaction: ${asOvlError(error).message}`
    const hint = "apply them in parts: keep some of what --prune would remove in the file, then leave it out"
    throw new OvlError("apply_too_large", message, { hint })
  }
}
