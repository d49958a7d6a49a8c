/**
 * Decides what `ovl apply` does with each object of a file, with each that an earlier version of it created, and with
 * the others on its networks.
 */
import { OvlError } from "../../base/errors.ts"
import type { Catalog } from "../catalog.ts"
import { COMPOSE_NETWORK_LABEL, CREATED_BY_LABEL } from "../labels.ts"
import { foldName } from "../names.ts"
import type { NetworkRecord, NetworkSpec } from "../network.ts"
import type { RouteRecord } from "../routing/route.ts"
import { describeRoute, type RouteSettings } from "../routing/settings.ts"
import type { RuleRecord } from "../rules/rule.ts"
import { describeRule, ruleKey, type RuleSettings } from "../rules/settings.ts"
import type { ServiceRecord, ServiceSpec } from "../services/service.ts"
import { type ApplyRequest, type FileChange, originText, titleOf } from "./apply.ts"
import {
  type Difference,
  differenceText,
  networkDifferences,
  routeDifferences,
  serviceDifferences,
} from "./differences.ts"
import { networkOfEntry, routeOfEntry, ruleOfEntry, serviceOfEntry } from "./entries.ts"
import type { NetworkEntry, RouteEntry } from "./schema.ts"

interface Match<Kind extends FileChange["kind"], Wanted, Found> extends Pick<FileChange, "network" | "name"> {
  kind: Kind
  /** Undefined: the file no longer has it. */
  wanted?: Wanted
  /** Undefined: the cluster does not have it. */
  found?: Found
  differences: Difference[]
}

type AnyMatch =
  | Match<"network", NetworkSpec, NetworkRecord>
  | Match<"rule", RuleSettings, RuleRecord>
  | Match<"route", RouteSettings, RouteRecord>
  | Match<"service", ServiceSpec, ServiceRecord>

export type Step = AnyMatch & {
  /** `foreign`: equal, and of another origin. `unlisted`: of another origin, and not in the file. */
  action: FileChange["action"] | "none" | "foreign" | "unlisted"
  /** It stays, and gets the file's origin. */
  isAdopted?: boolean
}

type Part = RuleRecord | RouteRecord | ServiceRecord
type Stored = NetworkRecord | Part

/** `isByTenant`: the caller is no administrator, so routes by a node stay as they are. */
type PlanRequest = ApplyRequest & { isByTenant?: boolean }

/** The settings of a network that `network update` changes. Any other needs a new network. */
const IN_PLACE = ["closed", "flows", "labels"]
/** Labels that container runtimes, Compose and ovl itself put on a network. */
const RUNTIME_LABEL = /^(ovl|com\.docker\.compose)\./
/** One of them marks a network that a runtime has created. */
const CREATOR_LABELS = [CREATED_BY_LABEL, COMPOSE_NETWORK_LABEL]

export class FilePlan {
  readonly #catalog: Catalog
  readonly #request: PlanRequest
  /** Ids of the records that the file has. */
  readonly #matched = new Set<string>()
  /** Ids of the networks that the file has, so far. */
  readonly #networkIds = new Set<string>()
  /** Of these, those that stay as they are also with `adopt`. */
  readonly #onlyNamed = new Set<string>()

  constructor(catalog: Catalog, request: PlanRequest) {
    this.#catalog = catalog
    this.#request = request
  }

