/** Applies a file of networks, rules, routes and services in one transaction. */
import { asOvlError, OvlError } from "../../base/errors.ts"
import { sortedBy } from "../../base/sort.ts"
import { forEachInSlices } from "../../linux/runtime/slices.ts"
import type { ClusterState } from "../../model/cluster-state.ts"
import { checkNamed, checkSize, type Unlisted } from "../../model/file/apply.ts"
import { PART_PLURALS } from "../../model/resources.ts"
import { FilePlan, type Step } from "../../model/file/plan.ts"
import { waitingServices } from "../../model/services/members.ts"
import * as keys from "../../model/store/keys.ts"
import { tenantOf } from "../../model/tenants/tenant.ts"
import { transactionCommand } from "../../store/state/commands.ts"
import type { Operation, Transaction } from "../../store/store.ts"
import type { ClusterContext } from "../context.ts"
import { Draft } from "../draft.ts"
import { removeReservations } from "../endpoints/reservations.ts"
import { changeCount } from "../record-limits.ts"
import { deleteRecord, unchangedKey } from "../records.ts"
import type { Answer, Params } from "../rpc/methods.ts"
import { HeldByService } from "../services/holders.ts"
import { serviceRemoval } from "../services/services.ts"
import { type Decision, networkLock, NETWORKS_LOCK, NODES_LOCK, RULES_LOCK, SERVICES_LOCK } from "../transactions.ts"
import {
  changesOf,
  concernedBy,
  droppedWarnings,
  expectedLosses,
  isLeftForOtherFile,
  requireForceIfEmptied,
  sharedInTheWay,
  sharedWarning,
  unlistedOf,
  unlistedWarning,
  warningsOf,
} from "./outcome.ts"
import { changedByUndo, openedByFile } from "./access-warnings.ts"
import { predictedState } from "./predicted-state.ts"
import { stagesOf } from "./stages.ts"
import type { Problem } from "../../model/problem.ts"

/**
 * Plans the file's changes and commits them, unless the request is a dry run. `undoOf` returns the command that undoes
 * the commit. Errors: apply_too_large, origin_missing, and the errors of `FilePlan` and of creating, changing and
 * removing each object.
 */
export async function applyFile(
  context: ClusterContext,
  request: Params<"applyFile">,
  undoOf: () => string | undefined,
): Promise<Answer<"applyFile">> {
  const current = () => context.clusterState().of(tenantOf(request))
  if (!request.undo) {
    checkSize(request)
    checkNamed(request)
  }
  // The barrier ensures that an answer without a commit, such as a dry run, also reflects the newest state.
  await context.store.barrier()
  // The locks of the file's networks keep concurrent attaches from conflicting with this transaction. A network that is
  // created meanwhile is not locked, but the transaction's comparisons cover it.
  const networks = Object.keys(request.networks ?? {}).flatMap((name) => current().findNetwork(name) ?? [])
  const locks = [NETWORKS_LOCK, NODES_LOCK, SERVICES_LOCK, RULES_LOCK, ...networks.map(({ id }) => networkLock(id))]
  const { result, revision } = await context.transactions.run(locks, () => decide(context, current(), request))
  const { steps, operations } = result
  for (const { kind, action, found } of request.dryRun ? [] : steps)
    if (kind === "network" && (action === "remove" || action === "replace"))
      await removeReservations(context, keys.networkReservationsPrefix(found!.id))
  const answer: Answer<"applyFile"> = { changes: [], foreign: 0, revision, ...concernedBy(current(), steps) }
  const unlisted: Unlisted[] = []
  await forEachInSlices(steps, (step) => {
    if (step.action === "foreign") answer.foreign++
    if (step.action === "unlisted" && !request.undo) unlisted.push(unlistedOf(step))
    answer.changes.push(...changesOf(request, step))
  })
  const sorted = sortedBy(unlisted, ({ network, kind, name }) => `${network} ${kind} ${name}`)
  const kept = steps.flatMap(({ kind, network, name, kept: settings = {} }) =>
    Object.keys(settings).length > 0 ? { kind, network, name, settings } : [],
  )
  const undo = request.prune || steps.some(({ action }) => action === "remove") ? undoOf() : undefined
  const problems = [
    ...result.problems,
    ...(request.undo
      ? changedByUndo(steps)
      : [...openedByFile(request, steps), ...droppedWarnings(request, steps, undo), ...sharedWarning(steps)]),
    ...unlistedWarning(request, steps, sorted),
    ...(await warningsOf(request.dryRun ? await predictedState(current(), operations) : current(), steps)),
    ...(request.dryRun ? await expectedLosses(current(), steps) : []),
  ]
  return {
    ...answer,
    ...(sorted.length > 0 && { unlisted: sorted }),
    ...(kept.length > 0 && { kept }),
    ...(undo && { undo }),
    problems,
  }
}

