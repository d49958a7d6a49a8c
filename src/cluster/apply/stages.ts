/** Carries out the steps of a file on a draft, with the decisions of the single commands. */
import { OvlError, SubjectError } from "../../base/errors.ts"
import { randomHex } from "../../base/random.ts"
import { familyOf } from "../../model/addresses/ip.ts"
import { vipsOf, withDefaults } from "../../model/services/settings.ts"
import { networkStays, type Step } from "../../model/file/plan.ts"
import { titleOf } from "../../model/file/apply.ts"
import * as keys from "../../model/keys.ts"
import { parsePortMapping } from "../../model/port-mapping.ts"
import { recordKey } from "../../model/resources.ts"
import { hostPortKey } from "../../model/services/ingress.ts"
import type { Transaction } from "../../store/store.ts"
import { type ClusterContext, timestamp } from "../context.ts"
import type { Draft } from "../draft.ts"
import { decideNetwork } from "../networks/creation.ts"
import { decideRemoval } from "../networks/removal.ts"
import { decideNetworkUpdate } from "../networks/update.ts"
import { checkNetworkSpec } from "../networks/validate.ts"
import { put, read, versionedRecord, writeRecord } from "../records.ts"
import { decideRoute, newRoute, routeRemoval, routerChange } from "../routing/routes.ts"
import { decideRule, newRule, ruleRemoval } from "../rules/rules.ts"
import { decideService, decideServiceUpdate, newService, serviceRemoval } from "../services/services.ts"

const REMOVALS_PER_STAGE = 64

type StepOf<Kind extends Step["kind"]> = Extract<Step, { kind: Kind }>

/**
 * Call each function before taking the next. Whatever is given up comes first, and then what the file fixes, so that
 * the order of its entries decides no conflict.
 */
export function* stagesOf(
  context: ClusterContext,
  draft: Draft,
  steps: Step[],
  { tenant, origin }: { tenant: string; origin: string | undefined },
): Generator<() => void> {
  const now = timestamp(context.clock)
  const fields = () => ({ id: randomHex(context.random, 64), created: now, origin })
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
  yield* each("rule", ["remove", "replace"], ({ found }) => ruleRemoval(draft, [found!]))
  yield* each("route", ["remove", "replace"], ({ found }) => routeRemoval(draft, [found!]))
  yield* serviceRemovals(draft, steps)
  yield* each("service", ["update"], release)
  yield* each("network", ["remove", "replace"], (step) => removeNetwork(draft, step))
  yield* each("network", ["update"], ({ found, wanted }) => {
    const { closed = false, flows = false, labels } = wanted!
    return decideNetworkUpdate(
      draft,
      { id: found!.id, closed, flows, labels, removeLabels: Object.keys(found!.labels) },
      now,
    )
  })
  yield* each("network", ["create", "replace"], ({ found, wanted }) => {
    checkNetworkSpec(wanted!)
    // An entry without `secure` shows no difference in it, so the replacement must not get the cluster's default.
    const secure = wanted!.secure ?? found?.secure
    return decideNetwork(draft, context.catalog(), { ...wanted!, secure, tenant }, fields(), vnis)
  })
  yield* each("service", ["create", "replace", "update"], ({ action, network, found, wanted }) => {
    if (action === "update") return decideServiceUpdate(draft, { ...withDefaults(wanted!), id: found!.id }, now)
    return decideService(
      draft,
      context.catalog(),
      newService({ ...wanted!, networkId: idOf(network) }, fields()),
      wanted!,
    )
  })
  yield* each("rule", ["create", "replace"], ({ network, wanted }) =>
    decideRule(draft, context.catalog(), { ...newRule(idOf(network), wanted!, now), origin }),
  )
  yield* each("route", ["create", "replace", "update"], ({ action, network, found, wanted }) => {
    const catalog = context.catalog()
    const route = { ...newRoute(catalog, idOf(network), wanted!, now), origin }
    if (action !== "update") return decideRoute(draft, catalog, route)
    return routerChange(draft, catalog, { ...route, created: found!.created, updated: now })
  })
  for (const { kind, found, isAdopted } of steps)
    if (isAdopted) yield () => draft.add(adoption(draft, `${kind}s`, found!.id, { origin, updated: now }))
}

/** Many at a time, as each removal rewrites the list of its network's former addresses. */
function* serviceRemovals(draft: Draft, steps: Step[]): Generator<() => void> {
  const removed = steps
    .filter((step): step is StepOf<"service"> => step.kind === "service" && ["remove", "replace"].includes(step.action))
    .sort((a, b) => fixedAddresses(b) - fixedAddresses(a))
    .map(({ found }) => found!)
  for (let at = 0; at < removed.length; at += REMOVALS_PER_STAGE)
    yield () => draft.add(serviceRemoval(draft, removed.slice(at, at + REMOVALS_PER_STAGE)))
}

function adoption(
  draft: Draft,
  plural: `${Step["kind"]}s`,
  id: string,
  fields: { origin: string | undefined; updated: string },
): Transaction {
  const { value, modRevision } = versionedRecord(draft, plural, id)
  const key = recordKey(plural, id)
  return { compare: [{ key, modRevision }], operations: [put(key, { ...value, ...fields })] }
}

function fixedAddresses(step: Step): number {
  if (step.kind === "network") return step.wanted?.subnets ? 1 : 0
  return step.kind === "service" ? Number(Boolean(step.wanted?.vip)) + Number(Boolean(step.wanted?.vip6)) : 0
}

/** Frees the addresses and published ports that a service loses, so that two services can exchange them. */
function release({ found, wanted }: StepOf<"service">): Transaction {
  const [requested, hostPorts] = [vipsOf(wanted!), wanted!.publish!.map(parsePortMapping).map(hostPortKey)]
  const vips = found!.vips.filter((vip) => requested.every((each) => each === vip || familyOf(each) !== familyOf(vip)))
  const publish = found!.publish.filter((mapping) => hostPorts.includes(hostPortKey(mapping)))
  return { operations: writeRecord("services", { ...found!, vips, publish }, found) }
}

/** Errors: network_in_use (conflict), also for the address of a stopped container. */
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
    throw networkStays(step, why, "remove or detach them first, or keep the network in the file as it was")
  }
}

/** The errors of a single command need not name its object. */
function naming<T>(step: Step, decide: () => T): T {
  try {
    return decide()
  } catch (error) {
    // That of `removeNetwork` is written for a step.
    if (!(error instanceof OvlError) || error.code === "network_in_use") throw error
    const { code, kind, hint } = error
    const isAboutStep = error instanceof SubjectError && error.subject === `${step.kind} ${step.name}`
    const why = isAboutStep ? error.why : error.message
    throw OvlError.received({ code, kind, hint, message: `${titleOf(step)}: ${why}` })
  }
}
