/**
 * Blocked links of a lab's switch: nf_tables rules of family bridge that drop the frames between two ports in both
 * directions. The interfaces keep their carrier, as with a fault somewhere between two switches.
 */
import { OvlError } from "../../base/errors.ts"
import { isErrno, LinuxError } from "../../linux/errno.ts"
import { attributesOf, GET_RULE, NetfilterSocket, text, textOf } from "../../netlink/nfnetlink.ts"
import type { BlockedLink } from "../topology.ts"
import { BLOCK_CHAIN, BLOCK_TABLE, dropRuleText } from "./plan.ts"
import { sortedPair } from "./desired.ts"
import { iif, oif } from "../../kernel/firewall/matches.ts"
import { type Chain, replaceTable } from "../../kernel/firewall/nft-table.ts"
import { DROP, type Rule, rule } from "../../kernel/firewall/rule.ts"
import { commentText, PRIORITY_FILTER_BRIDGED } from "../../netlink/nft-rules.ts"

/** Returns each blocked pair once. `namespace`: that of the switch. */
export function readBlockedLinks(namespace: string): BlockedLink[] {
  const found = rulesOf(namespace)
  const links = new Map<string, BlockedLink>()
  for (const object of found) {
    const attributes = attributesOf(object)
    if (textOf(attributes.get(1)) !== BLOCK_TABLE) continue
    const match = /iifname "(.+)" oifname "(.+)" drop/.exec(commentText(attributes.get(7)))
    const pair = match && sortedPair([match[1]!, match[2]!])
    if (pair) links.set(pair.join(" "), pair)
  }
  return [...links.values()]
}

/** Empty on a kernel without nf_tables for bridges. */
function rulesOf(namespace: string): Buffer[] {
  try {
    return NetfilterSocket.use(namespace, (socket) => socket.dump(GET_RULE, [text(1, BLOCK_TABLE)]))
  } catch (error) {
    if (isErrno(error, "EPROTONOSUPPORT", "EOPNOTSUPP")) return []
    throw error
  }
}

/** Replaces all blocked pairs by these, in one transaction. Errors: lab_cut_refused. */
export function writeBlockedLinks(namespace: string, links: readonly BlockedLink[]): void {
  const rules = links.flatMap(([a, b]) => [dropRule(a, b), dropRule(b, a)])
  const chain: Chain = { name: BLOCK_CHAIN, hook: "forward", priority: PRIORITY_FILTER_BRIDGED, rules }
  try {
    replaceTable(namespace, { family: "bridge", name: BLOCK_TABLE, chains: links.length > 0 ? [chain] : [] })
  } catch (error) {
    if (!(error instanceof LinuxError)) throw error
    throw new OvlError("lab_cut_refused", `lab: cannot block a link: ${error.message}`, {
      hint: "the kernel needs nf_tables for bridges (CONFIG_NF_TABLES_BRIDGE, module nf_tables)",
      cause: error,
    })
  }
}

function dropRule(from: string, to: string): Rule {
  return rule([iif(from), oif(to)], DROP, dropRuleText(from, to))
}