/**
 * Builds the transaction for a file, in time slices. Between slices, the locks keep out other changes on this server,
 * and the comparisons that are added first detect changes through another server.
 */
async function decide(
  context: ClusterContext,
  clusterState: ClusterState,
  request: Params<"applyFile">,
  removesShared = false,
): Promise<Decision<{ steps: Step[]; operations: Operation[]; problems: Problem[] }>> {
  const { store } = context
  const draft = new Draft(store)
  const cursor = unchangedKey(store, keys.NETWORKS_CURSOR_KEY)
  const counts = PART_PLURALS.map((plural) => changeCount(store, plural, 0).compare)
  draft.add({ compare: [cursor, ...counts], operations: [] })
  const steps: Step[] = []
  const operations: Operation[] = []
  const problems: Problem[] = []
  await forEachInSlices(new FilePlan(clusterState, { ...request, removesShared }).steps(), (step) => steps.push(step))
  requireForceIfEmptied(request, steps)
  if (request.dryRun) freeWaitingServices(draft, context.clusterState(), clusterState.tenant, steps)
  const scope = { tenant: clusterState.tenant, origin: request.name, source: request.source, undo: request.undo }
  try {
    // The time slice may end after each function that adds some of the file's changes to the transaction, because one
    // such function may build an index or read all networks.
    await forEachInSlices(stagesOf(context, draft, steps, scope, problems), (stage) => stage(), 1)
  } catch (error) {
    // A pruned object that stays for another file may hold a port, an address, a VNI or a quota that this file needs.
    // A waiting service from labels goes first: the caller ends it, and a dry run has left it out already.
    const mayBeHeldByShared = error instanceof HeldByService ? request.dryRun : error instanceof OvlError
    if (!mayBeHeldByShared || !steps.some(isLeftForOtherFile)) throw error
    // This trial throws the obstacle that would remain without the objects of other files.
    await decide(context, clusterState, request, true)
    throw sharedInTheWay(steps.filter(isLeftForOtherFile), asOvlError(error).message)
  }
  const lost = removesShared ? [] : steps.filter(({ action, listedBy }) => action === "remove" && listedBy)
  if (lost.length > 0) throw sharedInTheWay(lost, `network ${lost[0]!.network} would be replaced`)
  await forEachInSlices(draft.operations(), (operation) => operations.push(operation))
  const transaction = { compare: draft.compare, operations }
  checkFits(transaction)
  return { ...transaction, ...(request.dryRun && { operations: [] }), result: { steps, operations, problems } }
}

/**
 * Takes the services that wait for a member out of a dry run's draft, because a real run would end each one that is in
 * its way. The services of other tenants stay counted, because they free none of this tenant's quota.
 */
function freeWaitingServices(draft: Draft, all: ClusterState, tenant: string, steps: readonly Step[]): void {
  for (const service of waitingServices(all)) {
    if (steps.some(({ action, found }) => action === "replace" && found?.id === service.id)) continue
    const isOwn = all.of(tenant).networks.has(service.networkId)
    draft.add(isOwn ? serviceRemoval(draft, [service]) : { operations: deleteRecord("services", service) })
  }
}

/**
 * Refuses a transaction that is too large for the store. A file within the size limit may still remove too many
 * objects. Errors: apply_too_large.
 */
function checkFits(transaction: Transaction): void {
  try {
    transactionCommand(transaction, 0)
  } catch (error) {
    const message = `the changes do not fit into one transaction: ${asOvlError(error).message}`
    const hint = "apply them in parts: keep some of what --prune would remove in the file, then leave it out"
    throw new OvlError("apply_too_large", message, { hint })
  }
}
