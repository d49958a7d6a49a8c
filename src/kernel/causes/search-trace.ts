/** Lets the kernel trace the packets of a search through nf_tables. */
import { unlessRefused } from "../../linux/errno.ts"
import { familyOf } from "../../model/addresses/ip.ts"
import type { NamespacePath } from "../../model/kernel/dataplane.ts"
import { NftTrace } from "../../netlink/nft-trace.ts"
import { daddr, dport, etherDaddr, l4proto, limitRate, saddr, sport, vniRange } from "../firewall/matches.ts"
import { type FirewallRule, type Match, rule, TRACE } from "../firewall/rule.ts"
import { type Chain, chainAt, creationOf, FAMILY_NUMBERS } from "../tables/table.ts"
import type { Passage } from "./passage.ts"

export const SEARCH_TABLE = "ovl-trace-cause"
/** The chains at which a traced packet is first seen. */
export const FIRST_CHAINS = ["ingress", "prerouting", "output"]
/** The first chains run before defragmentation and the table `raw`, and the last chains after source NAT. */
const PRIORITY = { first: -500, last: 500 }
/** The most packets that one rule marks in a second. Users' traffic may match too, and tracing a packet is costly. */
const TRACED_PER_SECOND = 100

/**
 * Starts to trace the packets. The tables vanish when the trace is closed or the process ends. Returns null if the
 * kernel cannot trace.
 */
export function startTrace(netns: NamespacePath, passages: readonly Passage[]): NftTrace | null {
  const rules = passages.flatMap((passage) => markingRule(passage) ?? [])
  const first = (hook: Chain["hook"]): Chain => chainAt(hook, PRIORITY.first, rules)
  // An empty chain reports the packet's headers, which shows what NAT has made of them.
  const last = (hook: Chain["hook"]): Chain => chainAt(hook, PRIORITY.last, [])
  const chains = [first("prerouting"), first("output"), last("input"), last("postrouting")]
  const table = (family: "bridge" | "netdev", name: string, chain: Chain) => ({
    family: FAMILY_NUMBERS[family],
    changes: creationOf({ family, name, chains: [chain] }, true),
  })
  // The tables of devices and bridges see an arriving packet before the family `inet` does.
  const devices = [...new Set(passages.flatMap(({ arrival }) => arrival?.name ?? []))]
  const early = devices.map((device, at) => table("netdev", `${SEARCH_TABLE}-${at}`, { ...first("ingress"), device }))
  const hasPorts = ({ stack, arrival }: Passage) => stack.links.some(({ master }) => master === arrival?.index)
  if (passages.some(hasPorts)) early.push(table("bridge", SEARCH_TABLE, first("prerouting")))
  return unlessRefused(
    () => new NftTrace(netns, creationOf({ family: "inet", name: SEARCH_TABLE, chains }, true), early),
  )
}

function markingRule({
  packet: { protocol, from, to, port, sourcePort, vni, bridgedTo },
}: Passage): FirewallRule | null {
  const matches = [daddr(to), ...(from === null ? [] : [saddr(from)])]
  const marking = (all: Match[]) => rule([...all, limitRate(TRACED_PER_SECOND)], TRACE, "ovl trace")
  if (bridgedTo) return marking([etherDaddr(bridgedTo)])
  // The family `inet` sees no ARP, so the rules for a silent neighbour are only read.
  if (protocol === "arp") return null
  if (protocol === "icmp") return marking([...matches, l4proto(familyOf(to) === 4 ? "icmp" : "icmp6")])
  if (port !== undefined) matches.push(dport(protocol, port))
  if (sourcePort !== undefined) matches.push(sport(protocol, sourcePort))
  if (vni !== undefined) matches.push(vniRange(vni, vni))
  return marking(matches)
}
