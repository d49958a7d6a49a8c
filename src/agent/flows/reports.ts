/** The flows of a network as the API shows them, and the rules that would allow them. */
import { OvlError } from "../../base/errors.ts"
import { compareTexts } from "../../base/sort.ts"
import { forEachInSlices } from "../../linux/slices.ts"
import { ChangingPortFinder, type ChangingPorts } from "../../model/flows/changing-ports.ts"
import {
  type FlowQuery,
  type FlowReport,
  type FlowView,
  flowKey,
  type SeenFlow,
  type Suggestion,
  type SuggestionQuery,
  splitFlowEnd,
} from "../../model/flows/flow.ts"
import { EndsWithComposeRuns } from "../../model/flows/compose-runs.ts"
import { EgressEnds, type EgressRules, withoutUsedLookups } from "../../model/flows/egress-ends.ts"
import { FlowEnds } from "../../model/flows/flow-ends.ts"
import { PeerRuleFinder } from "../../model/flows/peers.ts"
import { joinRules, RuleFinder } from "../../model/flows/suggest.ts"
import { flowPortText, LOOKUP } from "../../model/flows/text.ts"
import type { Problem } from "../../model/nodes/node.ts"
import { sortedRules } from "../../model/rules/resolve.ts"
import { describeRule, ruleAddCommand, type RuleSettings } from "../../model/rules/settings.ts"
import { type Collected, type CollectOptions, collectFlows } from "./collect.ts"
import { DNS_PORT } from "../../model/dns/queries.ts"

const FLOWS_NAMED_MAX = 3

/** Returns the network's flows, sorted by client, server and port. Throws the errors of `collectFlows`. */
export async function flowReport(options: CollectOptions, query: FlowQuery): Promise<FlowReport> {
  return reportFor(await collectFlows(options, query), query)
}

export async function reportFor(collected: Collected, { egress }: Pick<FlowQuery, "egress">): Promise<FlowReport> {
  const { network, clusterState, flows, removed, coverage } = collected
  const ends = egress
    ? new EgressEnds(clusterState, network, new EndsWithComposeRuns(clusterState, network, removed, []))
    : new FlowEnds(clusterState, network.id, removed)
  const ruleOf = ends.judge(sortedRules(clusterState.rulesOf(network.id)))
  const views: FlowView[] = []
  await forEachInSlices(egress ? withoutUsedLookups(flows) : flows, (flow) => {
    const allowedBy = ruleOf(flow)?.id ?? null
    const isMissing = flow.verdict === "refused" && allowedBy === null
    views.push({ ...viewOf(flow), allowedBy, ...(isMissing && { missingRules: ends.narrowestRules(flow) }) })
  })
  views.sort(
    (a, b) =>
      compareTexts(a.from, b.from) ||
      compareTexts(a.to, b.to) ||
      compareTexts(a.protocol, b.protocol) ||
      (a.port ?? 0) - (b.port ?? 0) ||
      compareTexts(a.verdict, b.verdict),
  )
  return { ...coverage, flows: views }
}

function viewOf({
  protocol,
  port,
  verdict,
  connections,
  last,
  address,
  ...ends
}: SeenFlow): Omit<FlowView, "allowedBy"> {
  const [fromKind, from] = splitFlowEnd(ends.from)
  const [toKind, to] = splitFlowEnd(ends.to)
  // A recorded flow had at least one connection, even if its start was not counted.
  const counts = { connections: Math.max(1, connections), last: new Date(last).toISOString() }
  return { from, fromKind, to, toKind, protocol, port, verdict, ...counts, ...(address && { address }) }
}

/** Returns the rules that the network lacks for its recorded flows. Throws the errors of `collectFlows`. */
export async function suggestRules(options: CollectOptions, query: SuggestionQuery): Promise<Suggestion> {
  if (query.egress && query.widen)
    throw new OvlError("options_conflict", "--egress and --widen exclude each other", { hint: "leave one out" })
  const collected = await collectFlows(options, query)
  return query.egress ? egressSuggestionFor(collected) : suggestionFor(collected, query)
}

