/** Plans the changes of a lab's rules, and of the settings that a network changes in place. Pure. */
import type { NetworkSpec } from "../../model/network.ts"
import type { Problem } from "../../model/node.ts"
import type { LabState } from "../saved-state.ts"
import { type LabRule, ruleName, type Topology } from "../topology.ts"
import type { ClusterStep } from "./steps.ts"

export interface ObservedRules {
  rules?: readonly (LabRule & { id: string; tenant?: string })[]
  switches?: readonly Pick<NetworkSpec, "name" | "closed" | "flows">[]
}

/** A warning for each closed network that the file opens, in place or by replacing it. */
export function openedWarnings(wanted: Topology, live: ObservedRules): Problem[] {
  const wasClosed = new Set(live.switches?.flatMap(({ name, closed }) => (closed ? name : [])))
  const opened = wanted.networks.filter(({ name, closed }) => !closed && wasClosed.has(name))
  return opened.map(({ name }) => ({
    code: "network_open",
    message: `network ${name} was closed, and the file opens it: everything passes there`,
    hint: "to keep it closed, add `closed: true` to its entry, and run `ovl lab up` with the file",
    level: "warning",
  }))
}

/**
 * New rules come first, so that a connection which both versions of the file allow is never refused. `outdated`: the
 * networks that are removed or replaced, with their rules.
 */
export function planRules(
  before: LabState | null,
  wanted: Topology,
  live: ObservedRules,
  outdated: readonly string[],
): ClusterStep[] {
  const present = (live.rules ?? []).filter(({ network }) => !outdated.includes(network))
  const rules = new Map(wanted.rules?.map((rule) => [ruleName(rule), rule]))
  const dropped = new Set(before?.rules?.map(({ name }) => name)).difference(rules)
  const missing = new Set(rules.keys()).difference(new Set(present.map(ruleName)))
  const changed = wanted.networks.filter(({ name, closed, flows }) => {
    const found = outdated.includes(name) ? undefined : live.switches?.find((each) => each.name === name)
    return found && (!found.closed !== !closed || !found.flows !== !flows)
  })
  return [
    ...Array.from(missing, (name): ClusterStep => ({ do: "rule-add", rule: rules.get(name)! })),
    ...changed.map(
      ({ name, closed = false, flows = false }): ClusterStep => ({ do: "network-update", name, closed, flows }),
    ),
    ...present
      .filter((rule) => dropped.has(ruleName(rule)))
      .map(({ id, tenant }): ClusterStep => ({ do: "rule-remove", id, tenant })),
  ]
}
