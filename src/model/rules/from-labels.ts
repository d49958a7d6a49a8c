/**
 * Rules that the labels `ovl.rule.KEY.to` and `ovl.rule.KEY.port` of their clients define. ovl adds the label
 * `ovl.rule.KEY=DIGEST` to the endpoints, and the rule selects that label. The digest covers the target and the ports,
 * so containers that use one key for different rules do not get each other's.
 */
import { asOvlError, OvlError } from "../../base/errors.ts"
import { fnv1a } from "../../base/hash.ts"
import { LABELS_MAX } from "../../base/limits.ts"
import type { ClusterState } from "../cluster-state.ts"
import type { EndpointRecord } from "../endpoints/endpoint.ts"
import type { Labels } from "../labels.ts"
import { labelSelectorText } from "../services/selector.ts"
import type { RuleRecord } from "./rule.ts"
import { type RuleSettings, ruleKey, ruleSettings } from "./settings.ts"

/** The plural is matched so that it is reported as unknown. */
const PREFIX = /^ovl\.rules?\./
const SETTING_LABEL = /^ovl\.rule\.[\w-]{1,63}\.(to|port)$/
const DIGEST = /^[0-9a-f]{12}$/
const FORM_HINT = "write ovl.rule.KEY.to and ovl.rule.KEY.port, with letters, digits, - and _ in KEY"

export function isRuleLabel(label: string): boolean {
  return PREFIX.test(label)
}

export function hasRuleLabels(labels: Labels | undefined): boolean {
  return labels !== undefined && Object.keys(labels).some(isRuleLabel)
}

/** Returns `ovl.rule.KEY` for any label of that rule. It is the label that marks the rule's clients. */
export function clientLabelOf(label: string): string {
  return label.split(".", 3).join(".")
}

/** Returns the labels with `ovl.rule.KEY=DIGEST` for each valid rule, as far as an endpoint has room for them. */
export function withClientLabels(labels: Labels): Labels {
  if (!hasRuleLabels(labels)) return labels
  const given = withoutClientLabels(labels)
  const added = [...parseLabels(given).digests].slice(0, Math.max(0, LABELS_MAX - Object.keys(given).length))
  return { ...given, ...Object.fromEntries(added) }
}

/** Returns the rules that an endpoint's labels define, and an error for each rule that they fail to define. */
export function rulesOfLabels(labels: Labels = {}): { rules: RuleSettings[]; errors: OvlError[] } {
  const { digests, errors } = parseLabels(withoutClientLabels(labels))
  const rules: RuleSettings[] = []
  for (const [label, digest] of digests) {
    if (labels[label] === digest) rules.push(settingsOf(labels, label, labelSelectorText(label, digest)))
    else errors.push(invalid(label, `an endpoint stores at most ${LABELS_MAX} labels`, "use `ovl rule add`"))
  }
  return { rules, errors }
}

/** Returns the rules of an endpoint's labels that its network allows and does not have yet. */
export function missingRules(clusterState: ClusterState, { networkId, labels }: EndpointRecord): RuleSettings[] {
  if (!hasRuleLabels(labels) || !clusterState.networks.get(networkId)?.labelRules) return []
  const { rules } = rulesOfLabels(labels)
  const clients = new Set(rules.map(({ from }) => from))
  const candidates = [...clusterState.rulesOf(networkId)].filter(({ from }) => clients.has(from))
  const present = new Set(candidates.map((rule) => ruleKey(networkId, rule)))
  return rules.filter((rule) => !present.has(ruleKey(networkId, rule)))
}

/** Whether a rule from labels has lost its last client, or its network no longer allows such rules. */
export function hasRuleEnded(clusterState: ClusterState, { fromLabels, from, networkId }: RuleRecord): boolean {
  if (!fromLabels) return false
  if (!clusterState.networks.get(networkId)?.labelRules) return true
  return ![...clusterState.endpointsOfLabel(from)].some((each) => each.networkId === networkId)
}

function withoutClientLabels(labels: Labels): Labels {
  const isAdded = (label: string) => isRuleLabel(label) && label === clientLabelOf(label) && DIGEST.test(labels[label]!)
  return Object.fromEntries(Object.entries(labels).filter(([label]) => !isAdded(label)))
}

/** Returns the digest of each valid rule by its label `ovl.rule.KEY`, and the errors of the other rules. */
function parseLabels(labels: Labels): { digests: Map<string, string>; errors: OvlError[] } {
  const digests = new Map<string, string>()
  const errors: OvlError[] = []
  for (const [label, own] of Map.groupBy(Object.keys(labels).filter(isRuleLabel).sort(), clientLabelOf)) {
    // An unknown label voids its rule, because a mistyped `port` would otherwise allow all ports.
    const unknown = own.find((each) => !SETTING_LABEL.test(each))
    if (unknown) {
      errors.push(invalid(unknown, "unknown label", FORM_HINT))
      continue
    }
    try {
      digests.set(label, digestOf(settingsOf(labels, label, "any")))
    } catch (thrown) {
      const { message, hint } = asOvlError(thrown)
      errors.push(invalid(label, message, hint ?? FORM_HINT))
    }
  }
  return { digests, errors }
}

function settingsOf(labels: Labels, label: string, from: string): RuleSettings {
  const to = labels[`${label}.to`]
  if (to === undefined) throw new OvlError("rule_invalid", `the label ${label}.to is missing`)
  const ports = labels[`${label}.port`]?.split(/[\s,]+/).filter((each) => each !== "")
  // An unset variable in a Compose file gives an empty list, which must not allow all ports.
  if (ports?.length === 0)
    throw new OvlError("rule_invalid", "the list of ports is empty", { hint: "leave the label out to allow all ports" })
  return ruleSettings({ from, to: to.trim(), ports })
}

/** Endpoints store the digest, so its form must not change. */
function digestOf({ to, ports }: RuleSettings): string {
  const text = JSON.stringify([to, ports])
  const first = fnv1a(text)
  return [first, fnv1a(text, first)].map((hash) => (hash >>> 8).toString(16).padStart(6, "0")).join("")
}

function invalid(label: string, why: string, hint: string): OvlError {
  return new OvlError("rule_invalid", `${JSON.stringify(label.slice(0, 100))}: ${why}`, { hint })
}
