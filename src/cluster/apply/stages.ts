/**
 * Turns the planned steps of an `ovl apply` file into one transaction, using the same decision functions as the single
 * commands.
 */
import { partRemoval } from "../network-parts.ts"
import { changeOfFiles, nonEmpty } from "./record-files.ts"
import type { FileSource } from "../../model/file/apply.ts"
import { OvlError, SubjectError } from "../../base/errors.ts"
import { randomHex } from "../../base/random.ts"
import { familyOf } from "../../model/addresses/ip.ts"
import { vipsOf, withDefaults } from "../../model/services/settings.ts"
import { filesBeside, networkStays, type Step } from "../../model/file/plan.ts"
import { titleOf } from "../../model/file/parts.ts"
import type { UndoScope } from "../../model/history/undo-request.ts"
import * as keys from "../../model/store/keys.ts"
import { parsePortMapping } from "../../model/ports/port-mapping.ts"
import { hostPortKey } from "../../model/services/ports.ts"
import type { Transaction } from "../../store/store.ts"
import { type ClusterContext, timestamp } from "../context.ts"
import type { Draft } from "../draft.ts"
import { decideNetwork } from "../networks/creation.ts"
import { decideRemoval } from "../networks/removal.ts"
import { decideNetworkUpdate } from "../networks/update.ts"
import { checkNetworkSpec } from "../networks/validate.ts"
import { read, writeRecord } from "../records.ts"
import { decideRoute, newRoute, routerChange } from "../routing/routes.ts"
import { decideRule, newRule } from "../rules/rules.ts"
import { HeldByService } from "../services/holders.ts"
import { decideService, decideServiceUpdate, newService, serviceRemoval } from "../services/services.ts"
import { decideName, nameChange, newName } from "../dns/names.ts"
import type { Problem } from "../../model/problem.ts"
import { updateToMatch } from "../../model/networks/network-settings.ts"

const REMOVALS_PER_STAGE = 64

type StepOf<Kind extends Step["kind"]> = Extract<Step, { kind: Kind }>

/**
 * Yields functions that each add some of an `ovl apply` file's changes to the uncommitted transaction `draft`. Call
 * each function before taking the next. Removals come first, and objects with fixed addresses precede objects with
 * allocated addresses, so that the order of the file's entries cannot cause a conflict. The functions add their
 * warnings to `problems`.
 */
export function* stagesOf(
  context: ClusterContext,
  draft: Draft,
  steps: Step[],
  { tenant, origin, source, undo }: { tenant: string; origin?: string; source?: FileSource; undo?: UndoScope },
  problems: Problem[],
): Generator<() => void> {
  const now = timestamp(context.clock)
  // An undo leaves an object its origin, and gives a removed object its former one.
  const originOf = (step: Step) => (undo ? (undo.restored[titleOf(step)] ?? step.found)?.origin : origin)
  const filesOf = (step: Step) => ({
    origin: originOf(step),
    otherFiles: nonEmpty(step.found && filesBeside(step.found, originOf(step))),
  })
  const newIds = new Map<Step, string>()
  const fields = (step: Step) => {
    const id = newIds.getOrInsert(step, randomHex(context.random, 64))
    return { id, created: now, ...filesOf(step) }
  }
  const idOf = (network: string) => read<string>(draft, keys.networkNameKey(tenant, network))!
  const each = <Kind extends Step["kind"]>(
    kind: Kind,
    actions: Step["action"][],
    decide: (step: StepOf<Kind>) => Transaction,
  ) =>
    steps
      .filter((step): step is StepOf<Kind> => step.kind === kind && actions.includes(step.action))
      .sort((a, b) => fixedAddresses(b) - fixedAddresses(a))
      .map((step) => () => draft.add(naming(step, () => decide(step))))
  const vnis = new Set(steps.flatMap((step) => (step.kind === "network" && step.wanted?.vni) || []))
  yield* each("rule", ["remove", "replace"], ({ found }) => partRemoval(draft, "rules", [found!]))
  yield* each("route", ["remove", "replace"], ({ found }) => partRemoval(draft, "routes", [found!]))
  yield* each("name", ["remove", "replace"], ({ found }) => partRemoval(draft, "names", [found!]))
  yield* serviceRemovals(draft, steps)
  yield* each("service", ["update"], release)
  yield* each("network", ["remove", "replace"], (step) => removeNetwork(draft, step))
  yield* each("network", ["update"], ({ found, wanted }) => {
    const { id, name, labels } = found!
    const update = { ...updateToMatch({ ...wanted, name }), labels: wanted!.labels, removeLabels: Object.keys(labels) }
    return decideNetworkUpdate(draft, { id, ...update }, now)
  })
  yield* each("network", ["create", "replace"], (step) => {
    const { found, wanted } = step
    checkNetworkSpec(wanted!)
    // If the file's entry omits `secure`, the plan shows no change of that setting. A network that is replaced must
    // therefore keep its value, and not get the cluster's default. The same holds for `proxy-labels`.
    const secure = wanted!.secure ?? found?.secure
    const former = undo?.restored[titleOf(step)] ?? found
    const kept = former && {
      proxyLabels: wanted!.proxyLabels ?? former.proxyLabels,
      wasUnencrypted: former.wasUnencrypted,
    }
    const spec = { ...wanted!, secure, tenant }
    const decision = decideNetwork(draft, context.clusterState(), spec, { ...fields(step), ...kept }, vnis)
    problems.push(...(decision.result.problems ?? []))
    return decision
  })
  yield* each("service", ["create", "replace", "update"], (step) => {
    const { action, network, found, wanted } = step
    if (action === "update") return decideServiceUpdate(draft, { ...withDefaults(wanted!, found!), id: found!.id }, now)
    return decideService(
      draft,
      context.clusterState(),
      newService({ ...wanted!, networkId: idOf(network) }, fields(step)),
      wanted!,
    )
  })
  yield* each("rule", ["create", "replace"], (step) => {
    const rule = { ...newRule(idOf(step.network), step.wanted!, now), ...filesOf(step) }
    newIds.set(step, rule.id)
    return decideRule(draft, context.clusterState(), rule)
  })
  yield* each("route", ["create", "replace", "update"], (step) => {
    const { action, network, found, wanted } = step
    const clusterState = context.clusterState()
    const route = { ...newRoute(clusterState, idOf(network), wanted!, now), ...filesOf(step) }
    if (action !== "update") return decideRoute(draft, clusterState, route)
    return routerChange(draft, clusterState, found!, route)
  })
  yield* each("name", ["create", "replace", "update"], (step) => {
    const { action, network, found, wanted } = step
    const record = { ...newName(idOf(network), wanted!, now), ...filesOf(step) }
    if (action !== "update") return decideName(draft, context.clusterState(), record)
    return nameChange(draft, { ...record, created: found!.created, updated: now })
  })
  if (origin === undefined) return
  for (const step of steps)
    if (step.otherFiles || (step.isOwn && step.wanted && step.kind !== "route" && step.kind !== "name"))
      yield () => draft.add(changeOfFiles(draft, step, newIds.get(step) ?? step.found!.id, source?.pathDigest, now))
}

