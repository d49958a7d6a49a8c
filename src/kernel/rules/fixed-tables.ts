/** The tables that are the same in every network that has them. Pure. */
import type { FixedTable } from "../../model/rules/tables.ts"
import { metaMark, network } from "../firewall/matches.ts"
import { chainAt, type Table } from "../tables/table.ts"
import { ACCEPT, DROP, rule, sequence, setMark } from "../firewall/rule.ts"
import { flowsTable, remoteFramesTable } from "../flows/tables.ts"
import { handoverTable } from "../fast-path/handover.ts"
import { ALLOWED_MARK } from "./marks.ts"

/** The chain of the table `bridge ovl_gate` runs after br_netfilter, which calls the IP hooks at priority -1. */
const GATE_PRIORITY = 100

export const FIXED_TABLES: Record<FixedTable, Table> = {
  gate: gate(),
  handover: handoverTable(),
  remoteFrames: remoteFramesTable(),
  flows: flowsTable(),
}

/**
 * Builds the table `bridge ovl_gate`, which drops frames that the rules have not marked as allowed. The network thus
 * stays closed even if the rules' table, br_netfilter or the bridge's filter flags are missing.
 */
function gate(): Table {
  const rules = [
    // The mark is cleared, because it would choose the route of the outer VXLAN packet.
    rule([metaMark(ALLOWED_MARK)], sequence(setMark(0), ACCEPT)),
    rule([network("arp")], ACCEPT),
    // The drop is a rule, because a chain policy would drop allowed packets while the table is being deleted.
    rule([], DROP),
  ]
  const chains = [chainAt("forward", GATE_PRIORITY, rules)]
  return { family: "bridge", name: "ovl_gate", chains }
}