export async function suggestionFor(
  collected: Collected,
  { widen }: Pick<SuggestionQuery, "widen">,
): Promise<Suggestion> {
  const { network, clusterState, flows, removed, stopped, coverage } = collected
  const ends = new FlowEnds(clusterState, network.id, removed, stopped)
  const existing = [...clusterState.rulesOf(network.id)]
  const seen = await withoutVerdicts(flows.values().filter((flow) => !ends.leadsNowhere(flow)))
  const peers = new PeerRuleFinder(ends)
  await forEachInSlices(peers.read(seen), () => {})
  const found = widen ? await widerRules(peers, existing) : []
  // Flows to services come first: a rule for a service also allows connections to its members' own addresses.
  for (const isToService of [true, false]) {
    const finder = new RuleFinder(ends)
    const ruleOf = ends.judge([...existing, ...joinRules(found)])
    const part = seen.filter(({ to }) => to.startsWith("service ") === isToService)
    await forEachInSlices(part, (flow) => finder.add(flow, !ruleOf(flow)))
    await forEachInSlices(finder.find(found), () => {})
  }
  const rules = joinRules(found)
  const ruleOf = ends.judge([...existing, ...rules])
  const left = [] as SeenFlow[]
  await forEachInSlices(seen, (flow) => ruleOf(flow) ?? left.push(flow))
  const problems = [...coverage.problems]
  const wider = widen ? [] : await widerRules(peers, [...existing, ...rules])
  if (wider.length > 0) problems.push(betweenPeers(wider, network.name))
  problems.push(...(await gapsOf(ends, { seen, left, existingRuleOf: ends.judge(existing) }, network.name)))
  return { ...coverage, problems, rules }
}

export async function egressSuggestionFor(collected: Collected): Promise<Suggestion> {
  const { network, clusterState, flows, removed, stopped, coverage } = collected
  const ends = new EndsWithComposeRuns(clusterState, network, removed, stopped)
  const egress = new EgressEnds(clusterState, network, ends)
  const existing = [...clusterState.rulesOf(network.id)]
  const seen = await withoutVerdicts(withoutUsedLookups(flows))
  const found: EgressRules = { connections: [], allowedLookups: [], refusedLookups: [] }
  await forEachInSlices(egress.findRules(seen, existing, found), () => {})
  const rules = [...found.connections, ...found.allowedLookups, ...found.refusedLookups]
  const ruleOf = egress.judge([...existing, ...rules])
  const existingRuleOf = egress.judge(existing)
  const left = [] as SeenFlow[]
  const gained = [] as SeenFlow[]
  await forEachInSlices(seen, (flow) => {
    if (!ruleOf(flow)) left.push(flow)
    else if (!existingRuleOf(flow)) gained.push(flow)
  })
  const gaps = await gapsOf(ends, { seen, left, existingRuleOf, egress }, network.name)
  return {
    ...coverage,
    problems: [...coverage.problems, ...gaps, ...doubtsOf(found, gained, olderClients(collected))],
    rules,
  }
}

/** Returns the workloads that may have looked names up before the recording began. */
function olderClients({ clusterState, network, missedUntil = 0 }: Collected): Set<string> {
  const older = [...clusterState.endpointsOf(network.id)].filter(({ created }) => Date.parse(created) < missedUntil)
  return new Set(older.map(({ workload }) => `workload ${workload}`))
}

/** Returns warnings about the egress rules that need a second look. `flows` are those that the rules newly allow. */
function doubtsOf(
  { allowedLookups, refusedLookups }: EgressRules,
  flows: readonly SeenFlow[],
  older: ReadonlySet<string>,
): Problem[] {
  const doubt = (what: string, items: string[], hint: string): Problem[] =>
    items.length > 0
      ? [{ code: "flows_rule_uncertain", message: `${what}: ${listOf(items, String)}`, hint, level: "warning" }]
      : []
  const ends = ({ from, to }: RuleSettings) => `${from} to ${to}`
  const isOlder = ({ from, to, connections }: SeenFlow) =>
    (connections === 0 || older.has(from)) && to.startsWith("address ")
  return [
    ...doubt(
      "only looked up, so the rule allows just the lookup and ping",
      allowedLookups.map(ends),
      "if the workload connects there at times, add the port",
    ),
    ...doubt(
      "refused at the lookup, so the port is unknown and the rule allows all",
      refusedLookups.map(ends),
      "add --port if you know it",
    ),
    ...doubt(
      "the workload is older than the recording, so no name is known",
      flows.filter(isOlder).map(flowText),
      "if it has looked the address up, it needs a dns: rule; restart it, and suggest again",
    ),
    ...doubt(
      "a rule for a name server lets every name out",
      flows.filter(({ port }) => port === DNS_PORT).map(flowText),
      "leave it out if the workload can use its default name server",
    ),
  ]
}

type RuleOf = (flow: SeenFlow) => RuleSettings | undefined

interface JudgedFlows {
  seen: SeenFlow[]
  left: SeenFlow[]
  existingRuleOf: RuleOf
  /** Set if the flows leave the network. */
  egress?: EgressEnds
}

