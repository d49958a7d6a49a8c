/**
 * Follows a path through routers leg by leg. A leg is the part of the path between two workloads. Each leg is watched
 * and diagnosed like a whole trace, while the source sends the same packets.
 */
import { legText } from "../../base/matched-texts.ts"
import type { TraceHop, TraceOnward, TraceView } from "../../model/diagnostics/trace.ts"
import type { EndpointRecord } from "../../model/endpoints/endpoint.ts"
import { isBehindNamespace, nounBehindNamespace } from "../../model/endpoints/endpoint-kind.ts"
import { networkMtu } from "../../model/views.ts"
import { icmpError } from "./causes.ts"
import { type Diagnosis, departureHop, diagnose } from "./diagnosis.ts"
import { type Journey, nextLeg, routeQuery, type Stop } from "./next-leg.ts"
import { isAnswered, type TraceFacts } from "./steps.ts"
import { isWayBack, type TracePlan } from "./trace-plan.ts"
import { type RunContext, refined, run, SECOND_WAIT_MS, WAIT_MS } from "./trace-run.ts"

/** The most legs in one trace, counting both directions. */
const LEGS_MAX = 64
/**
 * The times for which a leg is watched. If the packet has not crossed the leg, it is watched again for the next longer
 * time. The first time can be short, because the trace's first run has already resolved the next hops.
 */
const WAITS_MS = [20, SECOND_WAIT_MS, WAIT_MS]

export interface RoutedPath extends Pick<TraceView, "hops" | "warnings"> {
  /** Whether the path changed during the trace: the packets are answered, but no longer cross one of the legs. */
  hasChanged: boolean
}

/** A workload that has received the packet. `at` is the endpoint at which the packet arrived. */
interface Position {
  at: EndpointRecord
  onward: TraceOnward
}

/**
 * Follows the packet and its answer leg by leg. `first` holds the facts of the trace's first run, whose source must
 * have an `onward`. Throws the errors of `run`.
 */
export function followLegs(context: RunContext, first: TraceFacts, named: EndpointRecord | null): Promise<RoutedPath> {
  const { plan, source } = first
  const onward = source.onward!
  const at = context.clusterState.endpoints.get(onward.exit?.endpointId ?? "") ?? plan.source
  const hasAnswer = isAnswered(source.sightings)
  // A router that reports a smaller MTU is not a fault: the workload adapts its packets.
  const fitting = icmpError(first)
    ? 0
    : networkMtu(context.clusterState, context.clusterState.networks.get(at.networkId)!)
  const sizes = [
    ...new Set(plan.sizes.map((size) => (plan.hasSize ? size : Math.max(plan.sizes[0]!, Math.min(size, fitting))))),
  ]
  const origin = { id: at.id, from: onward.packet.from, to: plan.to, port: plan.ports?.called ?? null }
  const isWorking = isAnswered(source.sightings, sizes.at(-1)) && source.sightings.every(({ kind }) => kind !== "reset")
  const journey = { ...context, plan: { ...plan, sizes }, origin, named, hasAnswer }
  return new LegWalk(journey, isWorking).follow({ at, onward })
}

class LegWalk {
  readonly #path: RoutedPath = { hops: [], warnings: [], hasChanged: false }
  /** The name of the sending workload of each leg so far, by `legKey`. */
  readonly #senders = new Map<string, string>()
  /** The watch time that was enough for the previous leg, with which the next leg starts. */
  #waitMs = WAITS_MS[0]!

  constructor(
    private readonly journey: Journey & RunContext,
    /**
     * Whether the first run showed that the path works. If so, a leg that cannot be followed does not count as broken.
     */
    private readonly isWorking: boolean,
  ) {}

  async follow(start: Position): Promise<RoutedPath> {
    for (let position: Position | null = start; position !== null;) position = await this.#advance(position)
    return this.#path
  }

