/** Converts between egress flows and what egress rules judge. */
import type { EgressConnection } from "../rules/egress.ts"
import { DNS_PREFIX } from "../services/selector.ts"
import { type FlowEnd, type FlowRow, splitFlowEnd } from "./flow.ts"

export function nameEnd(name: string): FlowEnd {
  return `name ${DNS_PREFIX}${name}`
}

/** Returns the name that the client has asked for, or null if the flow leads to a plain address. */
export function askedNameOf({ to }: Pick<FlowRow, "to">): string | null {
  const [kind, text] = splitFlowEnd(to)
  return kind === "name" ? text.slice(DNS_PREFIX.length) : null
}

/** Any other protocol than UDP and ICMP counts as TCP. It has no port, so only a rule without ports allows it. */
export function connectionOf(flow: Pick<FlowRow, "protocol" | "port">): {
  protocol: EgressConnection["protocol"]
  port: number
} {
  return { protocol: flow.protocol === "icmp" || flow.protocol === "udp" ? flow.protocol : "tcp", port: flow.port ?? 0 }
}
