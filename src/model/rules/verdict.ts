/** Explains what a closed network does with a connection: the rule that allows it, or the command that would. */
import * as z from "zod"
import type { Catalog } from "../catalog.ts"
import type { NetworkRecord } from "../network.ts"
import { isNameSelector } from "../services/selector.ts"
import { allows, type Connection, type ConnectionEnd, resolveRule, sortedRules } from "./resolve.ts"
import { describeRule, ruleAddCommand, type RuleSettings, ruleSettings } from "./settings.ts"

export const verdictSchema = z.object({
  /** The id of the oldest rule that allows the connection; null if none does. */
  rule: z.string().nullable(),
  detail: z.string(),
  /** Without a rule, the command that adds one. */
  hint: z.string().nullable(),
})
export type Verdict = z.infer<typeof verdictSchema>

/** `service`: the name and port that the client has called, if `connection` leads to a member. */
type Judge = (connection: Connection, service?: { name: string; port: number }) => Verdict

/** Resolves the rules once, for any number of connections. Null for an open network. */
export function judgeOf(catalog: Catalog, network: NetworkRecord): Judge | null {
  if (!network.closed) return null
  const rules = sortedRules(catalog.rulesOf(network.id)).map((rule) => ({ rule, resolved: resolveRule(catalog, rule) }))
  return (connection, service) => {
    const { rule } = rules.find(({ resolved }) => allows(resolved, connection)) ?? {}
    if (rule) return { rule: rule.id, detail: `rule ${rule.id} allows ${describeRule(rule)}`, hint: null }
    const missing = narrowestRule(catalog, network.id, connection, service)
    const detail = `network ${network.name} is closed, and no rule allows ${describeRule(missing)}`
    return { rule: null, detail, hint: ruleAddCommand(network.name, missing) }
  }
}

/** By names where they work: a service with a workload's name may have other members, or other ports. */
export function narrowestRule(
  catalog: Catalog,
  networkId: string,
  ...[connection, service]: Parameters<Judge>
): RuleSettings {
  const { protocol, port } = connection
  const selectorsOf = ({ endpoint, address }: ConnectionEnd) =>
    endpoint && isNameSelector(endpoint.workload) ? [endpoint.workload, address] : [address]
  const portsOf = (number: number | undefined) => [protocol === "icmp" ? protocol : `${number}/${protocol}`]
  const targets = [
    ...(service && isNameSelector(service.name) ? [{ to: service.name, ports: portsOf(service.port) }] : []),
    ...selectorsOf(connection.to).map((to) => ({ to, ports: portsOf(port) })),
  ]
  const rules = targets.flatMap((to) => selectorsOf(connection.from).map((from) => ruleSettings({ from, ...to })))
  return rules.find((rule) => allows(resolveRule(catalog, { ...rule, networkId }), connection)) ?? rules.at(-1)!
}
