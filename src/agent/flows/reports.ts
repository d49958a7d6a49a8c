/** The flows of a network as the API shows them. */
import { compareTexts } from "../../base/sort.ts"
import { forEachInSlices } from "../../linux/runtime/slices.ts"
import { aliasesOf } from "../../model/endpoints/aliases.ts"
import { bareAddressesOf } from "../../model/endpoints/endpoint.ts"
import { identityOf } from "../../model/endpoints/lasting-identity.ts"
import { EgressEnds, withoutUsedLookups } from "../../model/flows/egress-ends.ts"
import { type FlowQuery, type FlowReport, type FlowView, type SeenFlow, splitFlowEnd } from "../../model/flows/flow.ts"
import { FlowEnds } from "../../model/flows/flow-ends.ts"
import { HANDSHAKE_MS } from "../../model/flows/history.ts"
import { lockedEnds } from "../../model/rules/open-part.ts"
import { sortedRules } from "../../model/rules/resolve.ts"
import { type Collected, type CollectOptions, collectFlows } from "./collect.ts"

/** Returns the network's flows, sorted by client, server and port. Throws the errors of `collectFlows`. */
export async function flowReport(options: CollectOptions, query: FlowQuery): Promise<FlowReport> {
  return reportFor(await collectFlows(options, query), query)
}

export async function reportFor(collected: Collected, { egress }: Pick<FlowQuery, "egress">): Promise<FlowReport> {
  const { network, clusterState, flows, removed, stopped, coverage } = collected
  const inner = new FlowEnds(clusterState, network.id, removed)
  const ends = egress ? new EgressEnds(clusterState, network, inner) : inner
  const ruleOf = ends.judge(sortedRules(clusterState.rulesOf(network.id)))
  const isLocked = lockedEnds(clusterState, network)
  const mayCloseEgress = clusterState.networks
    .values()
    .some((each) => each.closedEgress && each.tenant === network.tenant)
  // Another network of the client may close its egress. Only a refusal shows that.
  const needsRule = (flow: SeenFlow) =>
    egress
      ? network.closedEgress || (mayCloseEgress && flow.verdict === "refused")
      : inner.leadsTo(flow, isLocked) && (flow.verdict === "refused" || !inner.leadsNowhere(flow))
  const views: FlowView[] = []
  await forEachInSlices(egress ? withoutUsedLookups(flows) : flows, (flow) => {
    if (flow.isRelayed) return
    const allowedBy = ruleOf(flow)?.id ?? null
    const refusedNow = allowedBy === null && needsRule(flow)
    const isMissing = refusedNow || (flow.verdict === "refused" && allowedBy === null)
    const missing = isMissing && { missingRules: ends.narrowestRules(flow) }
    views.push({ ...viewOf(flow, inner), allowedBy, ...(refusedNow && { refusedNow }), ...missing })
  })
  views.sort(
    (a, b) =>
      compareTexts(a.from, b.from) ||
      compareTexts(a.to, b.to) ||
      compareTexts(a.protocol, b.protocol) ||
      (a.port ?? 0) - (b.port ?? 0) ||
      compareTexts(a.verdict, b.verdict),
  )
  const present = new Set(Array.from(clusterState.endpointsOf(network.id), ({ workload }) => workload))
  const absent = removed
    .filter(({ workload }) => !present.has(workload))
    .map((each) => ({
      name: each.workload,
      aliases: [...aliasesOf(each)],
      addresses: bareAddressesOf(each),
      stopped: stopped.has(each.workload),
    }))
  return { ...coverage, flows: views, ...(absent.length > 0 && { absent }) }
}

function viewOf(
  { protocol, port, verdict, connections, last, address, answered = 0, unanswered = 0, ...ends }: SeenFlow,
  known: FlowEnds,
): Omit<FlowView, "allowedBy"> {
  const [fromKind, from] = splitFlowEnd(ends.from)
  const [toKind, to] = splitFlowEnd(ends.to)
  // A recorded flow had at least one connection, even if its start was not counted.
  const counts = { connections: Math.max(1, connections), last: new Date(last).toISOString() }
  const [fromIdentity, toIdentity] = [ends.from, ends.to].map((end) => identityOf(known.traitsOf(end)))
  const further = {
    ...(address && { address }),
    ...(unanswered > answered + HANDSHAKE_MS && { unanswered: true as const }),
    ...(fromIdentity && { fromIdentity }),
    ...(toIdentity && { toIdentity }),
  }
  return { from, fromKind, to, toKind, protocol, port, verdict, ...counts, ...further }
}
