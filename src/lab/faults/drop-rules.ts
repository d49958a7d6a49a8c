/**
 * Drops all frames of flows, by nf_tables rules of family bridge. The interfaces keep their carrier, as with a fault
 * somewhere between two switches.
 */
import { OvlError } from "../../base/errors.ts"
import { etherSaddr, iif, oif } from "../../kernel/firewall/matches.ts"
import { type Chain, replaceTable, ruleComments } from "../../kernel/firewall/nft-table.ts"
import { DROP, type Rule, rule } from "../../kernel/firewall/rule.ts"
import { LinuxError } from "../../linux/errno.ts"
import { NetfilterSocket } from "../../netlink/nfnetlink.ts"
import { PRIORITY_FILTER_BRIDGED } from "../../netlink/nft-rules.ts"
import type { Bridge } from "./bridges.ts"
import type { Flow } from "./flows.ts"

const TABLE = { family: "bridge", name: "ovl-lab" } as const
const CHAIN = "cuts"

/** Identifies the rule of a flow in the result of `readDropRules`. */
export function dropRuleKey(flow: Flow): string {
  return `${CHAIN} ${ruleOf(flow).comment}`
}

/** Empty on a kernel without nf_tables. */
export function readDropRules({ netns }: Bridge): Set<string> {
  return new Set(NetfilterSocket.useIfSupported(netns, (socket) => ruleComments(socket, TABLE)))
}

/** Replaces all rules of a bridge in one transaction. Errors: lab_cut_refused. */
export function writeDropRules({ netns }: Bridge, flows: readonly Flow[]): void {
  const chain: Chain = { name: CHAIN, hook: "forward", priority: PRIORITY_FILTER_BRIDGED, rules: flows.map(ruleOf) }
  try {
    replaceTable(netns, { ...TABLE, chains: flows.length > 0 ? [chain] : [] })
  } catch (error) {
    if (!(error instanceof LinuxError)) throw error
    throw new OvlError("lab_cut_refused", `lab: cannot block a link: ${error.message}`, {
      hint: "the kernel needs nf_tables for bridges (CONFIG_NF_TABLES_BRIDGE, module nf_tables)",
      cause: error,
    })
  }
}

function ruleOf({ from, sourceMac, to }: Flow): Rule {
  const devices = `iifname "${from}" oifname "${to}"`
  if (sourceMac === null) return rule([iif(from), oif(to)], DROP, `${devices} drop`)
  return rule([iif(from), oif(to), etherSaddr(sourceMac)], DROP, `${devices} ether saddr ${sourceMac} drop`)
}
