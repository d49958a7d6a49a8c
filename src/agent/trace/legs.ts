/** Follows a routed path. Each leg is watched and diagnosed like a whole trace, while the source sends the same packets. */
import { legText } from "../../base/matched-texts.ts"
import type { TraceHop, TraceOnward, TraceView } from "../../model/diagnostics/trace.ts"
import type { EndpointRecord } from "../../model/endpoint.ts"
import { isBehindRelay, nounBehindRelay } from "../../model/endpoint-kind.ts"
import { networkMtu } from "../../model/views.ts"
import { icmpError } from "./causes.ts"
import { type Diagnosis, departureHop, diagnose } from "./diagnosis.ts"
import { type Journey, nextLeg, routeQuery, type Stop } from "./next-leg.ts"
import { isAnswered, type TraceFacts } from "./steps.ts"
import { isWayBack, type TracePlan } from "./trace-plan.ts"
import { type RunContext, refined, run, SECOND_WAIT_MS, WAIT_MS } from "./trace-run.ts"

/** There and back together. */
const LEGS_MAX = 64
/** A leg gets the next time if its packet has not crossed it. The first run has already resolved the next hops. */
const WAITS_MS = [20, SECOND_WAIT_MS, WAIT_MS]

export interface RoutedPath extends Pick<TraceView, "hops" | "warnings"> {
  /** The packets are answered, but no longer pass a leg. */
  hasChanged: boolean
}

/** A workload that has the packet, by the endpoint at which it arrived. */
interface Position {
  at: EndpointRecord
  onward: TraceOnward
}

/** `first`: the facts of the first run, whose source has an `onward`. Errors: those of `run`. */
export function followLegs(context: RunContext, first: TraceFacts, named: EndpointRecord | null): Promise<RoutedPath> {
  const { plan, source } = first
  const onward = source.onward!
  const at = context.catalog.endpoints.get(onward.exit?.endpointId ?? "") ?? plan.source
  const hasAnswer = isAnswered(source.sightings)
  // A router that reports a smaller MTU is not a fault: the workload adapts its packets.
  const fitting = icmpError(first) ? 0 : networkMtu(context.catalog, context.catalog.networks.get(at.networkId)!)
  const sizes = [
    ...new Set(plan.sizes.map((size) => (plan.hasSize ? size : Math.max(plan.sizes[0]!, Math.min(size, fitting))))),
  ]
  const origin = { id: at.id, from: onward.packet.from, to: plan.to, port: plan.ports?.called ?? null }
  const isWorking = isAnswered(source.sightings, sizes.at(-1)) && source.sightings.every(({ kind }) => kind !== "reset")
  const journey = { ...context, plan: { ...plan, sizes }, origin, named, hasAnswer }
  return new LegWalk(journey, isWorking).follow({ at, onward })
}

class LegWalk {
  readonly #journey: Journey & RunContext
  /** The first run has shown that the path works, so a leg that cannot be followed is not a break. */
  readonly #isWorking: boolean
  readonly #path: RoutedPath = { hops: [], warnings: [], hasChanged: false }
  /** The sender of each leg so far, by `legKey`. */
  readonly #senders = new Map<string, string>()
  /** The time within which the packet has reached the last workload. */
  #waitMs = WAITS_MS[0]!

  constructor(journey: Journey & RunContext, isWorking: boolean) {
    this.#journey = journey
    this.#isWorking = isWorking
  }

  async follow(start: Position): Promise<RoutedPath> {
    for (let position: Position | null = start; position !== null; ) position = await this.#advance(position)
    return this.#path
  }

