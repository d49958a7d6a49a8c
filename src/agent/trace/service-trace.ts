/**
 * Traces a connection to a service. The first run shows which member the source's kernel chooses. The next connection
 * would go to another member, so the rest of the path is traced with packets to the chosen member's own address.
 */
import { OvlError } from "../../base/errors.ts"
import { familyOf } from "../../model/addresses/ip.ts"
import type { ClusterState } from "../../model/cluster-state.ts"
import type { EndpointRecord } from "../../model/endpoints/endpoint.ts"
import { judgeOf } from "../../model/rules/verdict.ts"
import type { TraceHop, TraceRequest, TraceView } from "../../model/diagnostics/trace.ts"
import { healthIn, type Member, membersOf } from "../../model/services/members.ts"
import type { ServiceRecord } from "../../model/services/service.ts"
import { findPort, formatServicePort, type ServicePort } from "../../model/services/settings.ts"
import { addressOf, pairOf } from "../reachability/ping-pairs.ts"
import type { ServiceTarget } from "../reachability/service-target.ts"
import { findCause } from "./causes.ts"
import { diagnose, hopsOf } from "./diagnosis.ts"
import { stepsOf, type TraceFacts } from "./steps.ts"
import { ownerOf, planTrace } from "./trace-plan.ts"
import { type RunContext, run, WAIT_MS } from "./trace-run.ts"
import { listOf } from "../../base/name-list.ts"

const MEMBERS_NAMED_MAX = 5
/** The number of hops before the service's address is translated: the source's interface and its bridge port. */
const HOPS_BEFORE = 2

/** The result of a trace to a service. `to` names the chosen member, or the service if no member was chosen. */
type Path = Pick<TraceView, "to" | "hops" | "warnings">

interface Selection {
  service: ServiceRecord
  members: readonly Member[]
  network: string
  /** A command that shows the members. */
  inspect: string
  /** Why a closed network refuses the connections to a passing member. */
  refusal: Fault | undefined
}

type ServiceTrace = Selection & { facts: TraceFacts }
type Fault = [detail: string, hint: string, code?: string]

/**
 * Traces a connection to the service. `traceAddress` runs an ordinary trace to the chosen member. Errors:
 * options_conflict (usage), and the errors of `run`.
 */
export async function traceService(
  context: RunContext,
  target: ServiceTarget,
  request: TraceRequest,
  traceAddress: (request: TraceRequest) => Promise<Path>,
): Promise<Path> {
  const { clusterState } = context
  const { service, source, vip } = target
  const network = clusterState.nameOf("networks", service.networkId)
  const inspect = `ovl service inspect ${service.name}.${network}`
  const members = membersOf(clusterState, service, context.findings).map((member) => ({
    ...member,
    health: healthIn(member, familyOf(vip)),
  }))
  const { port, protocol } = portOf(service, request)
  const called = findPort(service, { port, protocol })
  const selection = {
    service,
    members,
    network,
    inspect,
    refusal: called && refusalOf(clusterState, target, called, members),
  }
  const toVip = { from: source.id, to: vip, port, protocol }
  const plan = { ...planTrace(clusterState, toVip, pairOf(clusterState, toVip, "trace"), null), twin: null }
  const facts = await run(context, plan, { waitMs: WAIT_MS, withRules: false })
  const trace = { ...selection, facts }
  const { translated } = facts.source
  if (!translated) return { ...withoutMember(trace), to: service.name }
  return throughMember(trace, translated, await traceAddress({ from: source.id, ...translated, protocol }))
}

function refusalOf(
  clusterState: ClusterState,
  { service, source, vip }: ServiceTarget,
  { protocol, port, target }: ServicePort,
  members: readonly Member[],
): Fault | undefined {
  const judge = judgeOf(clusterState, clusterState.networks.get(service.networkId)!)
  const endOf = (endpoint: EndpointRecord) => ({ endpoint, address: addressOf(endpoint, familyOf(vip))! })
  for (const { endpoint } of members.filter(({ health }) => health === "passing")) {
    const verdict = judge?.({ from: endOf(source), to: endOf(endpoint), protocol, port: target }, { ...service, port })
    if (verdict?.hint) return [verdict.detail, verdict.hint, "rule_missing"]
  }
  return undefined
}

function portOf({ name, ports }: ServiceRecord, request: TraceRequest): Pick<ServicePort, "port" | "protocol"> {
  const { port, protocol = "tcp", size } = request
  if (size !== undefined)
    throw new OvlError("options_conflict", `trace: --size cannot be used with service ${name}`, {
      hint: "leave it out, or trace one of its members",
    })
  if (port !== undefined) return { port, protocol }
  return ports.find((each) => each.protocol === protocol) ?? ports[0]!
}

