/**
 * Builds the chains that tell OVL-GUARD which IPv6 packets only cross a bridge. iptables has a match for that, but a
 * saved `nft list ruleset` with it does not load. This file does no I/O.
 */
import type { FirewallState } from "../../model/kernel/firewall.ts"
import type { Table } from "../tables/table.ts"
import { BRIDGED_SETS, IS_BRIDGED, markBit, network } from "./matches.ts"
import { rule, setMarkBits } from "./rule.ts"
import { IP_PRIORITY } from "../../netlink/nft-changes.ts"

/** Such a packet has this bit in its mark while it passes the table `filter`. */
export const BRIDGED_BIT = 0x0400_0000

export function bridgedMarking({ egress }: Pick<FirewallState, "egress">): Pick<Table, "chains" | "expiringSets"> {
  if (!(egress?.ipv6?.bridgesFiltered && egress.ipv6.guarded)) return { chains: [] }
  const set = rule([network(6), IS_BRIDGED], setMarkBits(BRIDGED_BIT, BRIDGED_BIT))
  const clear = rule([network(6), markBit(BRIDGED_BIT), IS_BRIDGED], setMarkBits(0, BRIDGED_BIT))
  return {
    chains: [
      { name: "mark-bridged", hook: "forward", priority: IP_PRIORITY.filter - 1, rules: [set] },
      { name: "unmark-bridged", hook: "forward", priority: IP_PRIORITY.filter + 1, rules: [clear] },
    ],
    expiringSets: BRIDGED_SETS,
  }
}
