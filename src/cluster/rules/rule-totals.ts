/** The number of rules of each network, and of their ports. A network's rules are read when it is first asked for. */
import * as keys from "../../model/keys.ts"
import type { RuleRecord } from "../../model/rules/rule.ts"
import type { Entry } from "../../store/store.ts"
import type { Index, Records } from "../draft.ts"
import { entriesWithPrefix, readRecord } from "../records.ts"

export class RuleTotals implements Index {
  static readonly prefix = keys.NETWORK_RULES_PREFIX
  /** By network: the ports of each rule by its id, or null until they are needed. An id stands for its ports too. */
  readonly #networks = new Map<string, Map<string, number | null>>()

  constructor(private readonly store: Records) {}

  update(key: string, entry: Entry | null): void {
    const [networkId, id] = keys.idOf(key, RuleTotals.prefix).split("/") as [string, string]
    const rules = this.#networks.get(networkId)
    if (entry) rules?.set(id, null)
    else if (rules?.delete(id) && rules.size === 0) this.#networks.delete(networkId)
  }

  rulesOn(networkId: string): number {
    return this.#of(networkId).size
  }

  portsOn(networkId: string): number {
    const rules = this.#of(networkId)
    let sum = 0
    for (const [id, known] of rules) {
      const ports = known ?? portsOf(readRecord(this.store, "rules", id)!)
      if (known === null) rules.set(id, ports)
      sum += ports
    }
    return sum
  }

  #of(networkId: string): Map<string, number | null> {
    const known = this.#networks.get(networkId)
    if (known) return known
    const prefix = keys.networkRulesPrefix(networkId)
    const rules = new Map(entriesWithPrefix(this.store, prefix).map(({ key }) => [keys.idOf(key, prefix), null]))
    // No deletion would remove an empty one.
    if (rules.size > 0) this.#networks.set(networkId, rules)
    return rules
  }
}

/** A rule without ports counts as one. */
export function portsOf({ ports }: RuleRecord): number {
  return ports.length || 1
}
