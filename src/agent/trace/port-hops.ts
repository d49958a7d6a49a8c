/** Builds the hops of a connection to a service's published port from what its nodes have observed. Pure. */
import { familyOf } from "../../model/addresses/ip.ts"
import type { ClusterState } from "../../model/cluster-state.ts"
import { namesCause } from "../../model/diagnostics/drop-causes.ts"
import type { PortReport, PortSighting, PortTask, TraceHop, TraceView } from "../../model/diagnostics/trace.ts"
import { isBehindNamespace } from "../../model/endpoints/endpoint-kind.ts"
import { admitsClient, unlistedClient } from "../../model/ports/sources.ts"
import type { Member } from "../../model/services/members.ts"
import { memberId, type ServiceRecord } from "../../model/services/service.ts"
import { pairAddress, TRANSITS } from "../../model/services/transit.ts"
import { nodeNumbers } from "../../overlay/services/transits.ts"
import { arrivalText, refusalText } from "./causes.ts"
import type { Stop } from "./next-leg.ts"
import { whyNonePasses } from "./service-trace.ts"

export type Path = Pick<TraceView, "hops" | "warnings">

export interface PortFacts {
  clusterState: ClusterState
  service: ServiceRecord
  members: readonly Member[]
  task: PortTask
  sourceNodeId: string
  /** The result of tracing to the node's port as to any address, which has the hops of the source's node. */
  outer: Path
  /** Each node's report, or the reason why the node takes no part, by node id. */
  reports: Map<string, PortReport | string>
}

const WHY = {
  underlay: "The packet arrives at the host's address.",
  entry: "The node replaces its own address by one that stands for the node of a passing member, in turn (NAT).",
  transit: "A VXLAN network of all nodes carries the connections to published ports, and their answers.",
  member: "The member's node replaces that address by the one of a local member, in turn (NAT).",
  port: "The veth pair connects the host to the interface of the member's default route.",
}

/** Returns the warnings, and the hops up to and including the first broken hop. */
export function throughPort(facts: PortFacts): Path {
  const { outer, reports, task } = facts
  const entry = reports.get(task.entryId)!
  const path = new PortPath(facts)
  if (typeof entry === "string") return { ...outer, warnings: [...outer.warnings, path.silence(task.entryId, entry)] }
  return entry.seen.arrival ? path.fromEntry(entry, entry.seen.arrival) : path.withoutArrival()
}

class PortPath {
  readonly #hops: TraceHop[]
  readonly #warnings: Path["warnings"]
  /** The last hop of `facts.outer`, the trace to the node's port that ignores the service behind it. */
  readonly #end: TraceHop
  readonly #entryName: string

  constructor(private readonly facts: PortFacts) {
    this.#hops = facts.outer.hops.filter(({ ok, direction }) => ok && direction === "there")
    this.#warnings = [...facts.outer.warnings]
    this.#end = facts.outer.hops.at(-1)!
    this.#entryName = this.#nameOf(facts.task.entryId)
  }