function throughMember(trace: ServiceTrace, { to, port }: { to: string; port: number }, rest: Path): Path {
  const { service, members, facts, inspect } = trace
  const { plan, source } = facts
  const member = members.find(({ endpoint }) => ownerOf([endpoint], to))
  const chosen = `${member?.endpoint.name ?? "no member"} at ${to} port ${port}`
  const translation = serviceHop(
    trace,
    `${service.name} at ${plan.to} port ${plan.ports!.called} leads to ${chosen}`,
    member?.endpoint.name ?? to,
  )
  // Drop the hops that both traces have. A workload reaches its own address by `lo`, so its port is not among them.
  const repeated = member?.endpoint.id === plan.source.id ? 1 : HOPS_BEFORE
  const later = rest.hops.filter(({ ok }, at) => at >= repeated || !ok)
  const hops = [...hopsOf(facts).slice(0, HOPS_BEFORE), translation, ...later]
  const isAnswered = source.sightings.some(
    ({ place, inbound, kind }) => place === "interface" && inbound && kind === "reply",
  )
  const isAnsweredDirectly = later.every(({ ok }) => ok) && later.at(-1)?.direction === "back"
  if (!isAnswered && isAnsweredDirectly)
    hops.push({
      ...broken(trace, [`${chosen} answers, but not through ${plan.to}`, "ovl status"]),
      direction: "back",
    })
  if (trace.refusal) {
    const [detail, hint] = trace.refusal
    const refused = hops.find(({ code }) => code === "rule_missing")
    const others = { node: source.node, code: "rule_missing", detail: `for other members, ${detail}`, hint }
    // Prefer the hint that names the service: a rule for the service also covers its future members.
    if (refused) Object.assign(refused, { detail, hint })
    else rest.warnings.push(others)
  }
  if (member?.health === "passing") return { ...rest, hops }
  const detail = `the kernel has chosen ${chosen}, which is ${member?.health ?? "not selected"}`
  return {
    to: rest.to,
    hops,
    warnings: [...rest.warnings, { node: source.node, code: "trace_service", detail, hint: inspect }],
  }
}

function withoutMember(trace: ServiceTrace): Omit<Path, "to"> {
  const { facts } = trace
  const diagnosis = diagnose(facts)
  const hasLeft = facts.source.sightings.some(({ place, kind }) => place === "port" && kind === "request")
  // The packet was stopped by a fault of the source's own interface or port, so the ordinary diagnosis applies.
  if (!hasLeft && findCause(facts, stepsOf(facts))?.faults) return diagnosis
  const hops = [...hopsOf(facts).slice(0, hasLeft ? HOPS_BEFORE : 0), broken(trace, whyNoMember(trace, hasLeft))]
  return { hops, warnings: diagnosis.warnings }
}

function whyNoMember(trace: ServiceTrace, hasLeft: boolean): Fault {
  const { name, ports } = trace.service
  const { to, source } = trace.facts.plan
  const { called: port, protocol } = trace.facts.plan.ports!
  if (!findPort({ ports }, { port, protocol }))
    return [
      `${port}/${protocol} is not a port of ${name}, which has ${ports.map(formatServicePort).join(", ")}`,
      trace.inspect,
    ]
  if (hasLeft && trace.refusal) return trace.refusal
  const what = hasLeft ? `does not translate ${to}` : `does not resolve ${to}, or ${source.workload} drops the packet`
  return whyNonePasses(trace) ?? [`${name} has passing members, but the kernel ${what}`, "ovl status"]
}

export function whyNonePasses(selection: Omit<Selection, "refusal">): Fault | null {
  const { members, network, inspect } = selection
  const { name, select } = selection.service
  if (members.length === 0)
    return [`${name} has no members: ${select} selects no endpoint`, `ovl endpoint ls --network ${network}`]
  if (members.some(({ health }) => health === "passing")) return null
  const states = members.map(({ endpoint, health, output }) =>
    health === "draining" ? `${endpoint.name} is drained` : `${endpoint.name} is critical (${output})`,
  )
  return [`no member of ${name} passes: ${listed(states)}`, inspect]
}

function listed(members: readonly string[]): string {
  return listOf(members, MEMBERS_NAMED_MAX)
}

function serviceHop({ facts, service, network }: ServiceTrace, detail: string, member?: string): TraceHop {
  const why = "The client's own node replaces the service's address by that of a passing member, in turn (NAT)."
  const place = { node: facts.source.node, at: "service", service: { name: service.name, network, member } }
  return { ...place, ok: true, detail, code: null, hint: null, direction: "there", why, headers: [] }
}

function broken(trace: ServiceTrace, [detail, hint, code = "trace_service"]: Fault): TraceHop {
  return { ...serviceHop(trace, detail), ok: false, code, hint }
}
