/** The tables that are the same in every network that has them. Pure. */
import type { FixedTable } from "../../model/rules/tables.ts"
import { metaMark, network } from "../firewall/matches.ts"
import type { Table } from "../tables/table.ts"
import { ACCEPT, DROP, rule, sequence, setMark } from "../firewall/rule.ts"
import { flowsTable, remoteFramesTable } from "../flows/tables.ts"
import { handoverTable } from "../shortcut/handover.ts"
import { ALLOWED_MARK } from "./marks.ts"

/** After br_netfilter, which calls the IP hooks at -1. */
const GATE_PRIORITY = 100

export const FIXED_TABLES: Record<FixedTable, Table> = {
  gate: gate(),
  handover: handoverTable(),
  remoteFrames: remoteFramesTable(),
  flows: flowsTable(),
}

/** Drops what the rules have not marked, so the network is closed without their table, br_netfilter or the bridge's flags. */
function gate(): Table {
  const rules = [
    // The mark would choose the route of the VXLAN packet.
    rule([metaMark(ALLOWED_MARK)], sequence(setMark(0), ACCEPT)),
    rule([network("arp")], ACCEPT),
    // Not a policy: that would drop allowed packets while the table is being deleted.
    rule([], DROP),
  ]
  const chains = [{ name: "forward", hook: "forward", priority: GATE_PRIORITY, rules } as const]
  return { family: "bridge", name: "ovl_gate", chains }
}
