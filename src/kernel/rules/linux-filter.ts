/** The `FilterDriver` of this machine. */
import { randomInt } from "node:crypto"
import { tryOr } from "../../base/errors.ts"
import { HOST_NAMESPACE, type NamespacePath } from "../../model/kernel/dataplane.ts"
import { allConnections, deleteConnections, ipOfHex, type TrackedConnection } from "../firewall/conntrack.ts"
import type { FilterDriver } from "../kernel.ts"
import { baseTable, NO_REFUSALS, refusalChain } from "./connection-chains.ts"
import { FIXED_TABLES } from "./fixed-tables.ts"
import { changedContents, contentsOf } from "./rules.ts"
import { OwnedTable, type TableContext } from "../tables/owned-table.ts"
import { networkTable } from "../tables/network-table.ts"
import type { FixedTable, RulesState } from "../../model/rules/tables.ts"
import { NO_CONTENTS } from "../tables/contents.ts"

export function linuxFilter(context: TableContext): FilterDriver {
  const rules = networkTable(context, baseTable(), "rules_refused")
  const fixed = (ns: NamespacePath, table: FixedTable) =>
    networkTable(context, FIXED_TABLES[table], "rules_refused")(ns)
  return {
    fixedDifference: (ns, table) => (fixed(ns, table).isVerified() ? [] : fixed(ns, table).difference()),
    writeFixed: (ns, table, isWanted) => fixed(ns, table).replace(isWanted ? NO_CONTENTS : null),
    difference: (ns, state, isKnown) =>
      isKnown && rules(ns).isVerified() ? [] : rules(ns).difference(contentsOf(state(), 0)),
    write: (ns, state) => writeRules(rules(ns), state),
    change: (ns, change) => rules(ns).change(...changedContents(change, newEpoch())),
    deleteFlows(ns, families, isGone) {
      const isStale = ({ protocol, originalSource, replyAddress }: TrackedConnection) =>
        protocol !== "tcp" && [originalSource, replyAddress].map(ipOfHex).some(isGone)
      return deleteConnections(allConnections(families), isStale, ns)
    },
  }
}

/**
 * The chain that drops unmarked packets gets its rules last and loses them first. A packet can pass one chain before a
 * commit and the next after it, and the chains of a deleted table work until their hooks are unregistered, one by one.
 */
function writeRules(table: OwnedTable, state: RulesState | null): void {
  const refusing = { ...NO_CONTENTS, chains: new Map([refusalChain()]) }
  const passing = { ...NO_CONTENTS, chains: new Map([NO_REFUSALS]) }
  if (state === null) {
    // Another program may have deleted the chain.
    tryOr(undefined, () => table.change(refusing, passing))
    table.replace(null)
  } else if (table.matches(null)) {
    table.replace(contentsOf(state, newEpoch(), NO_REFUSALS))
    table.change(passing, refusing)
  } else table.replace(contentsOf(state, newEpoch()))
}

/** Random, because the marks of connections outlast the daemon, and a restored cluster repeats its revisions. */
function newEpoch(): number {
  return 2 * randomInt(1, 2 ** 31)
}

/** Uses every module that a closed network needs. Call it in a temporary namespace. Throws if one is missing. */
export function tryFilter(): void {
  const contents = contentsOf({ families: [4], groups: [], selectors: [], addresses: [] }, newEpoch())
  new OwnedTable(HOST_NAMESPACE, baseTable()).replace(contents)
  for (const table of Object.values(FIXED_TABLES)) new OwnedTable(HOST_NAMESPACE, table).replace()
}
