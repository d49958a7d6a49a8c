/** The nf_tables table of a site's router. Pure. */
import { daddr, dport, iif, IS_REPLY, l4proto, not, oif, saddr } from "../../kernel/firewall/matches.ts"
import type { Chain, Table } from "../../kernel/tables/table.ts"
import { ACCEPT, dnat, DROP, MASQUERADE, MASQUERADE_RANDOM, rule, snat, toText } from "../../kernel/firewall/rule.ts"
import { bareIp } from "../../model/addresses/ip.ts"
import type { LabHost } from "../topology.ts"
import { LAN_LINK, type LabSite, type Traffic } from "./site.ts"
import type { Contents } from "../../kernel/tables/contents.ts"
import { IP_PRIORITY } from "../../netlink/nft-changes.ts"

export const ROUTER_TABLE = { family: "ip", name: "ovl-lab" } as const

/**
 * Returns the NAT and filter rules of a site's router. `nodes` are the site's nodes; `uplink` is the router's interface
 * on the underlay.
 */
export function routerTable(site: LabSite, nodes: readonly LabHost[], uplink: string): Table {
  return { ...ROUTER_TABLE, chains: [...natChains(site, nodes, uplink), ...filterChains(site, uplink)] }
}

function natChains(site: LabSite, nodes: readonly LabHost[], uplink: string): Chain[] {
  const inbound = nodes.flatMap(({ address, publicAddress, forward = [] }) => {
    const forwarded = forward.map((traffic) => [daddr(bareIp(site.address)), matchOf(traffic)])
    const all = publicAddress === undefined ? forwarded : [[daddr(publicAddress)]]
    return all.map((matches) => rule([iif(uplink), ...matches], dnat(bareIp(address))))
  })
  const outbound = [
    ...nodes.flatMap(({ address, publicAddress }) =>
      publicAddress === undefined ? [] : rule([oif(uplink), saddr(bareIp(address))], snat(publicAddress)),
    ),
    rule([oif(uplink)], site.nat === "random-ports" ? MASQUERADE_RANDOM : MASQUERADE),
  ]
  return [
    { name: "inbound", type: "nat", hook: "prerouting", priority: IP_PRIORITY.dnat, rules: inbound },
    { name: "outbound", type: "nat", hook: "postrouting", priority: IP_PRIORITY.snat, rules: outbound },
  ]
}

function filterChains({ subnet, block, allow }: LabSite, uplink: string): Chain[] {
  const untranslated = [rule([iif(uplink), daddr(subnet)], DROP)]
  // The router drops unsolicited packets: conntrack would track an accepted one, and NAT could then no longer keep that
  // source port for a node.
  const input = [rule([l4proto("icmp")], ACCEPT), rule([iif(uplink), not(IS_REPLY)], DROP)]
  const forward = [
    ...block.map((traffic) => rule([...(traffic.ports ? [not(IS_REPLY)] : []), matchOf(traffic)], DROP)),
    ...(allow ?? []).map((traffic) => rule([iif(LAN_LINK), matchOf(traffic)], ACCEPT)),
    ...(allow ? [rule([iif(LAN_LINK), not(IS_REPLY)], DROP)] : []),
  ]
  return [
    { name: "private", hook: "prerouting", priority: IP_PRIORITY.raw, rules: untranslated },
    { name: "input", hook: "input", priority: IP_PRIORITY.filter, rules: input },
    { name: "forward", hook: "forward", priority: IP_PRIORITY.filter, rules: forward },
  ]
}

function matchOf({ protocol, ports }: Traffic) {
  return ports === null || protocol === "icmp" ? l4proto(protocol) : dport(protocol, ...ports)
}

/** Returns the arguments of the nft(8) commands that replace the nf_tables table of a site's router. */
export function tableCommands(
  { family, name: table, chains, sets = {}, maps = {} }: Table,
  rulesByChain: Contents["chains"] = new Map(),
): string[] {
  const add = (what: string, rest = "") => `add ${what} ${family} ${table} ${rest}`.trim()
  return [
    add("table"),
    `flush table ${family} ${table}`,
    ...Object.entries(sets).map(([name, key]) => `'${add("set", `${name} { type ${key.join(" . ")}; }`)}'`),
    ...Object.entries(maps).map(
      ([name, { key, value }]) => `'${add("map", `${name} { type ${key.join(" . ")} : ${value.join(" . ")}; }`)}'`,
    ),
    ...chains.flatMap(({ name, type = "filter", hook, priority, rules }) => [
      `'${add("chain", `${name} { type ${type} hook ${hook} priority ${priority}; }`)}'`,
      ...(rulesByChain.get(name) ?? rules).map((each) => add("rule", `${name} ${toText(each)}`)),
    ]),
  ]
}
