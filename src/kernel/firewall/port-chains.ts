/**
 * Builds iptables rules for published ports, without I/O. They serve long ranges, and all ports where the nf_tables
 * maps cannot be used. Many rules are divided by port into a tree of chains, so that a packet passes a few dozen at
 * most.
 */
import type { PublishedPort } from "../../model/kernel/firewall.ts"
import { daddr, dport } from "./matches.ts"
import { dnat, jump, type FirewallRule, rule } from "./rule.ts"

export const PORTS_CHAIN = "OVL-PORTS"
/** The maximum number of ports in one chain. A chain with more ports is divided into about this many branches. */
const RULES_PER_CHAIN_MAX = 8

/** Returns the tree of chains by name. Its root is PORTS_CHAIN. */
export function portChains(ports: readonly PublishedPort[]): Map<string, FirewallRule[]> {
  const chains = new Map<string, FirewallRule[]>()
  const add = (name: string, members: readonly PublishedPort[]): string => {
    const rules: FirewallRule[] = []
    chains.set(name, rules)
    if (members.length <= RULES_PER_CHAIN_MAX) rules.push(...members.map(publishRule))
    else for (const group of divide(members)) rules.push(branch(group, add(`${PORTS_CHAIN}-${chains.size}`, group)))
    return name
  }
  add(PORTS_CHAIN, ports.flatMap(unshifted))
  return chains
}

/** Splits a range whose ports change into single ports, because `nft list ruleset` cannot print iptables' shift. */
function unshifted(range: PublishedPort): PublishedPort[] {
  const { hostPort, port, count } = range
  if (port === hostPort) return [range]
  return Array.from({ length: count }, (_, at) => ({ ...range, hostPort: hostPort + at, port: port + at, count: 1 }))
}

/** Divides the ports into groups, each with one protocol and ascending port numbers. */
function divide(ports: readonly PublishedPort[]): PublishedPort[][] {
  const size = Math.ceil(ports.length / RULES_PER_CHAIN_MAX)
  const sorted = ports.toSorted((a, b) => a.hostPort - b.hostPort)
  return [...Map.groupBy(sorted, ({ protocol }) => protocol).values()].flatMap((group) => [
    ...Map.groupBy(group, (_, at) => Math.floor(at / size)).values(),
  ])
}

/**
 * Returns the rule that jumps to a group's chain. It is not a `goto`, because ports on different addresses can make two
 * branches overlap.
 */
function branch(group: readonly PublishedPort[], chain: string): FirewallRule {
  const last = Math.max(...group.map(({ hostPort, count }) => hostPort + count - 1))
  return rule([dport(group[0]!.protocol, group[0]!.hostPort, last)], jump(chain))
}

function publishRule({ protocol, address, hostPort, port, count, to }: PublishedPort): FirewallRule {
  const where = address === null ? [] : [daddr(`${address}/${address.includes(":") ? 128 : 32}`)]
  const action = count === 1 ? dnat(to, port) : dnat(to)
  return rule([...where, dport(protocol, hostPort, hostPort + count - 1)], action, "published")
}
