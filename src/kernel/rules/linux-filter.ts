/** The `FilterDriver` of this machine. */
import { randomInt } from "node:crypto"
import { HOST_NAMESPACE, type NamespacePath } from "../../model/kernel/dataplane.ts"
import { FIXED_TABLE_NAMES, type FixedTable, RULES_TABLE, type RulesState } from "../../model/rules/tables.ts"
import { allConnections, deleteConnections, ipOfHex, type TrackedConnection } from "../firewall/conntrack.ts"
import { replaceTable } from "../tables/table.ts"
import { contentChanges, contentDifference, NO_CONTENTS } from "../tables/contents.ts"
import type { FilterDriver } from "../kernel.ts"
import type { NetworkTables } from "../network-tables.ts"
import { baseTable } from "./connection-chains.ts"
import { FIXED_TABLES } from "./fixed-tables.ts"
import { changedContents, contentsOf } from "./rules.ts"

const RULES = { name: RULES_TABLE, code: "rules_refused" } as const
const accessTo = (table: FixedTable) => ({ ...RULES, name: FIXED_TABLE_NAMES[table] })

export function linuxFilter(tables: NetworkTables): FilterDriver {
  return {
    fixedDifference: (ns, table) =>
      tables.difference(ns, accessTo(table), true, (socket) => {
        const { family, name, chains } = FIXED_TABLES[table]()
        return contentDifference(socket, { family, name, chains }, NO_CONTENTS)
      }),
    writeFixed: (ns, table, isWanted) =>
      tables.replace(ns, accessTo(table), isWanted, () =>
        replaceTable(ns, { ...FIXED_TABLES[table](), ...(!isWanted && { chains: [] }) }),
      ),
    difference: (ns, state, isKnown) =>
      tables.difference(ns, RULES, isKnown, (socket) => contentDifference(socket, baseTable(), contentsOf(state(), 0))),
    write: (ns, state) => tables.replace(ns, RULES, state !== null, () => writeRules(ns, state)),
    change: (ns, change) =>
      tables.commit(ns, RULES, contentChanges(baseTable(), ...changedContents(change, newEpoch()))),
    deleteFlows(ns, families, isGone) {
      const isStale = ({ protocol, originalSource, replyAddress }: TrackedConnection) =>
        protocol !== "tcp" && [originalSource, replyAddress].map(ipOfHex).some(isGone)
      return deleteConnections(allConnections(families), isStale, ns)
    },
  }
}

/** Random, because the marks of connections outlast the daemon, and a restored cluster repeats its revisions. */
function newEpoch(): number {
  return 2 * randomInt(1, 2 ** 31)
}

/** Uses every module that a closed network needs. Call it in a temporary namespace. Throws if one is missing. */
export function tryFilter(): void {
  writeRules(HOST_NAMESPACE, { families: [4], groups: [], selectors: [], addresses: [] })
  for (const table of Object.values(FIXED_TABLES)) replaceTable(HOST_NAMESPACE, table())
}

/** In one transaction; null removes the table. Throws `LinuxError`. */
function writeRules(ns: NamespacePath, state: RulesState | null): void {
  if (state === null) replaceTable(ns, { ...baseTable(), chains: [] })
  else replaceTable(ns, baseTable(), contentChanges(baseTable(), NO_CONTENTS, contentsOf(state, newEpoch())))
}
