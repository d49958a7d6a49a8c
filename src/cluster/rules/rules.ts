/** Adds and removes rules. */
import { ENDPOINTS_PER_CALL_MAX } from "../../base/limits.ts"
import type { ClusterState } from "../../model/cluster-state.ts"
import * as keys from "../../model/store/keys.ts"
import { RULE_ID_CHARS, type RuleRecord } from "../../model/rules/rule.ts"
import {
  NETWORK_RULES_MAX,
  portsOf,
  RULES_MAX,
  ruleKey,
  type RuleSettings,
  ruleSettings,
  TENANT_RULE_PORTS_MAX,
} from "../../model/rules/settings.ts"
import { DEFAULT_TENANT } from "../../model/tenants/tenant.ts"
import { type ClusterContext, timestamp } from "../context.ts"
import { partCreation } from "../network-parts.ts"
import { changeCount, recordsExhausted } from "../record-limits.ts"
import { existingRecord, readRecord, recordsByIndex } from "../records.ts"
import type { Answer, Params } from "../rpc/methods.ts"
import { hasRoom } from "../tenants/quotas.ts"
import { type Decision, NETWORKS_LOCK, noChange, RULES_LOCK } from "../transactions.ts"
import type { Records } from "../draft.ts"
import { indexOf } from "../indexes.ts"
import { RuleTotals } from "./rule-totals.ts"
import { rulesOfLabels } from "../../model/rules/from-labels.ts"

/**
 * Builds a rule's record. The id is a hash of the network and the settings, so a network cannot have two equal rules.
 */
export function newRule(networkId: string, { from, to, ports }: RuleSettings, created: string): RuleRecord {
  const id = Bun.SHA256.hash(ruleKey(networkId, { from, to, ports }), "hex").slice(0, RULE_ID_CHARS)
  return { id, networkId, from, to, ports, created }
}

/**
 * Adds a rule, or returns an equal rule that already exists. Errors: network_not_found, records_exhausted, and the
 * errors of `ruleSettings`.
 */
export async function addRule(
  { store, clusterState, transactions, clock }: ClusterContext,
  { networkId, ...request }: Params<"addRule">,
): Promise<Answer<"addRule">> {
  const rule = newRule(networkId, ruleSettings(request), timestamp(clock))
  const { result, revision } = await transactions.run([RULES_LOCK], () => decideRule(store, clusterState(), rule))
  return { rule: result, revision }
}

/** Adds the rules of an endpoint's stored labels. Errors: endpoint_not_found, records_exhausted. */
export async function addLabelRules(
  { store, clusterState, transactions, clock }: ClusterContext,
  { id }: Params<"addLabelRules">,
): Promise<Answer<"addLabelRules">> {
  const endpoint = existingRecord(store, "endpoints", id)
  for (const settings of rulesOfLabels(endpoint.labels).rules) {
    const rule: RuleRecord = { ...newRule(endpoint.networkId, settings, timestamp(clock)), fromLabels: true }
    // NETWORKS_LOCK keeps the network from forbidding labels between the check and the commit.
    await transactions.run([NETWORKS_LOCK, RULES_LOCK], () =>
      readRecord(store, "networks", rule.networkId)?.labelRules
        ? decideRule(store, clusterState(), rule)
        : noChange(rule),
    )
  }
  return { revision: store.revision }
}

export function decideRule(store: Records, clusterState: ClusterState, rule: RuleRecord): Decision<RuleRecord> {
  const network = existingRecord(store, "networks", rule.networkId)
  const present = readRecord(store, "rules", rule.id)
  if (present) return noChange(present)
  if (!hasRoom({ store, clusterState, tenant: network.tenant }, "rules", RULES_MAX))
    throw recordsExhausted("rule", `${RULES_MAX} rules`)
  const totals = indexOf(store, RuleTotals)
  if (changeCount(store, "rules", 1).value > NETWORK_RULES_MAX && totals.rulesOn(network.id) >= NETWORK_RULES_MAX)
    throw recordsExhausted("rule", `${NETWORK_RULES_MAX} rules`, `network ${network.name}`)
  if (network.tenant !== DEFAULT_TENANT && totals.portsOn(network.id) + portsOf(rule) > TENANT_RULE_PORTS_MAX)
    throw recordsExhausted("rule", `${TENANT_RULE_PORTS_MAX} ports and ranges in its rules`, `network ${network.name}`)
  return partCreation(store, "rules", rule)
}

/** Returns as many of a network's rules as one transaction can remove. */
export function someRulesOn(store: Records, networkId: string): RuleRecord[] {
  return recordsByIndex(store, "rules", keys.networkRulesPrefix(networkId)).take(ENDPOINTS_PER_CALL_MAX).toArray()
}

/** Whether the network has a rule that no labels define. */
export function hasLastingRules(store: Records, networkId: string): boolean {
  return recordsByIndex(store, "rules", keys.networkRulesPrefix(networkId)).some(({ fromLabels }) => !fromLabels)
}
