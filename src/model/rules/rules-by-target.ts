/**
 * Indexes a network's rules by their `to`, so that the warnings about a service read only the rules that concern it.
 */
import { subnetSize } from "../addresses/ip.ts"
import type { ClusterState } from "../cluster-state.ts"
import { bareAddressesOf, type EndpointRecord } from "../endpoints/endpoint.ts"
import { foldName } from "../names.ts"
import { formatSelector } from "../services/selector.ts"
import type { ServiceRecord } from "../services/service.ts"
import { keyOf } from "../services/tracker.ts"
import { resolveRule, type RuleSide } from "./resolve.ts"
import type { RuleRecord } from "./rule.ts"
import { ruleKeysOf } from "./selection.ts"

interface Numbered {
  rule: RuleRecord
  at: number
}

export class RulesByTarget {
  #byKey: Map<string, Numbered[]> | undefined

  /** `rules` is called once, and only if a rule is needed. Lookups return rules in the order of that list. */
  constructor(
    private readonly clusterState: ClusterState,
    private readonly rules: () => readonly RuleRecord[],
  ) {}

  /** Returns the rules whose `to` is this name, which must be in lower case. */
  naming(name: string): RuleRecord[] {
    return this.#find([`to ${name}`])
  }

  /** Returns all rules that lead to the service or to one of the endpoints, and possibly other rules too. */
  reaching(service: ServiceRecord, endpoints: readonly EndpointRecord[]): RuleRecord[] {
    const keys = endpoints.flatMap((each) => [...ruleKeysOf(each), ...bareAddressesOf(each)])
    return this.#find([`service ${service.id}`, ...new Set(keys)])
  }

  #find(keys: readonly string[]): RuleRecord[] {
    this.#byKey ??= this.#build()
    const found = new Set(keys.flatMap((key) => this.#byKey!.get(key) ?? []))
    return [...found].sort((a, b) => a.at - b.at).map(({ rule }) => rule)
  }

  #build(): Map<string, Numbered[]> {
    const byKey = new Map<string, Numbered[]>()
    for (const [at, rule] of this.rules().entries()) {
      const keys = [`to ${foldName(rule.to)}`]
      // `resolveRule` calls this callback for each service that the rule's target depends on, so the rule is indexed
      // under each of them.
      const { to } = resolveRule(this.clusterState, { ...rule, from: "any" }, (service) => {
        keys.push(`service ${service.id}`)
        return service
      })
      const numbered = { rule, at }
      for (const key of new Set([...keys, keyOfSide(to)])) byKey.getOrInsert(key, []).push(numbered)
    }
    return byKey
  }
}

/** Returns the key by which a side is indexed: its kind, its single address, or else `keyOf` of its selector. */
export function keyOfSide(side: RuleSide): string {
  if (side.kind === "outside" || side.kind === "consul" || side.kind === "name") return side.kind
  const selector = side.kind === "endpoints" ? side.selector : side
  const text = formatSelector(selector)
  return selector.kind === "addresses" && subnetSize(selector.subnet) === 1n ? text : keyOf(text)
}
