/**
 * The texts with which a trace names what dropped its packet. They are sent between nodes, and the receiver matches
 * them with `namesCause`, so the words must not change.
 */
import type { FoundCause } from "./sought-packet.ts"

export function ruleName(rule: {
  family: string
  table: string
  chain: string
  handle: number | bigint | null
}): string {
  const { family, table, chain, handle } = rule
  return `${handle === null ? "the policy" : `the rule with handle ${handle}`} of chain ${chain} in table ${family} ${table}`
}

/**
 * Returns the text for a drop by a firewall rule. `workload` is null if the text need not say where the rule is: on the
 * host, or in the only workload in question.
 */
export function ruleDropText(workload: string | null, rule: Parameters<typeof ruleName>[0], packet: string): string {
  return `${workload === null ? "" : `in ${workload}, `}${ruleName(rule)} drops ${packet}`
}

export function rpFilterText(workload: string, source: string, device: string, why: string): string {
  return `rp_filter of ${workload} drops packets from ${source} at ${device}: ${why}`
}

export function antiSpoofText(source: string, why: string): string {
  return `anti-spoofing drops packets from ${source}: ${why}`
}

export function notForwardedText(workload: string, destination: string, sysctl: string): string {
  return `${workload} does not have ${destination} and does not forward: ${sysctl} is 0`
}

/** Entries of a full table expire all the time, so it counts as full from this share on. */
export const FULL_SHARE = 0.99

/** Returns a cause if the conntrack table is full, which drops the first packet of each new connection. */
export function conntrackFull(table: { count: number; max: number } | null, share = 1): FoundCause | null {
  if (table === null || table.max === 0 || table.count < table.max * share) return null
  const text = `the table of tracked connections is full: ${table.max} entries`
  return { text, hint: `sysctl -w net.netfilter.nf_conntrack_max=${table.max * 2}` }
}

/**
 * Returns whether a hop's detail names a rule or a router's setting, which a trace does only if it saw the drop there.
 */
export function namesCause(detail: string): boolean {
  return /^(in \S+, )?the (rule|policy) |^rp_filter |^anti-spoofing | does not forward: /.test(detail)
}
