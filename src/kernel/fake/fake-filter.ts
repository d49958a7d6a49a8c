/** The `FilterDriver` of `FakeKernel`. Its rules are a set of lines, and it has no connections. */
import { OvlError } from "../../base/errors.ts"
import { atOnce, type Steps } from "../../base/steps.ts"
import type { NamespacePath } from "../../model/kernel/dataplane.ts"
import type { FixedTable, RulesChange, RulesState } from "../../model/rules/tables.ts"
import type { FilterDriver } from "../kernel.ts"
import type { FakeHost } from "./fake-host.ts"

export class FakeFilter implements FilterDriver {
  /** The tables whose writes fail. */
  readonly refused = new Set<FixedTable | "rules">()

  constructor(private readonly host: FakeHost) {}

  fixedDifference(ns: NamespacePath, table: FixedTable): string[] | null {
    return this.host.namespaceAt(ns).fixedTables?.has(table) ? [] : null
  }

  writeFixed(ns: NamespacePath, table: FixedTable, isWanted: boolean): void {
    const namespace = this.#forWriting(ns, table)
    namespace.fixedTables ??= new Set()
    namespace.fixedTables[isWanted ? "add" : "delete"](table)
  }

  difference(ns: NamespacePath, state: () => RulesState): string[] | null {
    const { rules } = this.host.namespaceAt(ns)
    return rules ? [...rules.symmetricDifference(linesOf(state()))] : null
  }

  write(ns: NamespacePath, state: RulesState | null): void {
    this.#forWriting(ns, "rules").rules = state ? linesOf(state) : undefined
  }

  change(ns: NamespacePath, { before, after }: RulesChange): void {
    const namespace = this.#forWriting(ns, "rules")
    if (!namespace.rules?.isSupersetOf(linesOf(before))) throw new OvlError("rules_refused", "no such element")
    namespace.rules = namespace.rules.difference(linesOf(before)).union(linesOf(after))
  }

  deleteFlows(): Steps<number> {
    return atOnce(() => 0)
  }

  #forWriting(ns: NamespacePath, table: FixedTable | "rules") {
    if (this.refused.has(table)) throw new OvlError("rules_refused", `table ${table}: not supported`)
    return this.host.namespaceAt(ns)
  }
}

function linesOf({ groups, selectors, addresses }: RulesState): Set<string> {
  return new Set([
    ...groups
      .flat()
      .map((rule) => JSON.stringify(rule, (_, value) => (typeof value === "bigint" ? `${value}` : value))),
    ...selectors,
    ...addresses.map(({ selector, ip }) => `${selector} ${ip}`),
  ])
}
