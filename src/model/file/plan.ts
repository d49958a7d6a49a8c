/** Decides for each object of a file, and for each that an earlier version of the file created, what `ovl apply` does. */
import { OvlError } from "../../base/errors.ts"
import type { Catalog } from "../catalog.ts"
import { foldName } from "../names.ts"
import type { NetworkRecord, NetworkSpec } from "../network.ts"
import type { RuleRecord } from "../rules/rule.ts"
import { describeRule, ruleKey, type RuleSettings } from "../rules/settings.ts"
import type { ServiceRecord, ServiceSpec } from "../services/service.ts"
import { type ApplyRequest, type FileChange, titleOf } from "./apply.ts"
import { type Difference, differenceText, networkDifferences, serviceDifferences } from "./differences.ts"
import { networkOfEntry, ruleOfEntry, serviceOfEntry } from "./entries.ts"
import type { NetworkEntry } from "./schema.ts"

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
  | Match<"service", ServiceSpec, ServiceRecord>

/** `foreign`: equal, and of another origin. */
export type Step = AnyMatch & { action: FileChange["action"] | "none" | "foreign" }

/** The settings of a network that `network update` changes. Any other needs a new network. */
const IN_PLACE = ["closed", "flows", "labels"]
/** Labels that container runtimes, Compose and ovl itself put on a network. */
const RUNTIME_LABEL = /^(ovl|com\.docker\.compose)\./

export class FilePlan {
  readonly #catalog: Catalog
  readonly #request: ApplyRequest
  /** Ids of the records that the file has. */
  readonly #matched = new Set<string>()

  constructor(catalog: Catalog, request: ApplyRequest) {
    this.#catalog = catalog
    this.#request = request
  }

  /** Call once. Errors: origin_conflict, network_in_use (conflict), request_invalid, and those of the entries. */
  *steps(): Generator<Step> {
    for (const [name, entry] of Object.entries(this.#request.networks ?? {})) {
      const step = this.#step(this.#matchNetwork(name, entry))
      yield step
      for (const match of this.#matchParts(name, entry, step.found)) yield this.#step(match, step.action === "replace")
      if (step.action === "replace") this.#requireOwnParts(step)
    }
    for (const match of this.#dropped()) {
      const step = this.#step(match)
      if (step.kind === "network" && step.action === "remove") this.#requireOwnParts(step)
      yield step
    }
  }

  #isOwn({ origin }: { origin?: string }): boolean {
    return origin !== undefined && origin === this.#request.name
  }

  #step<M extends AnyMatch>(match: M, isNetworkReplaced = false): M & Pick<Step, "action"> {
    const { kind, wanted, found, differences } = match
    if (!found) return { ...match, action: "create" }
    if (!wanted) return { ...match, action: this.#request.prune ? "remove" : "keep" }
    if (this.#matched.has(found.id))
      throw new OvlError("request_invalid", `${titleOf(match)}: the file has it twice`, { kind: "invalid" })
    this.#matched.add(found.id)
    if (!this.#isOwn(found)) {
      if (differences.length > 0) throw conflict(match)
      return { ...match, action: "foreign" }
    }
    const needsNew = kind === "network" ? differences.some(({ key }) => !IN_PLACE.includes(key)) : isNetworkReplaced
    return { ...match, action: needsNew ? "replace" : differences.length > 0 ? "update" : "none" }
  }

  #matchNetwork(name: string, { rules, services, ...settings }: NetworkEntry): AnyMatch & { kind: "network" } {
    const wanted = networkOfEntry(name, settings)
    const match = { kind: "network" as const, network: name, name, wanted, differences: [] }
    const found = this.#catalog.findNetwork(name)
    // The name may also be the beginning of an id.
    if (!found || foldName(found.name) !== foldName(name)) return match
    if (this.#isOwn(found)) return { ...match, found, differences: networkDifferences(wanted, found) }
    // Such an entry only names the network of its rules and services.
    if (Object.keys(settings).length === 0) return { ...match, found }
    const ofRuntime = Object.entries(found.labels).filter(([key]) => RUNTIME_LABEL.test(key))
    const labels = { ...Object.fromEntries(ofRuntime), ...wanted.labels }
    return { ...match, found, differences: networkDifferences({ ...wanted, labels }, found) }
  }

  *#matchParts(
    network: string,
    { rules = [], services = {} }: NetworkEntry,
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

  *#dropped(): Generator<AnyMatch> {
    const catalog = this.#catalog
    const isDropped = (record: { id: string; origin?: string }) => this.#isOwn(record) && !this.#matched.has(record.id)
    for (const found of catalog.networks.values().filter(isDropped))
      yield { kind: "network", network: found.name, name: found.name, found, differences: [] }
    for (const rule of catalog.records("rules").values().filter(isDropped)) yield this.#storedPart(rule)
    for (const service of catalog.records("services").values().filter(isDropped)) yield this.#storedPart(service)
  }

  #storedPart(found: RuleRecord | ServiceRecord): AnyMatch {
    const common = { network: this.#catalog.nameOf("networks", found.networkId), differences: [] }
    if ("name" in found) return { ...common, kind: "service", name: found.name, found }
    return { ...common, kind: "rule", name: describeRule(found), found }
  }

  /** A network ends with its rules and services, so each must be the file's to remove. One from labels ends anyway. */
  #requireOwnParts(step: Step): void {
    const { id } = step.found!
    const services = [...this.#catalog.servicesOf(id)].filter(({ fromLabels }) => !fromLabels)
    const lost = [...this.#catalog.rulesOf(id), ...services].find(
      (each) => !this.#isOwn(each) || !(this.#request.prune || this.#matched.has(each.id)),
    )
    if (!lost) return
    const part = this.#storedPart(lost)
    if (this.#isOwn(lost)) throw networkStays(step, `the file no longer has ${titleOf(part)}`, "add --prune")
    throw networkStays(step, `${titleOf(part)} ${originText(lost)}`, `remove it first: ovl ${part.kind} rm ${lost.id}`)
  }
}

export function networkStays({ action, name, differences }: Step, why: string, hint: string): OvlError {
  const needsNew = differences.filter(({ key }) => !IN_PLACE.includes(key)).map(differenceText)
  const what = action === "remove" ? "removed" : `replaced for its change (${needsNew.join(", ")})`
  return new OvlError("network_in_use", `network ${name} cannot be ${what}: ${why}`, { hint })
}

function originText({ origin, fromLabels }: { origin?: string; fromLabels?: true }): string {
  if (fromLabels) return "is defined by the labels of its members"
  return origin === undefined ? "was not created by a named file" : `belongs to the file ${origin}`
}

function conflict(match: AnyMatch): OvlError {
  const why = `${originText(match.found!)}, and differs: ${match.differences.map(differenceText).join(", ")}`
  return new OvlError("origin_conflict", `${titleOf(match)} ${why}`, {
    hint: "write it as `ovl export` shows it, choose another name, or change it where it was made",
  })
}