/**
 * Yields functions that add the removal of services to the uncommitted transaction `draft`. Each removes many services,
 * because every call rewrites the network's list of former service addresses.
 */
function* serviceRemovals(draft: Draft, steps: Step[]): Generator<() => void> {
  const removed = steps
    .filter((step): step is StepOf<"service"> => step.kind === "service" && ["remove", "replace"].includes(step.action))
    .sort((a, b) => fixedAddresses(b) - fixedAddresses(a))
    .map(({ found }) => found!)
  for (let at = 0; at < removed.length; at += REMOVALS_PER_STAGE)
    yield () => draft.add(serviceRemoval(draft, removed.slice(at, at + REMOVALS_PER_STAGE)))
}

function fixedAddresses(step: Step): number {
  if (step.kind === "network") return step.wanted?.subnets ? 1 : 0
  return step.kind === "service" ? Number(Boolean(step.wanted?.vip)) + Number(Boolean(step.wanted?.vip6)) : 0
}

/** Frees the addresses and published ports that a service loses, so that two services can exchange them. */
function release({ found, wanted }: StepOf<"service">): Transaction {
  const requested = vipsOf(wanted!)
  const hostPorts = wanted!.publish!.map(parsePortMapping).map(hostPortKey)
  const vips = found!.vips.filter((vip) => requested.every((each) => each === vip || familyOf(each) !== familyOf(vip)))
  const publish = found!.publish.filter((mapping) => hostPorts.includes(hostPortKey(mapping)))
  return { operations: writeRecord("services", { ...found!, vips, publish }, found) }
}

/**
 * Returns the last changes of a network's removal, after adding the earlier ones to the uncommitted transaction
 * `draft`. Errors: network_in_use (conflict), also if a stopped container has an address there.
 */
function removeNetwork(draft: Draft, step: StepOf<"network">): Transaction {
  try {
    for (;;) {
      const decision = decideRemoval(draft, { id: step.found!.id, force: false, prune: { exceptNode: null } })
      if (decision.result === "removed") return decision
      draft.add(decision)
    }
  } catch (error) {
    if (!(error instanceof OvlError) || error.code !== "network_in_use") throw error
    const why = `that would disconnect workloads; ${error.message}`
    throw networkStays(step, why, "remove or detach them first, or keep the network as it is")
  }
}

/** Runs `decide` and prefixes its error with the step's object, which the error of a single command may not name. */
function naming<T>(step: Step, decide: () => T): T {
  try {
    return decide()
  } catch (error) {
    // The error network_in_use from `removeNetwork` already names the step's object.
    if (!(error instanceof OvlError) || error.code === "network_in_use") throw error
    const { code, kind, hint } = error
    const isAboutStep = error instanceof SubjectError && error.subject === `${step.kind} ${step.name}`
    const why = isAboutStep ? error.why : error.message
    const named = OvlError.received({ code, kind, hint, message: `${titleOf(step)}: ${why}` })
    throw error instanceof HeldByService ? new HeldByService(error.service, named) : named
  }
}