  /** Adds the hops of one leg. Returns the packet's next position, or null at the end of the path. */
  async #advance(position: Position): Promise<Position | null> {
    const { at, onward } = position
    const impostor = impostorAt(position, this.journey)
    if (impostor) return this.#break(this.#departure(position), impostor)
    const leg = await nextLeg(this.journey, at, onward)
    if ("code" in leg) return this.#end(this.#departure(position), leg)
    const loop = this.#loopAt(leg)
    if (loop) return this.#end(this.#departure(position), loop)
    this.#senders.set(legKey(leg), leg.source.workload)
    return this.#cross(leg, position)
  }

  async #cross(leg: TracePlan, position: Position): Promise<Position | null> {
    const facts = await this.#watch(leg)
    facts.source.places.interface.outbound = position.onward.detail
    const waitMs = Math.max(this.#waitMs, SECOND_WAIT_MS)
    const diagnosis = this.isWorking ? diagnose(facts) : await refined(this.journey, facts, waitMs)
    this.#add(leg, diagnosis)
    if (diagnosis.hasArrived) return null
    const last = this.#path.hops.at(-1)!
    const { at, onward, isHome } = receiverOf(facts, this.journey)
    if (!last.ok && !this.isWorking) return null
    if (last.ok && isHome) return onward?.refusal ? this.#break(last, onward.refusal) : null
    if (last.ok && onward) return { at, onward }
    if (!last.ok) this.#path.hops.pop()
    this.#path.hasChanged = !last.ok && !facts.silent
    return this.#end(this.#path.hops.at(-1) ?? this.#departure(position), unobserved(facts, last))
  }

  async #watch(leg: TracePlan, waitMs = this.#waitMs): Promise<TraceFacts> {
    const facts = await run(this.journey, leg, { waitMs, withRules: false })
    const { onward, isHome } = receiverOf(facts, this.journey)
    const isPassedOn = isHome || (onward && (onward.mac !== null || !this.isWorking))
    const { hops, hasArrived } = diagnose(facts)
    // An unanswered datagram does not count as crossed, because its answer may need the longer wait.
    const isCrossed = isPassedOn && !hasArrived && hops.every(({ ok, code }) => ok || code === "trace_port_closed")
    if (isCrossed) this.#waitMs = waitMs
    const longer = WAITS_MS.find((each) => each > waitMs)
    return isCrossed || facts.silent || longer === undefined ? facts : this.#watch(leg, longer)
  }

  #loopAt(leg: TracePlan): Stop | null {
    const { to } = leg.leg!.packet
    const stop = (detail: string) => ({ code: "trace_route", detail, hint: routeQuery(leg.source, to) })
    const start = [...this.#senders.keys()].indexOf(legKey(leg))
    if (start < 0) return this.#senders.size < LEGS_MAX ? null : stop(`the path has more than ${LEGS_MAX} legs`)
    const names = [...this.#senders.values(), leg.source.workload].slice(start)
    return stop(`the routes to ${to} form a loop: ${names.join(" > ")}`)
  }

  #add(leg: TracePlan, { hops, warnings }: Diagnosis): void {
    const network = leg.path === "overlay" ? leg.network.name : null
    const ends = { from: leg.source.workload, to: leg.target?.workload ?? leg.to, network }
    for (const hop of hops) {
      const isReturn = hop.direction === "back" && !isWayBack(leg)
      this.#path.hops.push({ ...hop, leg: legText(ends, isReturn) })
    }
    // A closed port is no warning here: a router with destination NAT forwards connections without listening itself.
    const others = warnings.filter(({ code }) => code !== "trace_port_closed")
    const known = new Set(this.#path.warnings.map(({ detail }) => detail))
    this.#path.warnings.push(...others.filter(({ detail }) => !known.has(detail)))
  }

  #departure({ at, onward }: Position): TraceHop {
    const device = (onward.refusal === null && onward.device) || at.ifname
    const hop = departureHop(this.journey.clusterState.nameOf("nodes", at.nodeId), device, onward)
    const { direction, leg = at.workload } = this.#path.hops.at(-1) ?? hop
    return { ...hop, leg: direction === hop.direction ? leg : at.workload }
  }

  /** Ends the path at a hop that is broken, or beyond which a path that works cannot be followed. */
  #end(hop: TraceHop, stop: Stop): null {
    if (!this.isWorking) return this.#break(hop, stop)
    if (this.#path.hops.at(-1) !== hop) this.#path.hops.push(hop)
    const detail = `the answer arrives, but the rest of its path is not shown: ${stop.detail}`
    const hint = stop.code === "trace_silent" ? stop.hint : `ovl capture ${this.journey.plan.source.workload}`
    this.#path.warnings.push({ node: hop.node, code: "trace_silent", detail, hint })
    return null
  }

  #break(hop: TraceHop, stop: Stop): null {
    this.#path.hops.push({ ...hop, ...stop, ok: false })
    return null
  }
}

function legKey({ source, target, leg }: TracePlan): string {
  return `${source.id} ${target?.id} ${leg!.packet.kind} ${leg!.packet.to}`
}

/**
 * Returns the workload that has the packet after the leg: the target, or the sender again if the leg includes the
 * answer. `isHome` is true if that workload is the trace's source and has received the answer.
 */
function receiverOf({ plan, source, target }: TraceFacts, journey: Journey) {
  const isSource = ({ workload }: EndpointRecord) => workload === journey.plan.source.workload
  const isBack = isWayBack(plan)
  if (target && plan.path === "overlay")
    return { at: plan.target!, onward: target.onward, isHome: isBack && isSource(plan.target!) }
  return { at: plan.source, onward: isBack ? null : source.onward, isHome: !isBack && isSource(plan.source) }
}

/**
 * Returns a fault if another workload answers for the address of the workload that the user named. Guests are exempt,
 * because each tap device of a guest has a workload name of its own.
 */
function impostorAt({ at, onward: { packet } }: Position, { named, origin }: Journey): Stop | null {
  const answers = packet.kind !== "request" && !packet.isForwarded && packet.from === origin.to
  if (!answers || !named || named.workload === at.workload || isBehindNamespace(at)) return null
  const detail = `${at.workload} has ${packet.from} and answers in place of ${named.workload}`
  return { code: "trace_neighbour", detail, hint: `ovl endpoint inspect ${named.name}` }
}

/** Explains why nothing is known of the packet after a leg. `last` is the leg's last hop. */
function unobserved({ plan, silent }: TraceFacts, last: TraceHop): Stop {
  const { workload } = plan.target ?? plan.source
  if (silent) {
    const detail = `${silent.node}, the node of ${workload}, takes no part in the trace: ${silent.why}`
    return { code: "trace_silent", detail, hint: "ovl node ls" }
  }
  const why =
    plan.target && isBehindNamespace(plan.target)
      ? `the routes and rules of a ${nounBehindNamespace(plan.target)} cannot be read`
      : "its namespace cannot be entered"
  const detail = last.ok ? `the packet enters ${workload}, and nothing comes out; ${why}` : last.detail
  return { code: "trace_no_answer", detail, hint: `ovl capture ${workload}` }
}
