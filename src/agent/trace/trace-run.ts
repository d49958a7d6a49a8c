/** One run of a trace or of a leg: the nodes begin to watch, the source's node sends, all report. */
import { OvlError } from "../../base/errors.ts"
import { type Random, randomHex } from "../../base/random.ts"
import { TRACE_SIZES_MAX, type TraceEnd, type TraceTask, withoutHostDetails } from "../../model/diagnostics/trace.ts"
import type { EndpointRecord } from "../../model/endpoint.ts"
import type { Findings } from "../../model/services/findings.ts"
import type { RouteContext } from "../reachability/workload-routes.ts"
import { REQUEST_TIMEOUT_MS } from "../requests/node-requests.ts"
import { type Diagnosis, diagnose } from "./diagnosis.ts"
import type { Side, TraceFacts } from "./steps.ts"
import { type TracePlan, verdictOn } from "./trace-plan.ts"

/** Time for the answers. The kernel repeats an unanswered ARP request after one second. */
export const WAIT_MS = 1_100
/** The same in a second run, which only adds to what the first has found. */
export const SECOND_WAIT_MS = 150
/** The second run looks for the largest size that passes in these steps, down from that of an Ethernet underlay. */
const SIZE_STEP_BYTES = 10
const SIZE_SEARCH_FROM_BYTES = 1_450

export interface RunContext extends RouteContext {
  /** Left out: the health of members is that of the catalog. */
  findings?: Findings
  random: Random
  /** The first half of each run's token. It sets the packets' ports, so routers treat all runs as one flow. */
  flow: string
  /** As in `TraceScope`. */
  hidesHosts?: boolean
}

/** Only a loss or a silence that nothing explains adds a table to the hosts' firewalls, or sends more packets. */
export async function refined(context: RunContext, facts: TraceFacts, waitMs = SECOND_WAIT_MS): Promise<Diagnosis> {
  const first = diagnose(facts)
  if (first.open === undefined || facts.silent) return first
  const { plan, source, target } = facts
  const withRules = first.open === "rule"
  const sizes = withRules ? plan.sizes.slice(0, 1) : sizesBetween(plan.sizes[0]!, plan.sizes.at(-1)!)
  const again = await run(context, { ...plan, sizes }, { waitMs, withRules })
  if (!withRules) {
    const second = diagnose(again)
    return second.hops.at(-1)?.code === "path_mtu" ? second : first
  }
  const merged = (side: Side, later: Side | null) => ({ ...side, faults: (later ?? side).faults })
  return diagnose({ ...facts, source: merged(source, again.source), target: target && merged(target, again.target) })
}

function sizesBetween(small: number, large: number): number[] {
  const steps = Array.from({ length: TRACE_SIZES_MAX - 2 }, (_, n) => SIZE_SEARCH_FROM_BYTES - n * SIZE_STEP_BYTES)
  return [small, ...steps.filter((size) => size < large).reverse(), large]
}

/** Errors: trace_silent if the node of the plan's source, or of the leg's origin, takes no part. */
export async function run(
  { catalog, requests, random, flow, hidesHosts }: RunContext,
  plan: TracePlan,
  options: Pick<TraceTask, "waitMs" | "withRules">,
): Promise<TraceFacts> {
  const { source, target, path, from, to, ports, sizes, leg } = plan
  const token = flow + randomHex(random, 8)
  const ids = { token, sourceId: source.id, targetId: target?.id ?? null }
  const task = { ...ids, way: path, from, to, ports, sizes, ...(leg && { leg }), ...options }
  const origin = (leg && catalog.endpoints.get(leg.origin.id)) ?? source
  const nodeIds = [...new Set([origin, source, target ?? source].map(({ nodeId }) => nodeId))]
  const failures = new Map<string, string>()
  const ends: TraceEnd[] = []
  const watch = ports?.protocol === "udp" ? "watchUdp" : leg ? "watchLeg" : "watchTrace"
  // One after the other: the other nodes watch until the first has sent everything.
  for (const [id, watching] of await requests.call(nodeIds, watch, task)) {
    const finish = () => requests.call([id], "finishTrace", token, { timeoutMs: REQUEST_TIMEOUT_MS + task.waitMs })
    const result = "failure" in watching ? watching : (await finish()).get(id)!
    if ("failure" in result) failures.set(id, result.failure)
    else ends.push(...(hidesHosts ? withoutHostDetails(result.answer) : result.answer))
  }
  const nodeOf = ({ nodeId }: EndpointRecord) => catalog.nameOf("nodes", nodeId)
  const silenceOf = (endpoint: EndpointRecord) => ({
    node: nodeOf(endpoint),
    why: failures.get(endpoint.nodeId) ?? `${endpoint.name} is not there`,
  })
  const sideOf = (role: TraceEnd["role"], endpoint: EndpointRecord | null): Side | null => {
    const end = ends.find((each) => each.role === role)
    return end && endpoint ? { ...end, node: nodeOf(endpoint), workload: endpoint.workload } : null
  }
  const [sender, receiver] = [sideOf("source", source), sideOf("target", target)]
  if (failures.has(origin.nodeId)) throw cannotSend(origin.name, silenceOf(origin))
  if (!sender) throw cannotSend(source.name, silenceOf(source))
  const silent = target && !receiver ? silenceOf(target) : null
  return { plan, source: sender, target: receiver, silent, verdict: verdictOn(catalog, plan) }
}

function cannotSend(name: string, { node, why }: { node: string; why: string }): OvlError {
  return new OvlError("trace_silent", `trace: node ${node} cannot send from ${name}: ${why}`, {
    hint: `run the command on ${node}; \`ovl node ls\` shows its state`,
  })
}