  silence(nodeId: string, why: string): Stop & { node: string } {
    const detail = `its hops to service ${this.facts.service.name} are not shown: ${why}`
    return { node: this.#nameOf(nodeId), code: "trace_silent", detail, hint: "ovl node ls" }
  }

  withoutArrival(): Path {
    const { outer, task } = this.facts
    const { ok, at, code, node } = this.#end
    if (!ok && at !== "outside") return outer
    const isAnswered = ok || code === "trace_port_closed"
    const why = isAnswered ? "another host answers in its place" : "the network between the hosts drops it"
    const detail = `the packet to ${task.address} leaves ${node} and does not arrive: ${why}`
    const hop = this.#hop(this.#entryName, "underlay", WHY.underlay)
    return this.#break(hop, { code: "path_blocked", detail, hint: "ovl doctor" })
  }

  fromEntry(entry: PortReport, arrival: PortSighting): Path {
    const { service, task, sourceNodeId, reports } = this.facts
    const { toTransit } = entry.seen
    if (task.entryId !== sourceNodeId) {
      const hop = this.#hop(this.#entryName, "underlay", WHY.underlay, arrival)
      this.#pass(hop, `${addresses(arrival)} arrives on ${arrival.device}`)
    }
    const translation = this.#serviceHop(this.#entryName, WHY.entry, toTransit)
    if (!toTransit) return this.#break(translation, this.#whyNotTranslated(entry, arrival))
    const nodeId = this.#nodeBehind(toTransit)
    const leads = `${task.port}/${task.protocol} of service ${service.name} leads to node ${this.#nameOf(nodeId)}`
    this.#pass(translation, `${leads}; NAT ${addresses(arrival)} becomes ${addresses(toTransit)}`)
    const report = reports.get(nodeId) ?? "it has no member, or the service has too many nodes"
    if (typeof report !== "string") return this.#toMember(entry, report, this.#nameOf(nodeId), toTransit.device)
    const { node, ...silence } = this.silence(nodeId, report)
    if (!this.#end.ok) return this.#break(this.#hop(node, toTransit.device, WHY.transit), silence)
    this.#warnings.push({ node, ...silence })
    return this.#home()
  }

  #toMember(entry: PortReport, report: PortReport, node: string, transit: string): Path {
    const { clusterState, service, task } = this.facts
    const { fromTransit, delivery, answer } = report.seen
    const crossing = this.#hop(node, transit, WHY.transit, fromTransit)
    if (!fromTransit) return this.#break(crossing, lostOnTransit("packet", this.#entryName, node))
    this.#pass(crossing, `${addresses(fromTransit)} arrives from ${this.#entryName}`)
    const member = clusterState.endpoints.get(report.memberId ?? "")
    const translation = this.#serviceHop(node, WHY.member, delivery, member?.name)
    if (!delivery) {
      const detail = `${node} passes the packet to no member of ${service.name}: it has none that passes, its firewall drops the packet, or the member does not answer ARP`
      return this.#break(translation, { code: "trace_service", detail, hint: "ovl doctor" })
    }
    const name = member?.workload ?? delivery.to
    const port = delivery.port!
    this.#pass(translation, `${service.name} leads to ${member?.name ?? "no member"} at ${delivery.to} port ${port}`)
    const last = this.#hop(node, delivery.device, WHY.port, delivery)
    const hint = `ovl capture ${name} port ${port}`
    const closed = report.faults.find(({ code }) => code === "trace_port_closed")
    if (closed) return this.#break(last, closed)
    if (answer?.kind === "reset")
      return this.#break(last, { code: "trace_port_closed", detail: refusalText(name, task.protocol, port), hint })
    if (!answer && (task.protocol === "tcp" || !member || isBehindNamespace(member))) {
      const code = task.protocol === "tcp" ? "trace_no_answer" : "trace_silent"
      return this.#break(last, { code, detail: `${name} receives the packet and does not answer`, hint })
    }
    this.#pass(last, `${addresses(delivery)} goes to ${name}`)
    if (answer) return this.#back(entry, report, node, transit)
    const detail = `${arrivalText(name, port)}, nor is the firewall of ${name}`
    return { hops: this.#hops, warnings: [...this.#warnings, { node, code: "trace_no_answer", detail, hint }] }
  }

  #back(entry: PortReport, { seen }: PortReport, node: string, transit: string): Path {
    const back = (hop: TraceHop): TraceHop => ({ ...hop, direction: "back" })
    const answer = seen.answer!
    const sent = seen.answerToTransit
    const received = entry.seen.answerFromTransit
    this.#pass(back(this.#hop(node, answer.device, WHY.port, answer)), `${addresses(answer)} is the answer`)
    const leaving = back(this.#hop(node, transit, WHY.transit, sent))
    if (!sent)
      return this.#break(leaving, blocked(`the answer does not leave ${node}: its firewall drops or diverts it`))
    this.#pass(leaving, `NAT ${addresses(answer)} becomes ${addresses(sent)}`)
    const arriving = back(this.#hop(this.#entryName, transit, WHY.transit, received))
    if (!received) return this.#break(arriving, lostOnTransit("answer", node, this.#entryName))
    this.#pass(arriving, `${addresses(received)} arrives from ${node}`)
    if (this.#end.direction === "back") return this.#home()
    const detail = `the answer does not get from ${this.#entryName} to the source: a firewall on the way drops it`
    return this.#break(back(this.#hop(this.#entryName, "firewall", WHY.entry)), blocked(detail))
  }

  #whyNotTranslated({ faults }: PortReport, arrival: PortSighting): Stop {
    const { clusterState, service, members, task } = this.facts
    const network = clusterState.nameOf("networks", service.networkId)
    const inspect = `ovl service inspect ${service.name}.${network}`
    const held = faults.find(({ code }) => code === "port_taken")
    const [why, hint] = whyNonePasses({ service, members, network, inspect }) ?? []
    if (held && (this.#end.ok || !why)) return { ...held, detail: `the port is not translated: ${held.detail}` }
    if (why) return { code: "trace_service", detail: why, hint: hint! }
    if (!admitsClient(service.publishFrom, arrival.from)) return { ...unlistedClient(arrival.from), hint: inspect }
    // If the port is on the source's own node, the ordinary trace may already have found the rule that drops the
    // packet.
    if (namesCause(this.#end.detail)) return { code: this.#end.code!, detail: this.#end.detail, hint: this.#end.hint! }
    const family = familyOf(task.address)
    const isReachable = ({ endpoint, health }: Member) =>
      health === "passing" &&
      !clusterState.records("members").get(memberId(service.id, endpoint.id))?.unreachable?.includes(family)
    if (!members.some(isReachable)) {
      const detail = `no passing member of ${service.name} has an IPv${family} default route by its host`
      return { code: "trace_service", detail, hint: inspect }
    }
    const detail = `${service.name} has passing members, but ${this.#entryName} passes the packet to none: its firewall drops it, or it does not publish the port`
    return { code: "trace_service", detail, hint: "ovl status; ovl doctor" }
  }

  /** Returns the id of the node that the packet's destination address on the transit network stands for. */
  #nodeBehind({ device, to }: PortSighting): string {
    const transit = TRANSITS.find((each) => each.device === device)!
    const numbers = nodeNumbers(this.facts.clusterState)
    const own = numbers.get(this.facts.task.entryId)!
    return [...numbers].find(([, number]) => pairAddress(transit, familyOf(to), own, number) === to)?.[0] ?? to
  }

  #nameOf(nodeId: string): string {
    return this.facts.clusterState.nodes.get(nodeId)?.name ?? nodeId
  }

  #hop(node: string, at: string, why: string, sighting?: PortSighting): TraceHop {
    const leg = this.#hops.at(-1)?.leg
    const place = { node, at, why, headers: sighting?.headers ?? [], ...(leg && { leg }) }
    return { ...place, ok: true, detail: "", code: null, hint: null, direction: "there" }
  }

  #serviceHop(node: string, why: string, sighting?: PortSighting, member?: string): TraceHop {
    const { clusterState, service } = this.facts
    const network = clusterState.nameOf("networks", service.networkId)
    return { ...this.#hop(node, "service", why, sighting), service: { name: service.name, network, member } }
  }

  #pass(hop: TraceHop, detail: string): void {
    this.#hops.push({ ...hop, detail })
  }

  #break(hop: TraceHop, { code, detail, hint }: Stop): Path {
    return { hops: [...this.#hops, { ...hop, ok: false, code, detail, hint }], warnings: this.#warnings }
  }

  /** Returns the finished path, with the answer's hops on the source's node added. */
  #home(): Path {
    const back = this.facts.outer.hops.filter(({ direction }) => direction === "back")
    return { hops: [...this.#hops, ...back], warnings: this.#warnings }
  }
}

function addresses({ from, to }: PortSighting): string {
  return `${from} > ${to}`
}

function blocked(detail: string): Stop {
  return { code: "path_blocked", detail, hint: "ovl doctor" }
}

function lostOnTransit(what: string, from: string, to: string): Stop {
  return blocked(`the ${what} enters the transit on ${from} and does not come out on ${to}`)
}
