/**
 * How a trace names what has dropped its packet. The detail of a hop crosses the wire, and `namesCause` reads it on the
 * other side, so the words must not change.
 */

export function ruleName(rule: {
  family: string
  table: string
  chain: string
  handle: number | bigint | null
}): string {
  const { family, table, chain, handle } = rule
  return `${handle === null ? "the policy" : `the rule with handle ${handle}`} of chain ${chain} in table ${family} ${table}`
}

/** `workload` is null for a rule that needs no place: one of the host, or of the only workload in question. */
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

/** A trace names a rule or a router's setting only if it has seen the packet end there. */
export function namesCause(detail: string): boolean {
  return /^(in \S+, )?the (rule|policy) |^rp_filter |^anti-spoofing | does not forward: /.test(detail)
}
