/**
 * The parts of a network are its rules, routes, services and names. This table says how a file lists each kind, and how a
 * requested part is compared with an existing one. `ovl apply` and `ovl lab up` both plan from it.
 */
import { OvlError } from "../../base/errors.ts"
import type { ClusterState } from "../cluster-state.ts"
import { foldName } from "../names.ts"
import { type KindOf, PART_PLURALS, type PartPlural, type RecordOf, RESOURCES } from "../resources.ts"
import { describeRoute, type RouteSettings } from "../routing/settings.ts"
import { ruleKey, type RuleSettings } from "../rules/settings.ts"
import type { ServiceSpec } from "../services/service.ts"
import type { ServiceSettings } from "../services/settings.ts"
import {
  type Difference,
  type ExistingRoute,
  nameDifferences,
  routeDifferences,
  serviceDifferences,
} from "./differences.ts"
import { entryOfName, entryOfRoute, nameOfEntry, routeOfEntry, ruleOfEntry, serviceOfEntry } from "./entries.ts"
import type { NetworkEntry } from "./schema.ts"
import type { NameSettings } from "../dns/name.ts"

/**
 * The types of each kind of network part. `requested` is what a file asks for. `existing` is
 * what a stored record and the API's view of it have in common.
 */
interface PartTypes {
  rule: { requested: RuleSettings; existing: RuleSettings }
  route: { requested: RouteSettings; existing: ExistingRoute }
  service: { requested: ServiceSpec; existing: ServiceSettings & { name: string; vips: readonly string[] } }
  name: { requested: NameSettings; existing: NameSettings }
}

export type PartKind = KindOf<PartPlural>
export type RequestedPart<K extends PartKind> = PartTypes[K]["requested"]
export type ExistingPart<K extends PartKind> = PartTypes[K]["existing"]
export type StoredPart<K extends PartKind> = { [P in PartKind]: RecordOf<`${P}s`> }[K] & ExistingPart<K>

interface Part<K extends PartKind> {
  /**
   * The key under which a network's entry lists its parts, which is also the name of their row in
   * `RESOURCES`.
   */
  plural: `${K}s`
  /** Converts the parts that a network's entry in the file lists to requests. */
  requested(network: string, entry: NetworkEntry): Iterable<RequestedPart<K>>
  /** Returns the stored parts of one network. */
  stored(clusterState: ClusterState, networkId: string): Iterable<StoredPart<K>>
  /** Returns the name of a part in messages, which is also its name in the history. */
  nameOf(part: RequestedPart<K> | ExistingPart<K>): string
  /** Returns the key that identifies a part among those of its kind on one network. */
  keyOf(part: RequestedPart<K> | ExistingPart<K>): string
  /**
   * Compares a requested part with an existing one. Absent if `keyOf` covers all settings.
   * `clusterState` is needed to compare a stored record's references.
   */
  differences?(wanted: RequestedPart<K>, found: ExistingPart<K>, clusterState?: ClusterState): Difference[]
  /** Returns the settings that a plan prints for a new part, beside its name. */
  details(wanted: RequestedPart<K>, entry: NetworkEntry): Record<string, unknown>
}

/** How a file lists and compares each kind of part. Plans list the kinds in this order. */
export const PARTS: { [K in PartKind]: Part<K> } = {
  rule: {
    plural: "rules",
    requested: (_network, { rules = [] }) => rules.values().map(ruleOfEntry),
    stored: (clusterState, networkId) => clusterState.partsOf("rules", networkId),
    nameOf: RESOURCES.rules.inFile.name,
    keyOf: (rule) => ruleKey("", rule),
    details: () => ({}),
  },
  route: {
    plural: "routes",
    requested: (_network, { routes = [] }) => routes.values().map(routeOfEntry),
    stored: (clusterState, networkId) => clusterState.partsOf("routes", networkId),
    nameOf: RESOURCES.routes.inFile.name,
    keyOf: describeRoute,
    differences: routeDifferences,
    details(route) {
      const { to, from, ...router } = entryOfRoute(route)
      return router
    },
  },
  service: {
    plural: "services",
    requested: (network, { services = {} }) =>
      Object.entries(services)
        .values()
        .map(([name, entry]) => serviceOfEntry(name, network, entry)),
    stored: (clusterState, networkId) => clusterState.partsOf("services", networkId),
    nameOf: RESOURCES.services.inFile.name,
    keyOf: ({ name }) => foldName(name),
    differences: serviceDifferences,
    details: ({ name }, { services = {} }) => services[name] ?? {},
  },
  name: {
    plural: "names",
    requested: (_network, { names = {} }) => Object.entries(names).map(([name, entry]) => nameOfEntry(name, entry)),
    stored: (clusterState, networkId) => clusterState.partsOf("names", networkId),
    nameOf: RESOURCES.names.inFile.name,
    keyOf: ({ name }) => name,
    differences: nameDifferences,
    details: entryOfName,
  },
}

export const PART_KINDS = Object.keys(PARTS) as PartKind[]

/** Returns the keys of a network's entry that are settings of the network itself. */
export function withoutParts(entry: NetworkEntry): NetworkEntry {
  const settings = { ...entry }
  for (const plural of PART_PLURALS) delete settings[plural]
  return settings
}

/** A part that a file requests, and the existing one with the same key if the network has one. */
export interface PartMatch<Wanted, Found> {
  name: string
  wanted: Wanted
  found?: Found
  differences: Difference[]
}

/**
 * Pairs the parts that a file requests for one network with the existing ones, in the order of the
 * requests. A request that is repeated with the same settings counts once. Errors: request_invalid if it is repeated
 * with other settings.
 */
export function* matchParts<K extends PartKind, Wanted extends RequestedPart<K>, Found extends ExistingPart<K>>(
  kind: K,
  { network, requested, existing }: { network: string; requested: Iterable<Wanted>; existing: Iterable<Found> },
  clusterState?: ClusterState,
): Generator<PartMatch<Wanted, Found>> {
  const { keyOf, nameOf, differences } = PARTS[kind]
  const present = new Map(Array.from(existing, (part) => [keyOf(part), part]))
  const seen = new Map<string, Wanted>()
  for (const wanted of requested) {
    const key = keyOf(wanted)
    const name = nameOf(wanted)
    const first = seen.getOrInsert(key, wanted)
    if (first !== wanted) {
      if (differences && JSON.stringify(first) !== JSON.stringify(wanted)) throw listedTwice({ kind, name, network })
      continue
    }
    const found = present.get(key)
    yield { name, wanted, found, differences: (found && differences?.(wanted, found, clusterState)) ?? [] }
  }
}

/** Names an object of a file: `network red`, `rule web to db in red`, `service web in red`. */
export interface ObjectName {
  kind: string
  name: string
  network: string
}

export function titleOf({ kind, name, network }: ObjectName): string {
  return `${kind} ${name}${kind === "network" ? "" : ` in ${network}`}`
}

export function listedTwice(object: ObjectName): OvlError {
  return new OvlError("request_invalid", `${titleOf(object)}: the file has it twice`, { kind: "invalid" })
}