  /** Call once. Errors: origin_conflict, network_in_use (conflict), forbidden, request_invalid, and those of the entries. */
  *steps(): Generator<Step> {
    for (const [name, entry] of Object.entries(this.#request.networks ?? {})) {
      const step = this.#step(this.#matchNetwork(name, entry))
      yield step
      for (const match of this.#matchParts(name, entry, step.found)) yield this.#step(match, step.action === "replace")
      if (step.action === "replace") this.#requireOwnParts(step)
      else if (step.found) yield* this.#unlisted(step.found.id)
    }
    for (const match of this.#dropped()) {
      const step = this.#step(match)
      if (step.kind === "network" && step.action === "remove") this.#requireOwnParts(step)
      yield step
    }
  }

  #hasOrigin({ origin }: Stored): boolean {
    return origin !== undefined && origin === this.#request.name
  }

  /** True if the file may change and remove it. The members of a service from labels would define it again. */
  #isOwn(record: Stored): boolean {
    if (this.#hasOrigin(record)) return true
    if (!this.#request.adopt || ("fromLabels" in record && record.fromLabels)) return false
    if (this.#request.isByTenant && "nodeIds" in record) return false
    if ("networkId" in record) return this.#networkIds.has(record.networkId)
    return this.#networkIds.has(record.id) && !this.#onlyNamed.has(record.id)
  }

  #step<M extends AnyMatch>(match: M, isNetworkReplaced = false): M & Pick<Step, "action" | "isAdopted"> {
    const isBarred = this.#request.isByTenant && isByNode(match)
    if (isBarred && match.differences.length > 0) throw forAdministrators(match)
    const action = this.#actionFor(match, isNetworkReplaced)
    if (isBarred && ["create", "replace", "remove"].includes(action)) throw forAdministrators(match)
    const isAdopted = ["none", "update", "keep"].includes(action) && !this.#hasOrigin(match.found!)
    return { ...match, action, isAdopted }
  }

  #actionFor(match: AnyMatch, isNetworkReplaced: boolean): Step["action"] {
    const { kind, wanted, found, differences } = match
    if (!found) return "create"
    if (!wanted) return this.#request.prune ? "remove" : "keep"
    if (this.#matched.has(found.id)) throw listedTwice(match)
    this.#matched.add(found.id)
    if (!this.#isOwn(found)) {
      if (differences.length > 0) throw conflict(match)
      return "foreign"
    }
    const needsNew = kind === "network" ? differences.some(({ key }) => !IN_PLACE.includes(key)) : isNetworkReplaced
    return needsNew ? "replace" : differences.length > 0 ? "update" : "none"
  }

  #matchNetwork(name: string, { rules, routes, services, ...settings }: NetworkEntry): AnyMatch & { kind: "network" } {
    const spec = networkOfEntry(name, settings)
    const match = { kind: "network" as const, network: name, name, wanted: spec, differences: [] }
    const found = this.#catalog.findNetwork(name)
    // The name may also be the beginning of an id.
    if (!found || foldName(found.name) !== foldName(name)) return match
    this.#networkIds.add(found.id)
    const keepsRuntimeLabels = !this.#hasOrigin(found) || CREATOR_LABELS.some((key) => key in found.labels)
    const ofRuntime = Object.entries(found.labels).filter(([key]) => keepsRuntimeLabels && RUNTIME_LABEL.test(key))
    const wanted = { ...spec, labels: { ...Object.fromEntries(ofRuntime), ...spec.labels } }
    if (this.#hasOrigin(found) || Object.keys(settings).length > 0)
      return { ...match, wanted, found, differences: networkDifferences(wanted, found) }
    // Such an entry only names the network of its rules and services. Adopted, that would get the defaults.
    if (this.#request.adopt && networkDifferences(wanted, found).length > 0) this.#onlyNamed.add(found.id)
    return { ...match, found }
  }

  *#matchParts(
    network: string,
    { rules = [], routes = [], services = {} }: NetworkEntry,
    home?: NetworkRecord,
  ): Generator<AnyMatch> {
    const keyOf = (rule: RuleSettings) => ruleKey(network, rule)
    const present = new Map(Array.from(this.#catalog.rulesOf(home?.id ?? ""), (rule) => [keyOf(rule), rule]))
    const seen = new Set<string>()
    for (const wanted of rules.values().map(ruleOfEntry)) {
      const key = keyOf(wanted)
      if (seen.has(key)) continue
      seen.add(key)
      yield { kind: "rule", network, name: describeRule(wanted), wanted, found: present.get(key), differences: [] }
    }
    yield* this.#matchRoutes(network, routes, home)
    for (const [name, entry] of Object.entries(services)) {
      const wanted = serviceOfEntry(name, network, entry)
      const found = home && this.#catalog.serviceNamed(home.id, name)
      yield {
        kind: "service",
        network,
        name,
        wanted,
        found,
        differences: found ? serviceDifferences(wanted, found) : [],
      }
    }
  }

  /** The name of a route has its destination and its selector, which identify it. */
  *#matchRoutes(network: string, entries: RouteEntry[], home?: NetworkRecord): Generator<AnyMatch> {
    const present = new Map(Array.from(this.#catalog.routesOf(home?.id ?? ""), (each) => [describeRoute(each), each]))
    for (const [name, [wanted, ...others]] of Map.groupBy(entries.map(routeOfEntry), describeRoute)) {
      const found = present.get(name)
      const differences = found ? routeDifferences(this.#catalog, wanted!, found) : []
      const match = { kind: "route" as const, network, name, wanted, found, differences }
      if (others.some((other) => JSON.stringify(other) !== JSON.stringify(wanted))) throw listedTwice(match)
      yield match
    }
  }

  *#dropped(): Generator<AnyMatch> {
    const catalog = this.#catalog
    const isDropped = (record: Stored) => this.#isOwn(record) && !this.#matched.has(record.id)
    for (const found of catalog.networks.values().filter(isDropped))
      yield { kind: "network", network: found.name, name: found.name, found, differences: [] }
    for (const plural of ["rules", "routes", "services"] as const)
      for (const part of catalog.records(plural).values()) if (isDropped(part)) yield this.#storedPart(part)
  }

  *#unlisted(networkId: string): Generator<Step> {
    for (const part of this.#partsOn(networkId))
      if (!this.#matched.has(part.id) && !this.#isOwn(part)) yield { ...this.#storedPart(part), action: "unlisted" }
  }

  #partsOn(networkId: string): Part[] {
    const catalog = this.#catalog
    return [...catalog.rulesOf(networkId), ...catalog.routesOf(networkId), ...catalog.servicesOf(networkId)]
  }

  #storedPart(found: Part): AnyMatch {
    const common = { network: this.#catalog.nameOf("networks", found.networkId), differences: [] }
    if ("name" in found) return { ...common, kind: "service", name: found.name, found }
    if ("ports" in found) return { ...common, kind: "rule", name: describeRule(found), found }
    return { ...common, kind: "route", name: describeRoute(found), found }
  }

  /** A network ends with its parts, so each must be the file's to remove. One from labels ends anyway. */
  #requireOwnParts(step: Step): void {
    const parts = this.#partsOn(step.found!.id).filter((each) => !("fromLabels" in each && each.fromLabels))
    const lost = parts.find((each) => !this.#isOwn(each) || !(this.#request.prune || this.#matched.has(each.id)))
    if (!lost) return
    const part = this.#storedPart(lost)
    if (this.#request.isByTenant && isByNode(part)) throw forAdministrators(part)
    if (this.#isOwn(lost)) throw networkStays(step, `the file no longer has ${titleOf(part)}`, "add --prune")
    throw networkStays(step, `${titleOf(part)} ${originText(lost)}`, `remove it first: ovl ${part.kind} rm ${lost.id}`)
  }
}

export function networkStays({ action, name, differences }: Step, why: string, hint: string): OvlError {
  const needsNew = differences.filter(({ key }) => !IN_PLACE.includes(key)).map(differenceText)
  const what = action === "remove" ? "removed" : `replaced for its change (${needsNew.join(", ")})`
  return new OvlError("network_in_use", `network ${name} cannot be ${what}: ${why}`, { hint })
}

function isByNode(match: AnyMatch): boolean {
  return match.kind === "route" && (match.wanted?.nodes ?? match.found?.nodeIds) !== undefined
}

function forAdministrators(match: AnyMatch): OvlError {
  const why = "a route by a node is for administrators, not for a tenant"
  return new OvlError("forbidden", `not permitted: ${titleOf(match)}: ${why}`, {
    hint: "keep such routes and their networks as `ovl export` shows them, or have an administrator apply the file",
  })
}

function listedTwice(match: AnyMatch): OvlError {
  return new OvlError("request_invalid", `${titleOf(match)}: the file has it twice`, { kind: "invalid" })
}

function conflict(match: AnyMatch): OvlError {
  const why = `${originText(match.found!)}, and differs: ${match.differences.map(differenceText).join(", ")}`
  const ways = "write it as `ovl export` shows it, choose another name, or change it where it was made"
  const isAdoptable = match.kind !== "service" || !match.found!.fromLabels
  const hint = isAdoptable ? `${ways}; with --adopt the file takes it over` : ways
  return new OvlError("origin_conflict", `${titleOf(match)} ${why}`, { hint })
}
