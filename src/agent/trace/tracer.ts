/** Traces between workloads of any nodes: both nodes begin to watch, the source's node sends, both report. */
import { OvlError } from "../../base/errors.ts"
import { type Random, randomHex } from "../../base/random.ts"
import type { Catalog } from "../../model/catalog.ts"
import {
  TRACE_SIZES_MAX,
  type TraceEnd,
  type TraceRequest,
  type TraceTask,
  type TraceView,
} from "../../model/diagnostics/trace.ts"
import type { EndpointRecord } from "../../model/endpoint.ts"
import { type NodeRequests, REQUEST_TIMEOUT_MS } from "../requests/node-requests.ts"
import { type Diagnosis, diagnose } from "./diagnosis.ts"
import type { Side, TraceFacts } from "./steps.ts"
import { planTrace, type TracePlan } from "./trace-plan.ts"

/** Time for the answers. The kernel repeats an unanswered ARP request after one second. */
const WAIT_MS = 1_100
/** The same in a second run, which only adds to what the first has found. */
const SECOND_WAIT_MS = 150
/** The second run looks for the largest size that passes in these steps, down from that of an Ethernet underlay. */
const SIZE_STEP_BYTES = 10
const SIZE_SEARCH_FROM_BYTES = 1_450

export interface TracerOptions {
  /** This node's own; a client has only the endpoints of its networks. */
  catalog: Catalog
  completeCatalog(): Promise<Catalog>
  requests: Pick<NodeRequests, "call">
  random: Random
}

/** Errors: those of `pairOf`; trace_silent if the source's node takes no part. */
export async function trace(own: TracerOptions, request: TraceRequest): Promise<TraceView> {
  const options = { ...own, catalog: await catalogFor(own, request) }
  const plan = planTrace(options.catalog, request)
  const facts = await run(options, plan, { waitMs: plan.twin?.isNamed ? SECOND_WAIT_MS : WAIT_MS, withRules: false })
  const { hops, warnings } = await refined(options, facts)
  const named = plan.twin?.isNamed ? plan.twin.endpoint : plan.path === "overlay" ? plan.target : null
  return { from: plan.source.name, to: named?.name ?? plan.to, ok: hops.every(({ ok }) => ok), hops, warnings }
}

/** A node that is cut off from the servers still traces from its own workloads. */
async function catalogFor(
  { catalog, completeCatalog }: TracerOptions,
  { from, to, network }: TraceRequest,
): Promise<Catalog> {
  const source = catalog.findEndpoint(from)
  if (!source) return completeCatalog()
  const isKnown = network === undefined && catalog.findEndpoint(to)?.networkId === source.networkId
  return isKnown ? catalog : completeCatalog().catch(() => catalog)
}

/** Only a loss that nothing explains adds a table to the hosts' firewalls, or sends more packets. */
async function refined(options: TracerOptions, facts: TraceFacts): Promise<Diagnosis> {
  const first = diagnose(facts)
  if (first.open === undefined || facts.silent) return first
  const { plan, source, target } = facts
  const withRules = first.open === "rule"
  const sizes = withRules ? plan.sizes.slice(0, 1) : sizesBetween(plan.sizes[0]!, plan.sizes.at(-1)!)
  const again = await run(options, { ...plan, sizes }, { waitMs: SECOND_WAIT_MS, withRules })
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

async function run(
  { catalog, requests, random }: TracerOptions,
  plan: TracePlan,
  options: Pick<TraceTask, "waitMs" | "withRules">,
): Promise<TraceFacts> {
  const { source, target, path, from, to, ports, sizes } = plan
  const token = randomHex(random, 16)
  const task = {
    token,
    sourceId: source.id,
    targetId: target?.id ?? null,
    way: path,
    from,
    to,
    ports,
    sizes,
    ...options,
  }
  const nodeIds = [...new Set([source.nodeId, (target ?? source).nodeId])]
  const failures = new Map<string, string>()
  const ends: TraceEnd[] = []
  // One after the other: the target's node watches until the source's has sent everything.
  for (const [id, watching] of await requests.call(nodeIds, "watchTrace", task)) {
    const finish = () => requests.call([id], "finishTrace", token, { timeoutMs: REQUEST_TIMEOUT_MS + task.waitMs })
    const result = "failure" in watching ? watching : (await finish()).get(id)!
    if ("failure" in result) failures.set(id, result.failure)
    else ends.push(...result.answer)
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
  if (!sender) throw cannotSend(source.name, silenceOf(source))
  return { plan, source: sender, target: receiver, silent: target && !receiver ? silenceOf(target) : null }
}

function cannotSend(name: string, { node, why }: { node: string; why: string }): OvlError {
  return new OvlError("trace_silent", `trace: node ${node} cannot send from ${name}: ${why}`, {
    hint: `run the command on ${node}; \`ovl node ls\` shows its state`,
  })
}