/** Returns warnings about the flows that are `left` without a rule, and about ports that seem to change. */
async function gapsOf(
  ends: FlowEnds,
  { seen, left, existingRuleOf, egress }: JudgedFlows,
  network: string,
): Promise<Problem[]> {
  const problems: Problem[] = []
  const isCurrent = ({ from, to }: SeenFlow) => !ends.isRemoved(from) && !ends.isRemoved(to)
  const { current, former } = Object.groupBy(left, (flow) => (isCurrent(flow) ? "current" : "former"))
  if (current) problems.push(withoutRule(current))
  if (former) problems.push(ofRemovedWorkloads(former, network, egress?.narrowestRules(former[0]!)[0]))
  const leftOut = new Set(former)
  const changing = await changingPorts(
    ends,
    seen.filter((flow) => !leftOut.has(flow)),
    existingRuleOf,
  )
  if (changing.length > 0) problems.push(portsChange(changing, ends, network))
  return problems
}

async function widerRules(peers: PeerRuleFinder, rules: readonly RuleSettings[]): Promise<RuleSettings[]> {
  const found: RuleSettings[] = []
  await forEachInSlices(peers.find(rules, found), () => {})
  return joinRules(found)
}

function betweenPeers(rules: readonly RuleSettings[], network: string): Problem {
  const isWithinGroup = ({ from, to }: RuleSettings) => Number(from === to)
  const wider = rules.toSorted((a, b) => isWithinGroup(b) - isWithinGroup(a))
  return {
    code: "flows_between_peers",
    message: `peers connect to each other, and the rules fit only their present roles; a failover may need ${listOf(wider, describeRule)}`,
    hint: `\`ovl rule suggest ${network} --widen\` prints the wider rules, such as \`${ruleAddCommand(network, wider[0]!)}\``,
    level: "warning",
  }
}

function ofRemovedWorkloads(flows: readonly SeenFlow[], network: string, example?: RuleSettings): Problem {
  const command = example ? ruleAddCommand(network, example) : "ovl rule add"
  return {
    code: "flows_without_rule",
    message: `left out, since a workload was removed: ${listOf(flows, flowText)}`,
    hint: `if the workload will run again, as a nightly job does, write its rule with \`${command}\``,
    level: "warning",
  }
}

/** Names the first few items, and counts the others. */
function listOf<T>(items: readonly T[], textOf: (item: T) => string): string {
  const named = items.slice(0, FLOWS_NAMED_MAX).map(textOf).join(", ")
  return items.length > FLOWS_NAMED_MAX ? `${named}, and ${items.length - FLOWS_NAMED_MAX} more` : named
}

async function changingPorts(ends: FlowEnds, flows: SeenFlow[], ruleOf: RuleOf): Promise<ChangingPorts[]> {
  const finder = new ChangingPortFinder(ends)
  const needed = new Set<SeenFlow>()
  await forEachInSlices(flows, (flow) => {
    finder.add(flow)
    if (!ruleOf(flow)) needed.add(flow)
  })
  const found: ChangingPorts[] = []
  await forEachInSlices(
    finder.find((flow) => needed.has(flow)),
    (each) => each && found.push(each),
  )
  return found
}

function portsChange(changing: readonly ChangingPorts[], ends: FlowEnds, network: string): Problem {
  const named = listOf(changing, ({ flows }) => {
    const others = flows.length > 1 ? ` and ${flows.length - 1} other ports` : ""
    return flowText(flows[0]!) + others
  })
  const { flows, range } = changing[0]!
  const [rule] = ends.narrowestRules(flows[0]!)
  const example = rule
    ? `ovl rule add ${network} --from ${rule.from} --to ${rule.to} --port ${range}`
    : `--port ${range}`
  return {
    code: "flows_ports_change",
    message: `these ports seem to change with each transfer, and the rules allow only those seen: ${named}`,
    hint: `unless they are fixed, allow the program's whole range, such as \`${example}\``,
    level: "warning",
  }
}

function flowText(flow: SeenFlow): string {
  const { from, to } = viewOf(flow)
  return flow.protocol === LOOKUP ? `${from} to ${to}` : `${from} to ${to} on ${flowPortText(flow)}`
}

/** Merges the flows that were allowed and refused at different times. A merged flow counts as refused. */
async function withoutVerdicts(flows: Iterable<SeenFlow>): Promise<SeenFlow[]> {
  const merged = new Map<string, SeenFlow>()
  await forEachInSlices(flows, (flow) => {
    const known = merged.getOrInsert(flowKey({ ...flow, verdict: "allowed" }), flow)
    if (flow.verdict === "refused") known.verdict = flow.verdict
    known.families = known.families.union(flow.families)
  })
  return [...merged.values()]
}

function withoutRule(flows: readonly SeenFlow[]): Problem {
  const message = `left out, since a rule would allow more than was seen: ${listOf(flows, flowText)}`
  return {
    code: "flows_without_rule",
    message,
    hint: "for one that is needed, write a wider rule; `ovl rule add` without --port allows every protocol",
    level: "warning",
  }
}