  /** Adds the hops of one leg. Null at the end of the path. */
  async #advance(position: Position): Promise<Position | null> {
    const { at, onward } = position
    const impostor = impostorAt(position, this.#journey)
    if (impostor) return this.#break(this.#departure(position), impostor)
    const leg = await nextLeg(this.#journey, at, onward)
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
    const diagnosis = this.#isWorking ? diagnose(facts) : await refined(this.#journey, facts, waitMs)
    this.#add(leg, diagnosis)
    if (diagnosis.hasArrived) return null
    const last = this.#path.hops.at(-1)!
    const { at, onward, isHome } = receiverOf(facts, this.#journey)
    if (!last.ok && !this.#isWorking) return null
    if (last.ok && isHome) return onward?.refusal ? this.#break(last, onward.refusal) : null
    if (last.ok && onward) return { at, onward }
    if (!last.ok) this.#path.hops.pop()
    this.#path.hasChanged = !last.ok && !facts.silent
    return this.#end(this.#path.hops.at(-1) ?? this.#departure(position), unobserved(facts, last))
  }

  async #watch(leg: TracePlan, waitMs = this.#waitMs): Promise<TraceFacts> {
    const facts = await run(this.#journey, leg, { waitMs, withRules: false })
    const { onward, isHome } = receiverOf(facts, this.#journey)
    const isPassedOn = isHome || (onward && (onward.mac !== null || !this.#isWorking))
    const { hops, hasArrived } = diagnose(facts)
    // The answer to a datagram may need the longer time.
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
    // A router with destination NAT passes on connections to a port without a listener.
    const others = warnings.filter(({ code }) => code !== "trace_port_closed")
    const known = new Set(this.#path.warnings.map(({ detail }) => detail))
    this.#path.warnings.push(...others.filter(({ detail }) => !known.has(detail)))
  }

  #departure({ at, onward }: Position): TraceHop {
    const device = (onward.refusal === null && onward.device) || at.ifname
    const hop = departureHop(this.#journey.catalog.nameOf("nodes", at.nodeId), device, onward)
    const { direction, leg = at.workload } = this.#path.hops.at(-1) ?? hop
    return { ...hop, leg: direction === hop.direction ? leg : at.workload }
  }

  /** Ends the path at a hop that is broken, or beyond which a path that works cannot be followed. */
  #end(hop: TraceHop, stop: Stop): null {
    if (!this.#isWorking) return this.#break(hop, stop)
    if (this.#path.hops.at(-1) !== hop) this.#path.hops.push(hop)
    const detail = `the answer arrives, but the rest of its path is not shown: ${stop.detail}`
    const hint = stop.code === "trace_silent" ? stop.hint : `ovl capture ${this.#journey.plan.source.workload}`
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
 * The workload that has the packet after the leg: the target, or the sender again if the leg includes the answer.
 * `isHome`: it is the source of the trace, with the answer.
 */
function receiverOf({ plan, source, target }: TraceFacts, journey: Journey) {
  const isSource = ({ workload }: EndpointRecord) => workload === journey.plan.source.workload
  const isBack = isWayBack(plan)
  if (target && plan.path === "overlay")
    return { at: plan.target!, onward: target.onward, isHome: isBack && isSource(plan.target!) }
  return { at: plan.source, onward: isBack ? null : source.onward, isHome: !isBack && isSource(plan.source) }
}

/** Another workload than the named one answers for its address. The tap devices of one guest have different names. */
function impostorAt({ at, onward: { packet } }: Position, { named, origin }: Journey): Stop | null {
  const answers = packet.kind !== "request" && !packet.isForwarded && packet.from === origin.to
  if (!answers || !named || named.workload === at.workload || isBehindRelay(at)) return null
  const detail = `${at.workload} has ${packet.from} and answers in place of ${named.workload}`
  return { code: "trace_neighbour", detail, hint: `ovl endpoint inspect ${named.name}` }
}

/** Why nothing is known of the packet after a leg. `last`: its last hop. */
function unobserved({ plan, silent }: TraceFacts, last: TraceHop): Stop {
  const { workload } = plan.target ?? plan.source
  if (silent) {
    const detail = `${silent.node}, the node of ${workload}, takes no part in the trace: ${silent.why}`
    return { code: "trace_silent", detail, hint: "ovl node ls" }
  }
  const why =
    plan.target && isBehindRelay(plan.target)
      ? `the routes and rules of a ${nounBehindRelay(plan.target)} cannot be read`
      : "its namespace cannot be entered"
  const detail = last.ok ? `the packet enters ${workload}, and nothing comes out; ${why}` : last.detail
  return { code: "trace_no_answer", detail, hint: `ovl capture ${workload}` }
}
